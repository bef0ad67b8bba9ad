//! The operations of a table, which is the replicated state behind maps, sets and multimaps.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation takes
//! the next unused number.
//!
//! Entries, pages, events and rejections keep the format that they had in Atomix 0.1.0, because maps created
//! by that release use the same types.

use atomix_resource::reservations::{Reservation, ReservationRequest};
use atomix_resource::{Fact, Index, Sequence, Ttl, operations};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::span::Span;

/// The maximum length of an encoded key, in bytes.
///
/// This limit is higher than the one for maps created by Atomix 0.1.0, because the current encoding also
/// stores the type of each part of a key.
pub const KEY_BYTES: usize = 256 << 10;

/// The maximum number of watches that one map can have.
#[doc(alias = "MAX_WATCHES")]
pub const MOST_WATCHES: usize = 10_000;

operations! {
    /// The set of commands and queries that a table supports.
    pub struct TableOperations;
    commands {
        /// Stores `value` under `key`, or removes the key if `value` is `None`, provided that `when` holds.
        /// If `keep_ms` is set, the entry expires after that many milliseconds.
        1: Write(key: Bytes, value: Option<Bytes>, when: When, keep_ms: Option<u64>) -> Result<Written, MapRefusal> [in_transactions],
        /// Removes all entries.
        2: Clear() -> () [frees, in_transactions],
        /// Removes one page of entries from the start of a range, and returns the removed entries.
        3: RemoveRange(span: Span) -> Page [frees, has_within],
        /// Subscribes the caller to future changes in `scope`. If the scope is a single key, returns that
        /// key's current entry.
        4: Watch(scope: Scope) -> Result<Option<Entry>, MapRefusal> [for_readers],
        /// Cancels a [`Watch`]. Both commands must be sent through the same resource instance.
        5: Unwatch(watch: Sequence) -> () [for_readers, frees],
        /// Writes a key like [`Write`], but preserves the expiry time of an existing entry. `keep_ms` only
        /// applies if the entry is new.
        14: WriteKeeping(key: Bytes, value: Option<Bytes>, when: When, keep_ms: Option<u64>) -> Result<Written, MapRefusal> [in_transactions],
        /// Sets a new TTL for an entry, or removes its TTL if `keep_ms` is `None`. Returns whether the entry
        /// exists.
        15: Renew(key: Bytes, keep_ms: Option<u64>) -> bool [frees],
        /// Returns an entry's remaining TTL. This is a command so that it sees the current time. A query
        /// would only see the time of the most recent log entry.
        16: TimeLeft(key: Bytes) -> Ttl [for_readers],
        /// Requests a reservation, which is a place in the line of clients that want to update a key.
        17: Reserve(request: ReservationRequest) -> Reservation [without_data],
        /// Releases a reservation that was requested with [`Reserve`]. Both commands must be sent through
        /// the same resource instance.
        18: EndReservation(reservation: Sequence) -> () [frees],
        /// Stores a value like an unconditional [`Write`], but doesn't return the previous entry.
        22: Set(key: Bytes, value: Bytes, keep_ms: Option<u64>) -> Result<(), MapRefusal> [has_within],
        /// Writes a key like [`Write`], or like [`WriteKeeping`] if `keeps_deadline` is set, provided that it
        /// has the value `previous`. Returns whether it did.
        25: Swap(key: Bytes, previous: Bytes, value: Option<Bytes>, keep_ms: Option<u64>, keeps_deadline: bool) -> bool [has_within],
    }
    queries {
        /// Returns the entry for a key, if it exists.
        6: Get(key: Bytes) -> Option<Entry> [in_transactions],
        /// Returns whether a key exists.
        7: Contains(key: Bytes) -> bool [in_transactions],
        /// Returns the number of entries.
        8: Len() -> u64 [in_transactions],
        /// Returns one page of at most `limit` entries from the start of a range, or from its end if
        /// `is_backwards` is set.
        9: Range(span: Span, is_backwards: bool, limit: u64) -> Page [in_transactions],
        /// Returns the entry for a key, and whether any caller holds a reservation to update it.
        19: GetToUpdate(key: Bytes) -> (Option<Entry>, bool),
        /// Checks whether all servers support [`Set`]. The query does nothing, but it only succeeds if they
        /// do.
        24: KnowsSet() -> (),
    }
    fenced {
        10: Write,
        11: Clear,
        12: RemoveRange,
        20: WriteKeeping,
        21: Renew,
        23: Set,
        26: Swap,
    }
    close { 13 }
}

/// The condition that a key must meet for a write to take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum When {
    /// The write is unconditional.
    Always,
    /// The key must not exist.
    Absent,
    /// The key must exist.
    Present,
    /// The key must have an entry with this version.
    Version(Index),
}

/// The result of a [`Write`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// Whether the condition held and the write took effect.
    pub done: bool,
    /// The key's entry before the write, if it had one.
    pub before: Option<Entry>,
}

/// The keys that a watch covers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    /// All keys.
    All,
    /// One key.
    Key(Bytes),
    /// A range of keys.
    Span(Span),
}

impl Scope {
    /// Returns `true` if this scope includes `key`.
    #[must_use]
    pub fn covers(&self, key: &Bytes) -> bool {
        match self {
            Scope::All => true,
            Scope::Key(watched) => watched == key,
            Scope::Span(span) => span.contains(key),
        }
    }
}

/// An event that tells watchers about a change to a map.
///
/// The event's entry number is the version of the change. An open instance of the map receives each event
/// only once, even if several of its watches cover the change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapEvent {
    /// A new key was added.
    Added {
        /// The encoded key.
        key: Bytes,
        /// The key's new entry.
        entry: Entry,
    },
    /// An existing key was written. The new value may be equal to the old one.
    Updated {
        /// The encoded key.
        key: Bytes,
        /// The key's previous entry.
        old: Entry,
        /// The key's new entry.
        new: Entry,
    },
    /// A key was removed.
    Removed {
        /// The encoded key.
        key: Bytes,
        /// The entry that was removed.
        old: Entry,
    },
    /// The map was cleared. A watch on a single key only receives this event if the key existed.
    Cleared,
    /// The map was deleted. No more events follow.
    Deleted,
}

/// A stored value and its version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The encoded value.
    pub value: Bytes,
    /// The entry number of the command that wrote the value.
    pub version: Index,
}

/// A batch of consecutive entries that fits in one response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The encoded keys and their entries.
    pub entries: Vec<(Bytes, Entry)>,
    /// Whether the range has more entries after this page.
    pub more: bool,
}

/// The reason why a map rejected a command. A rejected command doesn't change the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MapRefusal {
    /// The encoded key is longer than [`KEY_BYTES`](crate::map::KEY_BYTES). For maps created by Atomix 0.1.0,
    /// the limit is [`limits::KEY_BYTES`](atomix_resource::limits::KEY_BYTES).
    #[error("the key is too long")]
    KeyTooLong,
    /// The map already has [`MOST_WATCHES`] watches.
    #[error("the map has too many watches")]
    TooManyWatches,
}

impl From<MapEvent> for Fact<Bytes, Entry> {
    fn from(event: MapEvent) -> Self {
        match event {
            MapEvent::Added { key, entry: new } | MapEvent::Updated { key, new, .. } => {
                Fact::Is(key, Some(new))
            }
            MapEvent::Removed { key, .. } => Fact::Is(key, None),
            MapEvent::Cleared => Fact::Cleared,
            MapEvent::Deleted => Fact::End,
        }
    }
}

impl From<Page> for Vec<(Bytes, Entry)> {
    fn from(page: Page) -> Self {
        page.entries
    }
}
