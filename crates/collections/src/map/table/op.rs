//! The operations of a table. Wire format: a released operation never changes, and a new one gets the next
//! number.
//!
//! Entries, pages, events and refusals have the form that the first release gave them, because its kind
//! of map uses them too.

use atomix_resource::turns::{Turn, TurnRequest};
use atomix_resource::{Fact, Index, Sequence, Ttl, operations};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::span::Span;

/// Maximum length of a key. It is above that of the first release, because keys now hold the types of their
/// parts.
pub const KEY_BYTES: usize = 256 << 10;

/// Maximum number of watches of one map.
#[doc(alias = "MAX_WATCHES")]
pub const MOST_WATCHES: usize = 10_000;

operations! {
    /// The operations of a table.
    pub struct TableOperations;
    commands {
        /// Sets a key, or removes it if there is no value. The entry is removed once `keep_ms` milliseconds
        /// have passed.
        1: Write(key: Bytes, value: Option<Bytes>, when: When, keep_ms: Option<u64>) -> Result<Written, MapRefusal> [in_transactions],
        /// Removes all keys.
        2: Clear() -> () [frees, in_transactions],
        /// Removes the first keys of a range, as many as one reply holds, and replies with their entries.
        3: RemoveRange(span: Span) -> Page [frees],
        /// Registers the caller for later changes. Replies what the key holds, if the watch is about one.
        4: Watch(scope: Scope) -> Result<Option<Entry>, MapRefusal> [for_readers],
        /// Ends a [`Watch`] made by the same instance.
        5: Unwatch(watch: Sequence) -> () [for_readers, frees],
        /// As [`Write`], but an entry that exists keeps its deadline. `keep_ms` is only for a new entry.
        14: WriteKeeping(key: Bytes, value: Option<Bytes>, when: When, keep_ms: Option<u64>) -> Result<Written, MapRefusal> [in_transactions],
        /// Replaces the deadline of an entry, or ends it. Replies whether the entry exists.
        15: Renew(key: Bytes, keep_ms: Option<u64>) -> bool [frees],
        /// Replies how long an entry will live. It is a command, because a query knows only the time of the
        /// last log entry.
        16: TimeLeft(key: Bytes) -> Ttl [for_readers],
        /// Asks for a turn to update a key.
        17: TakeTurn(request: TurnRequest) -> Turn [without_data],
        /// Ends a [`TakeTurn`] made by the same instance.
        18: EndTurn(turn: Sequence) -> () [frees],
        /// As a [`Write`] without a condition, but the reply lacks the previous entry.
        22: Set(key: Bytes, value: Bytes, keep_ms: Option<u64>) -> Result<(), MapRefusal>,
    }
    queries {
        /// Returns what a key holds.
        6: Get(key: Bytes) -> Option<Entry> [in_transactions],
        /// Returns whether a key holds something.
        7: Contains(key: Bytes) -> bool [in_transactions],
        /// Returns the number of keys.
        8: Len() -> u64 [in_transactions],
        /// Returns the first entries of a range, or the last ones: as many as one reply holds, and at most
        /// `limit`.
        9: Range(span: Span, is_backwards: bool, limit: u64) -> Page [in_transactions],
        /// Returns what a key holds, and whether a caller has the turn to update it.
        19: GetToUpdate(key: Bytes) -> (Option<Entry>, bool),
        /// Does nothing. An answer shows that all servers know [`Set`].
        24: KnowsSet() -> (),
    }
    fenced {
        10: Write,
        11: Clear,
        12: RemoveRange,
        20: WriteKeeping,
        21: Renew,
        23: Set,
    }
    close { 13 }
}

/// A condition on what a key holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum When {
    /// Anything or nothing.
    Always,
    /// Nothing.
    Absent,
    /// Something.
    Present,
    /// An entry of this version.
    Version(Index),
}

/// How a [`Write`] went.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// Whether the condition held, so that the key was written.
    pub done: bool,
    /// What the key held before.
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
    /// Returns whether a key is covered.
    #[must_use]
    pub fn covers(&self, key: &Bytes) -> bool {
        match self {
            Scope::All => true,
            Scope::Key(watched) => watched == key,
            Scope::Span(span) => span.contains(key),
        }
    }
}

/// A change of a map. The index of the event is the version of the change. If several watches of an instance
/// cover the change, the instance gets the event once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapEvent {
    /// A key that was absent was set.
    Added {
        /// The key.
        key: Bytes,
        /// Its new entry.
        entry: Entry,
    },
    /// A key that was present was set, perhaps to the same value.
    Updated {
        /// The key.
        key: Bytes,
        /// Its previous entry.
        old: Entry,
        /// Its new entry.
        new: Entry,
    },
    /// A key was removed.
    Removed {
        /// The key.
        key: Bytes,
        /// Its previous entry.
        old: Entry,
    },
    /// All keys were removed at once. Watches of a single key get this event only if the key was present.
    Cleared,
    /// The map was deleted. This is the last event.
    Deleted,
}

/// The value of a key, with its version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The value.
    pub value: Bytes,
    /// Index of the command that wrote the value.
    pub version: Index,
}

/// Some entries, in the order of their keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The entries.
    pub entries: Vec<(Bytes, Entry)>,
    /// Whether more entries follow the last one.
    pub more: bool,
}

/// Why a map refused a command. The map is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MapRefusal {
    /// The encoded key is longer than [`KEY_BYTES`](crate::map::KEY_BYTES). In maps of the first release,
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
