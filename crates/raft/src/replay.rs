//! Reads the [older entries](crate::OlderEntries) back in slices, as they are committed and applied.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use atomix_protocol::{Entry, Index};

use crate::server::Server;
use crate::{Output, Raft};

/// Slices that may wait for the state machine. With two, the disk reads while the state machine applies.
const SLICES_AHEAD: u64 = 2;

#[derive(Debug, Default)]
pub(crate) struct Replay {
    /// First index of the read that is in progress.
    fetching: Option<Index>,
    /// The slice that was read. It is handed out only by a drain, because a snapshot may replace it before.
    read: Vec<Entry>,
    /// Entries that were read and handed out, and are not applied yet.
    pub(crate) handed: VecDeque<Entry>,
    /// First index of a read that has failed.
    failed: Option<Index>,
}

impl Server {
    /// Whether the next entry for the state machine is only on the disk.
    pub(crate) fn is_replaying(&self) -> bool {
        self.handed.next() < self.log.first_in_memory()
    }

    /// Outputs the slice that was read, if there is one.
    pub(crate) fn emit_replay_slice(&mut self) {
        let Some(last) = self.replay.read.last() else { return };
        self.handed = last.id.index;
        let entries = core::mem::take(&mut self.replay.read);
        self.replay.handed.extend(entries.iter().cloned());
        self.outputs.push(Output::Committed { entries });
    }

    /// Requests the next slice of committed entries, if the state machine will soon need it.
    pub(crate) fn fetch_slice(&mut self) {
        let bytes = self.config.append_bytes;
        let ahead = self.log.bytes_after(self.snapshots.applied.index) - self.log.bytes_after(self.handed);
        if self.replay.fetching.is_none() && self.replay.failed.is_none() && ahead < SLICES_AHEAD * bytes {
            let from = self.handed.next();
            let through = self.commit_index.min(self.log.first_in_memory().previous());
            self.replay.fetching = Some(from);
            self.outputs.push(Output::Fetch { to: self.id, from, through, bytes });
        }
    }

    pub(crate) fn on_slice(&mut self, from: Index, entries: Option<Vec<Entry>>) {
        // A received snapshot may have replaced the entries meanwhile.
        if self.replay.fetching.take_if(|asked| *asked == from).is_none() {
            return;
        }
        let entries = entries.unwrap_or_default();
        let is_expected = |(entry, index): (&Entry, u64)| {
            entry.id.index.0 == index && entry.id.index <= self.commit_index && self.log.contains(entry.id)
        };
        if !entries.is_empty() && entries.iter().zip(from.0..).all(is_expected) {
            self.replay.read = entries;
        } else {
            self.replay.failed = Some(from);
        }
    }
}

impl Raft {
    /// Returns whether older entries are still to be read.
    #[doc(hidden)]
    #[must_use]
    pub fn is_replaying(&self) -> bool {
        self.server.is_replaying()
    }

    /// Returns the index from which storage has not returned the older entries. This server can't go on then.
    #[doc(hidden)]
    #[must_use]
    pub fn unreadable_from(&self) -> Option<Index> {
        self.server.replay.failed
    }
}
