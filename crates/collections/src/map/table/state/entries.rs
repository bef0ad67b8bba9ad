//! The entries of a table, in a form that needs little memory: one allocation for an entry with a short key.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Bound;
use std::sync::Arc;

use atomix_resource::{Index, ordered};
use bytes::Bytes;
use imbl::OrdMap;
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::map::table::op::Entry;
use crate::map::table::span::Span;

/// Longest key that needs no more room than a pointer to it would.
const SHORT: usize = 22;
/// Bytes of an entry in a snapshot beside its key and its value: two lengths and the version.
const ENTRY_BYTES: usize = 7;

/// Entries by key. They own their bytes, and don't keep the command in memory that brought them.
///
/// They are encoded like a map from [`Bytes`] to [`Entry`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Entries {
    map: OrdMap<Key, StoredEntry>,
    /// Length of all keys. Invariant: derived from `map`.
    key_bytes: usize,
    /// Length of all values. Invariant: derived from `map`.
    value_bytes: usize,
}

impl Serialize for Entries {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ordered::serialize(&self.map, serializer)
    }
}

impl<'de> Deserialize<'de> for Entries {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let map: OrdMap<Key, StoredEntry> = ordered::deserialize(deserializer)?;
        let mut entries = Entries::default();
        for (key, stored) in &map {
            entries.key_bytes += key.bytes().len();
            entries.value_bytes += stored.value.len();
        }
        Ok(Entries { map, ..entries })
    }
}

impl Entries {
    /// Returns about the bytes that the entries have in a snapshot, if `expiring` of them have a deadline.
    pub(super) fn stored_bytes(&self, expiring: usize) -> usize {
        let entries = self.key_bytes + self.value_bytes + self.len() * ENTRY_BYTES;
        if expiring == 0 {
            return entries;
        }
        // Each deadline repeats its key.
        entries + expiring * (self.key_bytes.div_ceil(self.len().max(1)) + ENTRY_BYTES)
    }

    pub(super) fn len(&self) -> usize {
        self.map.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.map.is_empty()
    }

    pub(super) fn contains_key(&self, key: &[u8]) -> bool {
        self.map.contains_key(key)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Entry> {
        self.map.get(key).cloned().map(Entry::from)
    }

    pub(super) fn insert(&mut self, key: &[u8], entry: &Entry) -> Option<Entry> {
        self.key_bytes += key.len();
        self.value_bytes += entry.value.len();
        let stored = StoredEntry { value: entry.value[..].into(), version: entry.version };
        let replaced = self.map.insert(key.into(), stored)?;
        Some(self.count_out(key, replaced))
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let removed = self.map.remove(key)?;
        Some(self.count_out(key, removed))
    }

    /// Subtracts the bytes of an entry that has left the map.
    fn count_out(&mut self, key: &[u8], stored: StoredEntry) -> Entry {
        self.key_bytes -= key.len();
        self.value_bytes -= stored.value.len();
        stored.into()
    }

    pub(super) fn range<'a>(
        &'a self,
        Span { from, to }: &Span,
    ) -> impl DoubleEndedIterator<Item = (Bytes, Entry)> + use<'a> {
        // A client can ask for a range that ends before it begins.
        let to = to.as_ref().map_or(Bound::Unbounded, |to| Bound::Excluded(&to.max(from)[..]));
        let range = self.map.range::<_, [u8]>((Bound::Included(&from[..]), to));
        range.map(|(key, stored)| (Bytes::copy_from_slice(key.bytes()), stored.clone().into()))
    }
}

/// A short key lies in the tree's node, so that a comparison follows no pointer.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Key {
    /// The length, and the bytes with zeros behind them.
    Short(u8, [u8; SHORT]),
    Long(Arc<[u8]>),
}

impl Key {
    #[inline]
    fn bytes(&self) -> &[u8] {
        match self {
            Key::Short(length, bytes) => &bytes[..usize::from(*length)],
            Key::Long(bytes) => bytes,
        }
    }
}

impl From<&[u8]> for Key {
    fn from(key: &[u8]) -> Self {
        let mut bytes = [0; SHORT];
        let Some(used) = bytes.get_mut(..key.len()) else { return Key::Long(key.into()) };
        used.copy_from_slice(key);
        Key::Short(key.len() as u8, bytes)
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self.bytes()
    }
}

impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.bytes().cmp(other.bytes())
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.bytes())
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        read(deserializer)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Entry")]
struct StoredEntry {
    #[serde(serialize_with = "write", deserialize_with = "read")]
    value: Arc<[u8]>,
    version: Index,
}

impl From<StoredEntry> for Entry {
    fn from(StoredEntry { value, version }: StoredEntry) -> Self {
        Entry { value: Bytes::from_owner(value), version }
    }
}

fn write<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// Reads bytes with a single copy.
fn read<'de, T: for<'a> From<&'a [u8]>, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    struct Copying<T>(PhantomData<T>);

    impl<T: for<'a> From<&'a [u8]>> Visitor<'_> for Copying<T> {
        type Value = T;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("bytes")
        }

        fn visit_bytes<E>(self, bytes: &[u8]) -> Result<T, E> {
            Ok(bytes.into())
        }
    }

    deserializer.deserialize_bytes(Copying(PhantomData))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn short_and_long_keys_are_ordered_and_encoded_like_plain_bytes() {
        let mut entries = Entries::default();
        let mut plain = BTreeMap::new();
        for (length, byte) in (0..2 * SHORT).flat_map(|length| [0, 1, 255].map(|byte| (length, byte))) {
            let key = Bytes::from(vec![byte; length]);
            let entry = Entry { value: key.clone(), version: Index(byte.into()) };
            assert_eq!(entries.insert(&key, &entry), plain.insert(key, entry));
        }
        let encoded = postcard::to_allocvec(&plain).unwrap();
        assert_eq!(postcard::to_allocvec(&entries).unwrap(), encoded);
        assert_eq!(postcard::from_bytes::<Entries>(&encoded).unwrap(), entries);
        assert!(plain.iter().all(|(key, entry)| entries.get(key).as_ref() == Some(entry)));
        assert!(entries.range(&Span::default()).eq(plain));
    }
}
