//! The operations of the kind `map`. This is a wire format: a released operation never changes.
//!
//! Keys and values are opaque bytes, which only handles encode and decode.

pub use atomix_resource::Version;
use atomix_resource::{Index, Sequence, operations};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

// Both kinds use these. Golden bytes keep their form.
pub use crate::map::table::op::{Entry, MOST_WATCHES, MapEvent, MapRefusal, Page};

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
        1: Put(key: Bytes, value: Bytes) -> Result<Option<Entry>, MapRefusal> [in_transactions],
        /// Sets a key if it is absent. Otherwise nothing changes, and the reply is the key's entry.
        2: PutIfAbsent(key: Bytes, value: Bytes) -> Result<Option<Entry>, MapRefusal>,
        /// Sets a key if it is present. Replies with its previous entry, or with `None` if the key is absent
        /// and stays so.
        3: Replace(key: Bytes, value: Bytes) -> Option<Entry>,
        /// Sets a key if its entry has this version. Replies whether it had.
        4: ReplaceIf(key: Bytes, version: Index, value: Bytes) -> bool,
        /// Removes a key. Replies with its previous entry.
        5: Remove(key: Bytes) -> Option<Entry> [frees, in_transactions],
        /// Removes a key if its entry has this version. Replies whether it had.
        6: RemoveIf(key: Bytes, version: Index) -> bool [frees],
        7: Clear -> () [frees, in_transactions],
        /// Registers the instance for later changes, which it gets as [`MapEvent`]s. If the scope is one key,
        /// the reply is the key's current entry.
        8: Watch(scope: Scope) -> Result<Option<Entry>, MapRefusal> [for_readers],
        /// Ends a [`Watch`], if it exists.
        /// `watch` is the sequence number of that command, which the same instance sent.
        9: Unwatch(watch: Sequence) -> () [for_readers, frees],
    }
    queries {
        /// Returns the entry of a key.
        32: Get(key: Bytes) -> Option<Entry> [in_transactions],
        /// Returns whether a key is present.
        33: ContainsKey(key: Bytes) -> bool [in_transactions],
        34: Len -> u64 [in_transactions],
        /// Returns entries in the order of their keys, as many as fit into one reply.
        /// `after` is the last key that the caller has. `None` starts at the first key.
        35: Entries(after: Option<Bytes>) -> Page [in_transactions],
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
