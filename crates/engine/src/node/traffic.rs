//! How busy the client at a link is.

use core::time::Duration;

use atomix_protocol::LocalTime;
use atomix_protocol::introduction::QueryCount;

use super::links::ClientLink;

/// Length of a period. A rate covers the current period and the one before.
const PERIOD: Duration = Duration::from_secs(5);
/// Minimum time over which a rate is taken. Otherwise the first request of a client would seem a flood.
const SHORTEST: Duration = Duration::from_secs(1);
/// Minimum time between two reports of a link that only reads.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The requests on one link.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic {
    /// When the last frame of any kind arrived.
    pub(crate) heard: LocalTime,
    /// Beginning of the current period. `None` before the first request.
    began: Option<LocalTime>,
    present: u64,
    /// Requests in the period before, if there was one.
    previous: Option<u64>,
}

impl Traffic {
    /// Counts commands or queries.
    pub(crate) fn count(&mut self, now: LocalTime, requests: u64) {
        let began = *self.began.get_or_insert(now);
        let passed = now.since(began);
        if passed >= 2 * PERIOD {
            *self = Traffic { began: Some(now), present: 0, previous: Some(0), ..*self };
        } else if passed >= PERIOD {
            *self =
                Traffic { began: Some(began + PERIOD), present: 0, previous: Some(self.present), ..*self };
        }
        self.present = self.present.saturating_add(requests);
    }

    /// Returns the requests per second.
    pub(crate) fn rate(mut self, now: LocalTime) -> f64 {
        self.count(now, 0);
        let present = self.began.map_or(Duration::ZERO, |began| now.since(began));
        let time = if self.previous.is_some() { present + PERIOD } else { present.max(SHORTEST) };
        self.present.saturating_add(self.previous.unwrap_or(0)) as f64 / time.as_secs_f64()
    }

    /// Takes the count of a link that only reads, if a report to the leader is due.
    fn take_report(&mut self, now: LocalTime) -> Option<u64> {
        self.began.take_if(|began| now.since(*began) >= REPORT_EVERY)?;
        Some(core::mem::take(&mut self.present) + self.previous.take().unwrap_or(0))
    }
}

impl ClientLink {
    /// Counts commands and queries; zero for another request. Returns a report for the leader, if this link
    /// only reads and one is due.
    pub(crate) fn count(&mut self, now: LocalTime, calls: u64) -> Option<QueryCount> {
        self.traffic.heard = now;
        if calls > 0 {
            self.traffic.count(now, calls);
        }
        let session = self.reads_as?;
        Some(QueryCount::new(session, self.traffic.take_report(now)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_follows_the_recent_requests() {
        let at = LocalTime::from_millis;
        let mut traffic = Traffic::default();
        assert_eq!(traffic.rate(at(500)), 0.0);
        traffic.count(at(1_000), 1);
        assert_eq!(traffic.rate(at(1_001)), 1.0);
        for millis in (1_010..23_000).step_by(10) {
            traffic.count(at(millis), 1);
        }
        assert_eq!(traffic.rate(at(23_000)), 100.0);
        assert_eq!(traffic.rate(at(26_000)), 40.0);
        assert_eq!(traffic.rate(at(31_000)), 0.0);
    }
}
