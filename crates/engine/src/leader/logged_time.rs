//! Keeps the logged time fresh while clients read (Q5).
//!
//! A query sees the time of the last applied entry. Without writes that time would stand still, and a delayed
//! task would never look due. So a leader that serves reads logs its time, and an idle one does not.

use core::time::Duration;

use atomix_protocol::LocalTime;

use super::Leader;
use crate::disk;
use crate::node::Node;

/// Maximum age of the logged time that a query sees.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(1);
/// Age at which the leader logs its time again. The entry has the rest of [`MAX_AGE`] to commit.
const REFRESH_AGE: Duration = Duration::from_millis(500);
/// How long after a read the leader goes on logging its time. Followers report their reads once a second.
const READER_TIMEOUT: Duration = Duration::from_secs(2);

/// What a leader knows of the demand for a fresh time.
#[derive(Debug, Default)]
pub(super) struct Readers {
    /// Until when the leader expects further reads.
    until: LocalTime,
    /// Since when each read has found the logged time too old.
    stale_since: Option<LocalTime>,
}

/// Returns how far the last applied entry lies behind the cluster time that this server knows.
pub(crate) fn age(node: &Node) -> Duration {
    let (_, logged) = node.applied();
    node.raft.as_ref().map_or(Duration::ZERO, |raft| raft.cluster_time(node.now).since(logged))
}

impl Leader {
    /// Notes that a client reads, here or at a follower.
    pub(crate) fn expect_readers(&mut self, now: LocalTime) {
        let readers = &mut self.housekeeping.readers;
        // After a pause it is worth waiting again, unless the last entry for readers is still not applied.
        if readers.until <= now && self.housekeeping.time_entry.is_none() {
            readers.stale_since = None;
        }
        readers.until = now + READER_TIMEOUT;
    }

    /// Returns whether a read that could be answered now must wait for an entry with a fresh time.
    ///
    /// Reads go on while the log is full or slow. So they wait only for [`MAX_AGE`] in all: an entry that
    /// takes longer is too old itself.
    pub(crate) fn delays_reads(&mut self, node: &Node) -> bool {
        self.expect_readers(node.now);
        let stale_since = &mut self.housekeeping.readers.stale_since;
        if age(node) <= MAX_AGE {
            *stale_since = None;
            return false;
        }
        node.now < *stale_since.get_or_insert(node.now) + MAX_AGE && !disk::refuses_for_full_disk(node)
    }

    /// Returns when the readers need the next entry. It must not use up the reserve of a full disk.
    pub(super) fn next_entry_for_readers(&self, node: &Node) -> Option<LocalTime> {
        let until = Some(self.housekeeping.readers.until).filter(|until| node.now < *until)?;
        let due = node.now + REFRESH_AGE.saturating_sub(age(node));
        (due < until && !disk::refuses_for_full_disk(node)).then_some(due)
    }
}
