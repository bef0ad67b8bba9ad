//! The operations of the kind `map`. This is a wire format: a released operation never changes.
//!
//! Keys and values are opaque bytes, which only handles encode and decode.

pub use atomix_resource::Version;
use atomix_resource::{Index, Sequence, operations};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Most watches of one map.
pub const MOST_WATCHES: usize = 10_000;

/// Removes all keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clear;

/// Returns the number of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Len;

operations! {
    /// The operations of a map.
    pub struct MapOperations;
    commands {
        /// Sets a key. Replies with its previous entry.
        1: Put(key: Bytes, value: Bytes) -> Result<Option<Entry>, MapRefusal>,
        /// Sets a key if it is absent. Otherwise nothing changes, and the reply is the key's entry.
        2: PutIfAbsent(key: Bytes, value: Bytes) -> Result<Option<Entry>, MapRefusal>,
        /// Sets a key if it is present. Replies with its previous entry, or with `None` if the key is absent
        /// and stays so.
        3: Replace(key: Bytes, value: Bytes) -> Option<Entry>,
        /// Sets a key if its entry has this version. Replies whether it had.
        4: ReplaceIf(key: Bytes, version: Index, value: Bytes) -> bool,
        /// Removes a key. Replies with its previous entry.
        5: Remove(key: Bytes) -> Option<Entry>,
        /// Removes a key if its entry has this version. Replies whether it had.
        6: RemoveIf(key: Bytes, version: Index) -> bool,
        7: Clear -> (),
        /// Registers the instance for later changes, which it gets as [`MapEvent`]s. If the scope is one key,
        /// the reply is the key's current entry.
        8: Watch(scope: Scope) -> Result<Option<Entry>, MapRefusal>,
        /// Ends a [`Watch`], if it exists.
        /// `watch` is the sequence number of that command, which the same instance sent.
        9: Unwatch(watch: Sequence) -> (),
    }
    queries {
        /// Returns the entry of a key.
        32: Get(key: Bytes) -> Option<Entry>,
        /// Returns whether a key is present.
        33: ContainsKey(key: Bytes) -> bool,
        34: Len -> u64,
        /// Returns entries in the order of their keys, as many as fit into one reply.
        /// `after` is the last key that the caller has. `None` starts at the first key.
        35: Entries(after: Option<Bytes>) -> Page,
    }
    fenced {
        64: Put,
        65: PutIfAbsent,
        66: Replace,
        67: ReplaceIf,
        68: Remove,
        69: RemoveIf,
        70: Clear,
    }
}

impl Copy for Unwatch {}

/// The keys that a watch covers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    /// All keys.
    All,
    /// One key.
    Key(Bytes),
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
    /// The encoded key is longer than [`KEY_BYTES`](crate::map::table::KEY_BYTES). In maps of the first release,
    /// the limit is [`limits::KEY_BYTES`](atomix_resource::limits::KEY_BYTES).
    #[error("the key is too long")]
    KeyTooLong,
    /// The map already has [`MOST_WATCHES`] watches.
    #[error("the map has too many watches")]
    TooManyWatches,
}
