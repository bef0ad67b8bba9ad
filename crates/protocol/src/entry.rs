//! Entries of the replicated log.

use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{Index, Term};
use crate::time::ClusterTime;

/// The term and index that together identify a log entry.
///
/// IDs are ordered by term and then by index. Of two logs, the one whose last entry has the greater ID is
/// more up to date.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EntryId {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The position of the entry in the log.
    pub index: Index,
}

impl EntryId {
    /// The position before the first entry.
    pub const ZERO: EntryId = EntryId { term: Term(0), index: Index(0) };

    /// Creates an entry ID from a term and an index.
    #[must_use]
    pub const fn new(term: Term, index: Index) -> Self {
        EntryId { term, index }
    }
}

impl fmt::Debug for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

/// The type of a log entry's payload.
///
/// The numeric values are part of the wire and file formats, so new variants are only ever added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum EntryKind {
    /// The first entry of a leader's term. The payload is either empty or a random number that the leader's
    /// process chose.
    NoOp = 1,
    /// A membership change. The payload is a [`Configuration`](crate::Configuration), encoded with
    /// [`codec::to_bytes`](crate::codec::to_bytes).
    Configuration = 2,
    /// An entry of the session layer. The payload is a [`SessionEntry`](crate::session::SessionEntry), which
    /// Raft doesn't interpret.
    Session = 3,
}

impl EntryKind {
    /// Returns the entry type with the given numeric value.
    ///
    /// Returns `None` if this version of Atomix doesn't know the value. A server that encounters such an
    /// entry must stop.
    #[must_use]
    pub const fn from_number(number: u8) -> Option<Self> {
        match number {
            1 => Some(EntryKind::NoOp),
            2 => Some(EntryKind::Configuration),
            3 => Some(EntryKind::Session),
            _ => None,
        }
    }
}

/// An entry in the replicated log.
///
/// Cloning an entry is cheap, because clones share the payload.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// The entry's term and index.
    pub id: EntryId,
    /// The cluster time at which the leader appended the entry. It is never earlier than the time of the
    /// previous entry.
    pub time: ClusterTime,
    /// The type of the payload.
    pub kind: EntryKind,
    /// The contents of the entry. Raft itself only interprets configurations.
    pub payload: Bytes,
}

impl Entry {
    /// Returns the number of bytes that the entry counts toward size limits, which is the length of its
    /// payload plus a fixed amount for its header.
    #[must_use]
    pub fn weight(&self) -> u64 {
        self.payload.len() as u64 + 64
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?} {:?} {}B", self.id, self.kind, self.time, self.payload.len())
    }
}
