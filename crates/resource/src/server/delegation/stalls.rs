//! Keeps a stalled leader from ending sessions and requests whose callers couldn't reach it (L31).
//!
//! Cluster time advances during a stall, so deadlines pass while the renewals wait in a socket or a queue.
//! The log shows this: a healthy leader logs an entry as soon as a timer is due, so a late timer is
//! evidence of a stall. The stall may have begun right after the table last *saw* the leader, which is the
//! time of the last entry that it handled. We therefore don't count the time since then. However, we go back
//! at most [`HEAD_START`] before the timer, so that a slightly late timer can't excuse a long silence.
//!
//! Ending a session late is always safe. It also can't be put off forever, because each stall still counts as
//! [`TOLERANCE`].

use std::time::Duration;

use atomix_protocol::ClusterTime;

use super::session::{Delegate, LEADER_CHANGE_GRACE, Stage};

/// How late a timer may fire before that counts as a stall.
const TOLERANCE: Duration = Duration::from_millis(250);
/// How long before a deadline the timer fires for the first time. Otherwise, a stall that ends around the
/// deadline would go unnoticed.
const HEAD_START: Duration = Duration::from_secs(1);

/// Returns when the timer must fire next, if the earliest deadline is `due`.
pub(super) fn next_check(now: ClusterTime, due: ClusterTime) -> ClusterTime {
    let left = due.since(now);
    if left > HEAD_START { now.plus(left.saturating_sub(HEAD_START)) } else { due }
}

/// A period during which the leader may have been stalled.
#[derive(Clone, Copy)]
pub(super) struct Stall {
    start: ClusterTime,
    end: ClusterTime,
}

impl Stall {
    /// Returns the stall that ended at `now`, if the timer that was set for `check` is late.
    pub(super) fn detect(last_seen: ClusterTime, check: ClusterTime, now: ClusterTime) -> Option<Self> {
        let earliest = ClusterTime::ZERO.plus(check.since(ClusterTime::ZERO).saturating_sub(HEAD_START));
        let start = last_seen.max(earliest);
        (check.max(last_seen).plus(TOLERANCE) < now).then_some(Stall { start, end: now })
    }

    /// Returns the latest time to which the stall postpones any deadline.
    pub(super) fn horizon(self) -> ClusterTime {
        self.end.plus(LEADER_CHANGE_GRACE)
    }

    /// Gives a deadline back the time that it had left, up to the horizon. A deadline that passed before the
    /// stall isn't extended, because the caller may already know that it passed.
    fn postpone(self, deadline: ClusterTime) -> ClusterTime {
        match deadline.since(self.start).checked_sub(TOLERANCE) {
            Some(left) => deadline.max(self.end.plus(left).min(self.horizon())),
            None => deadline,
        }
    }

    /// Postpones the end of a session and of its waiting requests.
    pub(super) fn excuse(self, session: &mut Delegate) {
        if session.is_cut_off {
            return;
        }
        let (end, postponed) = (session.end(), self.postpone(session.end()));
        if end < postponed {
            session.kept_until = postponed;
        }
        for holding in session.holdings.values_mut() {
            if let Stage::Asked(asked) = &mut holding.stage {
                asked.until = self.postpone(asked.until);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_gives_back_the_time_that_was_left_but_revives_nothing() {
        let stall = Stall::detect(ClusterTime(1_000), ClusterTime(2_000), ClusterTime(20_000)).unwrap();
        for (deadline, expected) in [(1_000, 1_000), (3_000, 21_750), (19_000, 25_000), (26_000, 26_000)] {
            assert_eq!(stall.postpone(ClusterTime(deadline)), ClusterTime(expected));
        }
        let brief = Stall::detect(ClusterTime::ZERO, ClusterTime(9_000), ClusterTime(9_300)).unwrap();
        assert_eq!(brief.postpone(ClusterTime(10_000)), ClusterTime(11_050));
        assert!(Stall::detect(ClusterTime(1_000), ClusterTime(2_000), ClusterTime(2_250)).is_none());
        // The timer remains overdue while many sessions end, one in each entry.
        assert!(Stall::detect(ClusterTime(9_000), ClusterTime(2_000), ClusterTime(9_001)).is_none());
    }

    #[test]
    fn a_deadline_passes_even_if_the_leader_is_always_late() {
        for lateness in [251, 1_000, 60_000].map(Duration::from_millis) {
            let (mut now, mut deadline) = (ClusterTime::ZERO, ClusterTime(3_600_000));
            for _ in 0..22 {
                let check = next_check(now, deadline).max(now);
                let stall = Stall::detect(now, check, check.plus(lateness)).unwrap();
                (now, deadline) = (stall.end, stall.postpone(deadline));
            }
            assert!(deadline <= now, "{lateness:?}");
        }
    }
}
