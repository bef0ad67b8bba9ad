//! Memory-efficient storage for a table's entries, and estimates of their size for quotas.
//!
//! Each entry is a *record* in a B+ tree, whose leaves pack many records into one buffer. A record's value is
//! the entry's 8-byte version followed by the entry's value. A *large* entry is stored in a separate map
//! instead, and has a record with an empty value as a placeholder.

#[cfg(test)]
mod tests;

use std::fmt;

use atomix_resource::{ClusterTime, Index, memory};
use bytes::Bytes;
use imbl::OrdMap;
use serde::de::{Error, MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::tree::{MAX_KEY_BYTES, Tree, TreeBuilder};
use crate::map::table::op::Entry;
use crate::map::table::span::Span;

/// The largest value that is stored in the tree. Packing larger values would be slow, because reading a
/// packed value copies it, and a write may copy the other values in the same leaf.
const PACKED_BYTES: usize = 1 << 10;
/// The approximate overhead of an entry in a snapshot: the lengths of its key and value, and its version.
pub(super) const ENTRY_BYTES: usize = 7;
/// The memory overhead of a record: its version, its position in the leaf, and its share of the leaf itself.
const RECORD_MEMORY: usize = 32;
/// The additional memory overhead of a large entry.
const LARGE_MEMORY: usize = memory::item::<(Bytes, Entry)>() + 2 * memory::SHARED_BYTES;
/// The memory that a deadline uses, excluding its copy of the key.
const DEADLINE_MEMORY: usize = 2 * memory::item::<(Bytes, ClusterTime)>() + memory::SHARED_BYTES;
/// The memory that a tree with one leaf uses, excluding its records.
const ROOT_MEMORY: usize = 192;

/// Estimates the memory that one entry uses. `expires` says whether the entry has a deadline.
pub(super) fn entry_memory(key: &[u8], value: &[u8], expires: bool) -> usize {
    let totals = Totals { entries: 1, key_bytes: key.len(), value_bytes: value.len() };
    totals.memory(usize::from(value.len() > PACKED_BYTES), usize::from(expires))
}

/// A table's entries, sorted by key. Cloning is cheap.
///
/// This type is serialized exactly like a map from [`Bytes`] to [`Entry`].
#[derive(Clone, Default)]
pub(super) struct Entries {
    /// The version and value of each key, or an empty placeholder for a large entry.
    tree: Tree,
    /// The entries whose values are longer than [`PACKED_BYTES`].
    large: OrdMap<Bytes, Entry>,
    totals: Totals,
}

/// Running totals over all entries, which make size estimates cheap. They aren't serialized.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Totals {
    entries: usize,
    key_bytes: usize,
    value_bytes: usize,
}

impl Totals {
    /// Estimates the memory that the entries use, given how many of them are `large` and how many are
    /// `expiring` (have a deadline).
    fn memory(&self, large: usize, expiring: usize) -> usize {
        // Count keys twice, because a separator or the map of large entries may hold a second copy. The extra
        // eighth accounts for spare capacity in the leaves.
        let content = 2 * self.key_bytes + self.value_bytes + self.value_bytes / 8;
        let entries = content + self.entries * RECORD_MEMORY + large * LARGE_MEMORY;
        if expiring == 0 {
            return entries;
        }
        entries + expiring * (self.key_bytes.div_ceil(self.entries.max(1)) + DEADLINE_MEMORY)
    }

    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.entries += 1;
        self.key_bytes += key.len();
        self.value_bytes += value.len();
    }

    fn subtract(&mut self, key: &[u8], value: &[u8]) {
        self.entries -= 1;
        self.key_bytes -= key.len();
        self.value_bytes -= value.len();
    }
}

impl Entries {
    /// Estimates the size of the entries in a snapshot, given that `expiring` of them have a deadline.
    pub(super) fn stored_bytes(&self, expiring: usize) -> usize {
        let Totals { key_bytes, value_bytes, .. } = self.totals;
        let entries = key_bytes + value_bytes + self.len() * ENTRY_BYTES;
        if expiring == 0 {
            return entries;
        }
        // Each deadline is stored with a copy of its key, which we assume is of average length.
        entries + expiring * (key_bytes.div_ceil(self.len().max(1)) + ENTRY_BYTES)
    }

    /// Estimates the memory that the entries use, given that `expiring` of them have a deadline.
    pub(super) fn memory(&self, expiring: usize) -> usize {
        let large = self.large.len();
        let first_nodes = large.min(1) * memory::node::<(Bytes, Entry)>()
            + expiring.min(1) * 2 * memory::node::<(Bytes, ClusterTime)>();
        ROOT_MEMORY + first_nodes + self.totals.memory(large, expiring)
    }

