//! The operations of a map created by Atomix 0.1.0.
//!
//! These types are part of the wire format, so they must never change.
//!
//! The servers treat keys and values as opaque bytes. Only the client's handle encodes and decodes them.

pub use atomix_resource::Version;
use atomix_resource::{Index, Sequence, operations};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

// Legacy and current maps share these types. Golden tests ensure that their encoding never changes.
pub use crate::map::table::op::{Entry, MOST_WATCHES, MapEvent, MapRefusal, Page};

/// A command that removes all entries from the map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clear;

/// A query that returns the number of entries in the map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Len;

operations! {
    /// The commands and queries that a map created by Atomix 0.1.0 supports.
    pub struct MapOperations;
    commands {
        /// Stores `value` under `key` and returns the previous entry, if there was one.
        1: Put(key: Bytes, value: Bytes) -> Result<Option<Entry>, MapRefusal> [in_transactions],
        /// Stores `value` under `key` only if the key doesn't exist yet. If the key exists, returns its entry
        /// and leaves the map unchanged.
        2: PutIfAbsent(key: Bytes, value: Bytes) -> Result<Option<Entry>, MapRefusal> [has_within],
        /// Stores `value` under `key` only if the key already exists, and returns the previous entry. If the
        /// key doesn't exist, returns `None` and leaves the map unchanged.
        3: Replace(key: Bytes, value: Bytes) -> Option<Entry> [has_within],
        /// Stores `value` under `key` if the entry has the given `version`. Returns whether the value was
        /// stored.
        4: ReplaceIf(key: Bytes, version: Index, value: Bytes) -> bool [has_within],
        /// Removes `key` and returns its entry, if it had one.
        5: Remove(key: Bytes) -> Option<Entry> [frees, in_transactions],
        /// Removes `key` if its entry has the given `version`. Returns whether the key was removed.
        6: RemoveIf(key: Bytes, version: Index) -> bool [frees, has_within],
        7: Clear -> () [frees, in_transactions],
        /// Subscribes the caller to future changes in `scope`, which it receives as [`MapEvent`]s. If the
        /// scope is a single key, returns that key's current entry.
        8: Watch(scope: Scope) -> Result<Option<Entry>, MapRefusal> [for_readers],
        /// Cancels a watch, if it exists. `watch` is the sequence number of a [`Watch`] command that was sent
        /// through the same open instance of the resource.
        9: Unwatch(watch: Sequence) -> () [for_readers, frees],
    }
    queries {
        /// Returns the entry for a key, if it exists.
        32: Get(key: Bytes) -> Option<Entry> [in_transactions],
        /// Returns whether a key exists.
        33: ContainsKey(key: Bytes) -> bool [in_transactions],
        34: Len -> u64 [in_transactions],
        /// Returns as many entries as fit in one response, sorted by key. The page starts after the key
        /// `after`, or at the first key if `after` is `None`.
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
