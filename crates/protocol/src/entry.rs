//! One entry of the replicated log.

use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{Index, Term};
use crate::time::ClusterTime;

/// Identifies an entry. The order is by term, then index: the log with the greater last id is more up to date
/// (§3.6.1).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EntryId {
    /// Term of the leader that created the entry.
    pub term: Term,
    /// Position in the log.
    pub index: Index,
}

impl EntryId {
    /// The position before the first entry.
    pub const ZERO: EntryId = EntryId { term: Term(0), index: Index(0) };

    /// Creates an id from its parts.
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

/// Type of an entry's payload. The numbers are part of the wire and file formats: new ones are only added at
/// the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum EntryKind {
    /// The first entry of a leader's term. The payload is a random number of the leader's process, or empty.
    NoOp = 1,
    /// A [`Configuration`](crate::Configuration), encoded by [`codec::to_bytes`](crate::codec::to_bytes).
    Configuration = 2,
    /// A [`SessionEntry`](crate::session::SessionEntry). Consensus does not interpret it.
    Session = 3,
}

impl EntryKind {
    /// Returns the kind with this number. `None` if this version does not know it; a replica must then stop.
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

/// One entry of the replicated log. Clones share the payload.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// Term and index.
    pub id: EntryId,
    /// Cluster time at which the leader appended the entry. It is never earlier than that of the entry
    /// before.
    pub time: ClusterTime,
    /// Type of the payload.
    pub kind: EntryKind,
    /// The payload. Consensus interprets only configurations.
    pub payload: Bytes,
}

impl Entry {
    /// Returns the bytes that count towards every byte bound: the payload and a flat charge for the header.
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