    pub(super) fn len(&self) -> usize {
        self.totals.entries
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn contains_key(&self, key: &[u8]) -> bool {
        self.tree.get(key).is_some()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Entry> {
        self.tree.get(key).map(|record| self.entry(key, record))
    }

    /// Like [`Entries::get`], but borrows the value instead of copying it.
    pub(super) fn borrow(&self, key: &[u8]) -> Option<BorrowedEntry<'_>> {
        self.tree
            .get(key)
            .map(|record| unpack(record).unwrap_or_else(|| BorrowedEntry::from(&self.large[key])))
    }

    /// Inserts or replaces an entry. Calls `read` with the previous entry, if any, and returns its result.
    pub(super) fn insert<T>(
        &mut self,
        key: &[u8],
        entry: BorrowedEntry<'_>,
        read: impl Fn(Option<BorrowedEntry<'_>>) -> T,
    ) -> T {
        let version = entry.version.0.to_le_bytes();
        let is_large = entry.value.0.len() > PACKED_BYTES;
        let record: [&[u8]; 2] = if is_large { [&[], &[]] } else { [&version, entry.value.0] };
        let mut result = None;
        self.tree.insert(key, record, &mut |replaced| {
            let large = if replaced.is_empty() { self.large.remove(key) } else { None };
            let before = unpack(replaced).or(large.as_ref().map(BorrowedEntry::from));
            result = Some(read(before.inspect(|before| self.totals.subtract(key, before.value.0))));
        });
        if is_large {
            self.large.insert(Bytes::copy_from_slice(key), entry.into());
        }
        self.totals.add(key, entry.value.0);
        result.unwrap_or_else(|| read(None))
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let removed = self.get(key)?;
        self.tree.remove(key);
        if removed.value.len() > PACKED_BYTES {
            self.large.remove(key);
        }
        self.totals.subtract(key, &removed.value);
        Some(removed)
    }

    /// Returns the entries in a range. The result is empty if the range's end comes before its start.
    pub(super) fn range<'a>(
        &'a self,
        Span { from, to }: &'a Span,
        is_backwards: bool,
    ) -> impl Iterator<Item = (Bytes, Entry)> {
        let records = self.tree.range(from, to.as_deref(), is_backwards);
        records.map(|(key, record)| (Bytes::copy_from_slice(key), self.entry(key, record)))
    }

    fn entry(&self, key: &[u8], record: &[u8]) -> Entry {
        unpack(record).map_or_else(|| self.large[key].clone(), Entry::from)
    }

    /// Iterates over all entries in key order without copying them.
    fn borrowed(&self) -> impl Iterator<Item = (Slice<'_>, BorrowedEntry<'_>)> {
        let mut large = self.large.values();
        self.tree.range(&[], None, false).map(move |(key, record)| {
            let entry = unpack(record).or_else(|| large.next().map(BorrowedEntry::from));
            let entry = entry.expect("each empty record has a large entry");
            (Slice(key), entry)
        })
    }
}

/// Splits a record's value into the entry's version and value. Returns `None` for a large entry's
/// placeholder.
fn unpack(record: &[u8]) -> Option<BorrowedEntry<'_>> {
    let (version, value) = record.split_first_chunk()?;
    Some(BorrowedEntry { value: Slice(value), version: Index(u64::from_le_bytes(*version)) })
}

/// Compares the contents only, because trees with the same entries can have different shapes.
impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        self.totals == other.totals && self.borrowed().eq(other.borrowed())
    }
}

impl Eq for Entries {}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.borrowed()).finish()
    }
}

impl Serialize for Entries {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        for (key, entry) in self.borrowed() {
            map.serialize_entry(&key, &entry)?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for Entries {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Ascending)
    }
}

/// Deserializes entries by bulk loading the tree, which requires the keys to be in ascending order.
struct Ascending;

impl<'de> Visitor<'de> for Ascending {
    type Value = Entries;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map with ascending keys")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Entries, A::Error> {
        let mut builder = TreeBuilder::default();
        let mut large = OrdMap::new();
        let mut totals = Totals::default();
        while let Some((key, entry)) = map.next_entry::<Bytes, Entry>()? {
            if key.len() > MAX_KEY_BYTES {
                return Err(A::Error::custom("a key is too long"));
            }
            let version = entry.version.0.to_le_bytes();
            let is_large = entry.value.len() > PACKED_BYTES;
            if !builder.push(&key, if is_large { [&[], &[]] } else { [&version, &entry.value] }) {
                return Err(A::Error::custom("keys do not ascend"));
            }
            totals.add(&key, &entry.value);
            if is_large {
                large.insert(key, entry);
            }
        }
        Ok(Entries { tree: builder.finish(), large, totals })
    }
}

/// A borrowed [`Entry`] with the same encoding, so that it can be serialized without copying its value.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename = "Entry")]
pub(super) struct BorrowedEntry<'a> {
    value: Slice<'a>,
    pub(super) version: Index,
}

impl<'a> BorrowedEntry<'a> {
    pub(super) fn new(value: &'a [u8], version: Index) -> Self {
        BorrowedEntry { value: Slice(value), version }
    }

    pub(super) fn value(self) -> &'a [u8] {
        self.value.0
    }
}

impl<'a> From<&'a Entry> for BorrowedEntry<'a> {
    fn from(entry: &'a Entry) -> Self {
        BorrowedEntry::new(&entry.value, entry.version)
    }
}

impl From<BorrowedEntry<'_>> for Entry {
    fn from(BorrowedEntry { value, version }: BorrowedEntry<'_>) -> Self {
        Entry { value: Bytes::copy_from_slice(value.0), version }
    }
}

/// A byte slice that is serialized as bytes. By default, serde would treat it as a sequence of numbers.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Slice<'a>(&'a [u8]);

impl Serialize for Slice<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}
