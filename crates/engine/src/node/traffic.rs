//! Measures the request rate of each client connection.

use core::time::Duration;

use atomix_protocol::LocalTime;
use atomix_protocol::introduction::QueryCount;

use super::links::ClientLink;

/// The length of a counting period. A rate covers the current period and the previous one.
const PERIOD: Duration = Duration::from_secs(5);
/// The minimum time over which a rate is computed. Without it, a client's first request would look like a
/// flood.
const SHORTEST: Duration = Duration::from_secs(1);
/// The minimum interval between reports to the leader about a read-only connection.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The recent request counts of one connection, client or resource.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic {
    /// The time when the last request of any type arrived, including keep-alives.
    pub(crate) heard: LocalTime,
    /// The time when the current period started, or `None` before the first request.
    began: Option<LocalTime>,
    present: u64,
    /// The number of requests in the previous period, if there was one.
    previous: Option<u64>,
}

impl Traffic {
    /// Counts commands or queries, starting a new period first if the current one is over.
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

    /// Returns the number of requests per second.
    pub(crate) fn rate(mut self, now: LocalTime) -> f64 {
        self.count(now, 0);
        let present = self.began.map_or(Duration::ZERO, |began| now.since(began));
        let time = if self.previous.is_some() { present + PERIOD } else { present.max(SHORTEST) };
        self.present.saturating_add(self.previous.unwrap_or(0)) as f64 / time.as_secs_f64()
    }

    /// Returns and resets the request count of a read-only connection, if a report to the leader is due.
    fn take_report(&mut self, now: LocalTime) -> Option<u64> {
        self.began.take_if(|began| now.since(*began) >= REPORT_EVERY)?;
        Some(core::mem::take(&mut self.present) + self.previous.take().unwrap_or(0))
    }
}

impl ClientLink {
    /// Records a client's request. `calls` is the number of commands and queries, or zero for any other
    /// request.
    ///
    /// Returns a report for the leader if this connection is read-only and a report is due.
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
