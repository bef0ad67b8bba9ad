//! Reads the [older entries](crate::OlderEntries) back from storage for the state machine, one slice at a
//! time as they become committed.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use atomix_protocol::{Entry, Index};

use crate::server::Server;
use crate::{Output, Raft};

/// How many slices may be waiting for the state machine. With two, storage can read one slice while the state
/// machine applies the other.
const SLICES_AHEAD: u64 = 2;

/// The progress of reading the older entries back from storage.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    /// The first index of the read in progress.
    fetching: Option<Index>,
    /// A slice that was read but not yet output. It is held until the next drain, because a snapshot may
    /// replace it before then.
    read: Vec<Entry>,
    /// Entries that were read and output, but aren't applied yet.
    pub(crate) handed: VecDeque<Entry>,
    /// The first index of a read that failed.
    failed: Option<Index>,
}

impl Server {
    /// Whether the next entry for the state machine is only on disk.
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
        // A snapshot from the leader may have replaced these entries during the read.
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
    /// Returns whether any older entries still have to be read from storage.
    #[doc(hidden)]
    #[must_use]
    pub fn is_replaying(&self) -> bool {
        self.server.is_replaying()
    }

    /// Returns the first index of the older entries that storage failed to return, if a read failed. The
    /// server can't continue without them.
    #[doc(hidden)]
    #[must_use]
    pub fn unreadable_from(&self) -> Option<Index> {
        self.server.replay.failed
    }
}
