//! Keeps the cluster time in the log up to date while clients are reading (Q5).
//!
//! A query sees the time of the last applied entry. Without writes, that time wouldn't advance, and a delayed
//! task would never look due. The leader therefore logs time entries for as long as reads keep arriving.

use core::time::Duration;

use atomix_protocol::LocalTime;

use super::Leader;
use crate::disk;
use crate::node::Node;

/// The maximum age of the cluster time that a query normally sees.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(1);
/// The leader proposes a time entry once the cluster time in the log is this old. That leaves the rest of
/// [`MAX_AGE`] for the entry to commit.
const REFRESH_AGE: Duration = Duration::from_millis(500);
/// How long the leader keeps logging time entries after a read. This must be longer than the one-second
/// interval at which followers report their reads.
const READER_TIMEOUT: Duration = Duration::from_secs(2);

/// Tracks whether clients are reading, and how long they have been waiting for a time entry.
#[derive(Debug, Default)]
pub(super) struct Readers {
    /// The time until which the leader expects more reads.
    until: LocalTime,
    /// The time when a read first found that the cluster time in the log was too old. `None` once a read
    /// finds it recent enough.
    stale_since: Option<LocalTime>,
}

/// Returns how far the time of the last applied entry is behind the current cluster time, as far as this
/// server knows.
pub(crate) fn age(node: &Node) -> Duration {
    let (_, logged) = node.applied();
    node.raft.as_ref().map_or(Duration::ZERO, |raft| raft.cluster_time(node.now).since(logged))
}

impl Leader {
    /// Records that a client is reading, either from the leader or from a follower.
    pub(crate) fn expect_readers(&mut self, now: LocalTime) {
        let readers = &mut self.housekeeping.readers;
        // If clients resume reading after a pause, reset `stale_since` so that their reads wait for a new
        // time entry. Skip the reset if the previous time entry still hasn't been applied.
        if readers.until <= now && self.housekeeping.time_entry.is_none() {
            readers.stale_since = None;
        }
        readers.until = now + READER_TIMEOUT;
    }

    /// Returns whether a read that is otherwise ready must wait for a time entry.
    ///
    /// Reads must keep working when disks are full or slow. They therefore don't wait if the disks are full,
    /// and otherwise wait at most [`MAX_AGE`] in total. An entry that took any longer would itself be too
    /// old.
    pub(crate) fn delays_reads(&mut self, node: &Node) -> bool {
        self.expect_readers(node.now);
        let stale_since = &mut self.housekeeping.readers.stale_since;
        if age(node) <= MAX_AGE {
            *stale_since = None;
            return false;
        }
        node.now < *stale_since.get_or_insert(node.now) + MAX_AGE && !disk::refuses_for_full_disk(node)
    }

    /// Returns when the leader stops expecting reads, unless it already has. Because of rounding, one more time
    /// entry may turn out to be due just before then.
    pub(super) fn end_of_reads(&self, node: &Node) -> Option<LocalTime> {
        Some(self.housekeeping.readers.until).filter(|until| node.now < *until)
    }

    /// Returns when the leader must log its next time entry so that reads see a recent cluster time.
    ///
    /// Returns `None` if the leader expects reads to have stopped by then. Also returns `None` if the disks
    /// are full, because these entries must not use the reserved space.
    pub(super) fn next_entry_for_readers(&self, node: &Node) -> Option<LocalTime> {
        let until = self.end_of_reads(node)?;
        let due = node.now + REFRESH_AGE.saturating_sub(age(node));
        (due < until && !disk::refuses_for_full_disk(node)).then_some(due)
    }
}
