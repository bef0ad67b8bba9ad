//! Postpones session timeouts during a reconnect storm that wasn't caused by an election (S7).
//!
//! In a *storm*, so many clients reconnect at once that their handshakes overload the leader. This happens
//! when a proxy restarts, or when thousands of clients write at once and give up waiting for responses. The
//! leader then postpones timeouts in much the same way as it does after an election.

use std::time::Duration;

use atomix_protocol::LocalTime;

use super::BACKLOG_WEIGHT;

/// The maximum postponement that a single reconnect can add.
///
/// A leader that is busy with writes also has a backlog, and a few clients with unreliable networks must not
/// keep dead sessions alive in that case.
const MAX_PER_RECONNECT: Duration = Duration::from_millis(30);
/// A reconnect storm has no effect until it would postpone timeouts by at least this much. Clients that
/// reconnect quickly therefore don't delay any session's expiry.
const MIN_POSTPONEMENT: Duration = Duration::from_millis(1_500);
/// The maximum time by which all storms together can postpone one session's expiry. This ensures that dead
/// sessions expire even if the storms never end.
const MAX_POSTPONEMENT: Duration = Duration::from_secs(60);
/// A reconnect storm is considered over once it has lasted this much longer than the time by which it
/// postponed the session timeouts.
const MAX_LAG: Duration = Duration::from_secs(2);

/// The current series of reconnects, and how much it has postponed session timeouts.
#[derive(Debug, Default)]
pub(super) struct Storm {
    begin: LocalTime,
    postponed: Duration,
    /// How long the leader has had a backlog since the last reconnect.
    backlog: Duration,
    /// Session timeouts are counted from this time at the earliest, because a reconnect storm may have kept
    /// clients from reaching the leader until then. `MAX_POSTPONEMENT` limits the effect on each session.
    excused_until: LocalTime,
}

impl Storm {
    pub(super) fn backlogged(&mut self, time: Duration) {
        self.backlog = self.backlog.saturating_add(time);
    }

    pub(super) fn reconnected(&mut self, now: LocalTime) {
        if now.since(self.begin + self.postponed) > MAX_LAG {
            *self = Storm { begin: now, excused_until: self.excused_until, ..Storm::default() };
        }
        let further = std::mem::take(&mut self.backlog).saturating_mul(BACKLOG_WEIGHT).min(MAX_PER_RECONNECT);
        self.postponed = (self.postponed + further).min(now.since(self.begin));
        if self.postponed >= MIN_POSTPONEMENT {
            self.excused_until = self.begin + self.postponed;
        }
    }

    /// Returns the time from which to count the timeout of a session that was last heard from at
    /// `silent_since`.
    pub(super) fn postpone(&self, silent_since: LocalTime) -> LocalTime {
        self.excused_until.clamp(silent_since, silent_since + MAX_POSTPONEMENT)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Reconnects at this interval, at a leader with this share of backlog. Returns the start of the timeout
    /// of a session that has been silent since the first reconnect.
    fn run(storm: &mut Storm, millis: Range<u64>, interval: u64, busy: f64) -> u64 {
        for now in millis.clone().step_by(interval as usize) {
            storm.backlogged(Duration::from_millis(interval).mul_f64(busy));
            storm.reconnected(LocalTime::from_millis(now));
        }
        storm.postpone(LocalTime::from_millis(millis.start)).since(LocalTime::ZERO).as_millis() as u64
    }

    fn alone(millis: Range<u64>, interval: u64, busy: f64) -> u64 {
        run(&mut Storm::default(), millis, interval, busy)
    }

    #[test]
    fn s7_only_many_reconnects_at_an_overloaded_leader_postpone_expiries() {
        for interval in [1, 5, 25] {
            assert_eq!(alone(10_000..30_001, interval, 0.6), 30_000);
            assert_eq!(alone(10_000..11_000, interval, 1.0), 10_000, "a quick return");
            assert_eq!(alone(10_000..300_000, interval, 0.1), 10_000, "a leader that keeps up");
        }
        for interval in [100, 1_000, 5_000] {
            assert_eq!(alone(10_000..300_000, interval, 1.0), 10_000, "a trickle at a busy leader");
        }
    }

    #[test]
    fn s7_no_pattern_of_reconnects_keeps_a_dead_session_for_ever() {
        for interval in [1, 10, 30, 40, 50, 60, 200] {
            for busy in [0.2, 0.3, 0.4, 0.5, 1.0] {
                assert!(alone(10_000..100_000, interval, busy) <= 70_000, "every {interval} ms, {busy} busy");
            }
        }
    }

    #[test]
    fn s7_each_storm_counts_however_soon_it_follows() {
        for pause in [0, 1_000, 3_000, 100_000] {
            let mut storm = Storm::default();
            run(&mut storm, 10_000..20_000, 1, 1.0);
            assert_eq!(run(&mut storm, 20_000 + pause..30_001 + pause, 1, 1.0), 30_000 + pause);
        }
    }
}
