//! Data that consensus gives to storage to make durable.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::entry::{Entry, EntryId};
use crate::ids::{GroupId, Incarnation, Index, ServerId, Term};
use crate::member::Configuration;

/// Identity of a data directory, drawn at random at its first use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The random number.
    pub incarnation: Incarnation,
}

/// Current term and vote (Figure 3.1: persistent state). The term never decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    /// Latest term seen.
    pub term: Term,
    /// The candidate that got this server's vote in that term.
    pub voted_for: Option<ServerId>,
}

/// Everything that one write makes durable. After a crash, all of it or a prefix is there, in the order of
/// the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
// Implements D1, D4 of protocol.md.
pub struct WriteBatch {
    /// The Raft group.
    pub group: GroupId,
    /// Identity of the directory, written once, when it is empty.
    pub identity: Option<Identity>,
    /// The current configuration: the latest one in the log, or the initial one.
    pub configuration: Option<Configuration>,
    /// Index through which the server gives no votes, because it has lost a part of its log (D4).
    /// `Some(Some)` sets it, `Some(None)` clears it. It may be [`REACH_UNKNOWN`].
    pub abstention: Option<Option<Index>>,
    /// Term and vote. They become durable no later than the entries of that term.
    pub hard_state: Option<HardState>,
    /// Truncates the log so that it ends with this entry. If the log does not contain the entry, because a
    /// snapshot was installed, the log becomes empty and continues after the entry.
    pub truncate_after: Option<EntryId>,
    /// Consecutive entries to append.
    pub entries: Vec<Entry>,
}

/// Value of [`WriteBatch::abstention`] if the length of the lost log is unknown. The server then gives no
/// votes until its log is as long as a leader's.
pub const REACH_UNKNOWN: Index = Index(u64::MAX);

impl WriteBatch {
    /// Returns whether there is nothing to write.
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
