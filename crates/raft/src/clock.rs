//! Cluster time, which the leader records in entries and the other servers learn from it (T1).
//!
//! From one entry to the next, cluster time never decreases, and never advances faster than a leader's clock.
//! Otherwise, timers would fire early. A new leader therefore continues only from the clock of the term that
//! wrote its last entry. The clock of another term may be far ahead, because a frozen or isolated leader
//! keeps counting, whereas cluster time pauses until a successor takes over.
//!
//! The successor's clock only starts once it has applied its no-op. It can't serve clients before then, so they
//! couldn't renew anything that was about to expire.

use atomix_protocol::{ClusterTime, LocalTime, Term};

use crate::log::Log;

/// One server's view of cluster time.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    /// A leader's term, and the latest known reading of that leader's clock.
    heard: (Term, ClusterTime),
    /// The local time when this leader started its clock, if it has, and the cluster time when it was elected.
    /// Set only on a leader.
    anchor: Option<(Option<LocalTime>, ClusterTime)>,
}

impl Clock {
    /// Records a time received from the leader of `term`, if the log's last entry is from that term.
    pub(crate) fn hear(&mut self, log: &Log, term: Term, time: ClusterTime) {
        if term == log.last().term {
            self.heard = (term, time.max(self.stopped(log)));
        }
    }

    /// Sets the clock on a new leader. Must be called before the leader appends its no-op.
    pub(crate) fn lead(&mut self, log: &Log) {
        self.anchor = Some((None, self.stopped(log)));
    }

    /// Starts a leader's clock, unless it is already running.
    pub(crate) fn start(&mut self, now: LocalTime) {
        if let Some((since, _)) = &mut self.anchor {
            since.get_or_insert(now);
        }
    }

    /// Stops the clock when this leader steps down. The clock's final value remains in use only as long as
    /// the last log entry is from this leader's term.
    pub(crate) fn follow(&mut self, log: &Log, now: LocalTime) {
        self.heard = (log.last().term, self.now(log, now));
        self.anchor = None;
    }

    /// Returns the current cluster time, which advances by itself only on a leader.
    pub(crate) fn now(&self, log: &Log, now: LocalTime) -> ClusterTime {
        match self.anchor {
            Some((None, start)) => start,
            Some((Some(since), start)) => {
                let passed = u64::try_from(now.since(since).as_millis()).unwrap_or(u64::MAX);
                ClusterTime(start.0.saturating_add(passed))
            }
            None => self.stopped(log),
        }
    }

    /// Returns the cluster time while the clock is stopped. This is the time of the last log entry, or a
    /// later time that was reported by the leader of that entry's term.
    fn stopped(&self, log: &Log) -> ClusterTime {
        let (term, heard) = self.heard;
        if term == log.last().term { heard.max(log.last_time()) } else { log.last_time() }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use atomix_protocol::{Configuration, Entry, EntryId, EntryKind};
    use bytes::Bytes;

    use super::*;

    fn append(log: &mut Log, term: u64, time: u64) {
        let id = EntryId::new(Term(term), log.last().index.next());
        log.append(Entry { id, time: ClusterTime(time), kind: EntryKind::NoOp, payload: Bytes::new() });
    }

    fn empty() -> Log {
        Log::new(EntryId::ZERO, ClusterTime::ZERO, Configuration::default(), Vec::new())
    }

    // Rule: T1
    #[test]
    fn cluster_time_runs_only_under_a_leader_and_never_back() {
        let mut clock = Clock::default();
        let mut log = empty();
        append(&mut log, 1, 100);
        clock.hear(&log, Term(1), ClusterTime(500));
        clock.hear(&log, Term(1), ClusterTime(400));
        assert_eq!(clock.now(&log, LocalTime::from_millis(9_000)), ClusterTime(500));
        clock.lead(&log);
        append(&mut log, 2, 500);
        assert_eq!(clock.now(&log, LocalTime::from_millis(9_000)), ClusterTime(500));
        clock.start(LocalTime::from_millis(9_000));
        clock.start(LocalTime::from_millis(9_100));
        assert_eq!(clock.now(&log, LocalTime::from_millis(9_250)), ClusterTime(750));
        assert_eq!(clock.now(&log, LocalTime::from_millis(8_000)), ClusterTime(500));
        clock.follow(&log, LocalTime::from_millis(9_300));
        assert_eq!(clock.now(&log, LocalTime::from_millis(20_000)), ClusterTime(800));
        append(&mut log, 3, u64::MAX);
        clock.lead(&log);
        clock.start(LocalTime::ZERO);
        assert_eq!(clock.now(&log, LocalTime::from_millis(5)), ClusterTime(u64::MAX));
    }

    #[test]
    fn a_leader_without_an_entry_in_the_log_changes_nothing() {
        let mut clock = Clock::default();
        let mut log = empty();
        append(&mut log, 1, 100);
        clock.hear(&log, Term(1), ClusterTime(500));
        clock.hear(&log, Term(2), ClusterTime(9_000));
        assert_eq!(clock.now(&log, LocalTime::ZERO), ClusterTime(500));
    }

    #[test]
    fn the_last_entry_counts_after_it_has_left_memory() {
        let mut log = empty();
        append(&mut log, 1, 100);
        let first = log.last().index;
        append(&mut log, 2, 9_000);
        log.release(first, 0);
        log.truncate_after(first);
        assert_eq!(Clock::default().now(&log, LocalTime::ZERO), ClusterTime(100));
    }
}
