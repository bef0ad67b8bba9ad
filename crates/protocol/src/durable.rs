//! The data that Raft passes to the storage to be written durably.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::entry::{Entry, EntryId};
use crate::ids::{GroupId, Incarnation, Index, ServerId, Term};
use crate::member::Configuration;

/// The identity of a data directory, which is chosen randomly when the directory is first used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The random ID of the data directory.
    pub incarnation: Incarnation,
}

/// A server's current Raft term and vote, which must survive a restart. The term never decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    /// The latest term that the server has seen.
    pub term: Term,
    /// The candidate that the server voted for in that term, if any.
    pub voted_for: Option<ServerId>,
}

/// The data that the storage must make durable in a single write.
///
/// If the server crashes during the write, the storage must afterward contain either the whole batch or a
/// prefix of it, in the order in which the fields are listed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
// Implements D1, D4 of protocol/disks.md.
pub struct WriteBatch {
    /// The Raft group that the batch belongs to.
    pub group: GroupId,
    /// The identity of the data directory. It is written only once, while the directory is still empty.
    pub identity: Option<Identity>,
    /// The latest committed cluster configuration, or the initial one when the cluster forms. `None` leaves
    /// the stored configuration unchanged.
    ///
    /// The log may contain a newer configuration that isn't committed yet.
    pub configuration: Option<Configuration>,
    /// Updates the index that the server's log must reach before the server may vote again. A server has such
    /// an index only after it lost part of its log.
    ///
    /// `Some(Some(index))` sets the index, `Some(None)` clears it, and `None` leaves it unchanged. The index
    /// may be [`REACH_UNKNOWN`].
    pub abstention: Option<Option<Index>>,
    /// The server's term and vote. They must become durable no later than the entries of that term.
    pub hard_state: Option<HardState>,
    /// If set, all log entries after this one are removed.
    ///
    /// The log may not contain the entry if a snapshot was installed. In that case, the log becomes empty,
    /// and the next entry to be appended follows this one.
    pub truncate_after: Option<EntryId>,
    /// The consecutive entries to append to the log.
    pub entries: Vec<Entry>,
}

/// The value of [`WriteBatch::abstention`] when a server doesn't know how much of its log it lost.
///
/// The server then doesn't vote until its log is as long as a leader's.
pub const REACH_UNKNOWN: Index = Index(u64::MAX);

impl WriteBatch {
    /// Returns `true` if the batch contains nothing to write.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.identity.is_none()
            && self.configuration.is_none()
            && self.abstention.is_none()
            && self.hard_state.is_none()
            && self.truncate_after.is_none()
            && self.entries.is_empty()
    }
}
