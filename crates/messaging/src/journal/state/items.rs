//! Stores a journal's items compactly, in a form that is cheap to clone.
//!
//! Items are packed into chunks, where each takes 20 bytes in addition to its value. A chunk's own overhead
//! of about 130 bytes keeps the total below 32 bytes for values of up to 4 KiB, and below 1% for larger ones.
//! A transaction or a snapshot clones the state, after which an append copies only the last chunk.
//!
//! The chunk boundaries depend on when a server loaded its snapshot, so they must not affect anything else.

use std::fmt;
use std::sync::Arc;

use atomix_resource::{Bytes, Vector};
use serde::de::{self, SeqAccess, Visitor};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::journal::op::ITEM_BYTES;
use crate::journal::position::Position;

/// A chunk is complete once it has this many items, or this many bytes of values.
const CHUNK_ITEMS: usize = 128;
const CHUNK_BYTES: usize = 64 << 10;

/// A cluster time in milliseconds. It is negative for an imported item that is older than the cluster.
pub(super) type Time = i64;

/// An item as it appears in a snapshot.
pub(super) type StoredItem = (Position, Time, Bytes);

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Item<'a> {
    pub(super) position: Position,
    pub(super) time: Time,
    #[serde(serialize_with = "as_bytes")]
    pub(super) value: &'a [u8],
}

fn as_bytes<S: Serializer>(value: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(value)
}

/// Returns what a value counts toward the size of a journal.
pub(super) fn size_of_item(value: &[u8]) -> u64 {
    value.len() as u64 + ITEM_BYTES
}

#[derive(Clone, Copy)]
#[repr(C, packed(4))]
struct Head {
    position: Position,
    time: Time,
    /// Where the value ends in the chunk's buffer.
    end: u32,
}

/// One or more consecutive items.
#[derive(Clone, Default)]
struct Chunk {
    /// The number of items in all earlier chunks, including the chunks that were dropped.
    preceding: u64,
    heads: Vec<Head>,
    values: Vec<u8>,
}

impl Chunk {
    fn is_complete(&self) -> bool {
        self.heads.len() >= CHUNK_ITEMS || self.values.len() >= CHUNK_BYTES
    }

    /// Returns the number of items in this chunk and all earlier ones.
    fn end(&self) -> u64 {
        self.preceding + self.heads.len() as u64
    }

    /// Returns the total length of the first `count` values.
    fn offset(&self, count: usize) -> usize {
        count.checked_sub(1).map_or(0, |last| self.heads[last].end as usize)
    }

    fn item(&self, at: usize) -> Item<'_> {
        let Head { position, time, end } = self.heads[at];
        Item { position, time, value: &self.values[self.offset(at)..end as usize] }
    }
}

/// A list of items whose positions increase, and whose times never decrease.
#[derive(Clone, Default)]
pub(super) struct Items {
    chunks: Vector<Arc<Chunk>>,
    /// The number of items that were dropped. The first chunk can still contain some of them, but not only
    /// those.
    dropped: u64,
    len: u64,
    bytes: u64,
}

impl Items {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Returns the size of the items, as it counts toward the retention.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn last(&self) -> Option<Item<'_>> {
        self.chunks.back().map(|chunk| chunk.item(chunk.heads.len() - 1))
    }

    pub(super) fn get(&self, at: u64) -> Option<Item<'_>> {
        self.from(at).next()
    }

    /// Returns the items that follow the first `skipped` ones.
    pub(super) fn from(&self, skipped: u64) -> impl Iterator<Item = Item<'_>> {
        let first = self.dropped + skipped;
        let chunks = self.count_chunks(|chunk| chunk.end() <= first)..self.chunks.len();
        chunks.map(|at| &self.chunks[at]).flat_map(move |chunk| {
            (first.saturating_sub(chunk.preceding) as usize..chunk.heads.len()).map(|at| chunk.item(at))
        })
    }

    /// Counts the items for which `is_early` holds, given their position and time. They must come before all
    /// other items.
    pub(super) fn count(&self, is_early: impl Fn(Position, Time) -> bool) -> u64 {
        let is_early = |head: &Head| is_early(head.position, head.time);
        let whole = self.count_chunks(|chunk| chunk.heads.last().is_some_and(is_early));
        let Some(chunk) = self.chunks.get(whole) else { return self.len };
        (chunk.preceding + chunk.heads.partition_point(is_early) as u64).saturating_sub(self.dropped)
    }

    fn count_chunks(&self, is_early: impl Fn(&Chunk) -> bool) -> usize {
        // Every append to a full journal looks at the first chunk, so don't search for that one.
        if self.chunks.front().is_none_or(|chunk| !is_early(chunk)) {
            return 0;
        }
        let order = |chunk: &Arc<Chunk>| (!is_early(chunk)).cmp(&false).then(std::cmp::Ordering::Less);
        self.chunks.binary_search_by(order).unwrap_or_else(|count| count)
    }

    pub(super) fn push(&mut self, Item { position, time, value }: Item<'_>) {
        if self.chunks.back().is_none_or(|chunk| chunk.is_complete()) {
            self.chunks.push_back(Arc::new(Chunk { preceding: self.dropped + self.len, ..Chunk::default() }));
        }
        let chunk = Arc::make_mut(self.chunks.back_mut().expect("there is a chunk with room"));
        chunk.values.extend_from_slice(value);
        chunk.heads.push(Head { position, time, end: chunk.values.len() as u32 });
        if chunk.is_complete() {
            // A clone has no spare capacity, whereas an allocator may ignore a request to shrink.
            *chunk = chunk.clone();
        }
        self.len += 1;
        self.bytes += size_of_item(value);
    }

    /// Drops the first `count` items. Returns their memory, so that the caller can choose where to free it.
    pub(super) fn drop_first(&mut self, count: u64) -> impl Send + Sync + use<> {
        let end = self.dropped + count;
        let mut freed = Vec::new();
        while let Some(chunk) = self.chunks.front().filter(|_| self.dropped < end) {
            let through = end.min(chunk.end());
            let [from, to] = [self.dropped, through].map(|at| chunk.offset((at - chunk.preceding) as usize));
            self.bytes -= (to - from) as u64 + (through - self.dropped) * ITEM_BYTES;
            self.len -= through - self.dropped;
            self.dropped = through;
            if through == chunk.end() {
                freed.extend(self.chunks.pop_front());
            }
        }
        freed
    }

    /// Returns the memory that the chunks have allocated, assuming 16 bytes of overhead for each allocation.
    #[cfg(test)]
    pub(super) fn allocated(&self) -> usize {
        let fixed = size_of::<Chunk>() + 2 * size_of::<Arc<Chunk>>() + 2 * size_of::<usize>() + 3 * 16;
        let of = |chunk: &Arc<Chunk>| chunk.heads.capacity() * size_of::<Head>() + chunk.values.capacity();
        self.chunks.iter().map(|chunk| fixed + of(chunk)).sum()
    }
}

impl fmt::Debug for Items {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} items of {} bytes: ", self.len, self.bytes)?;
        f.debug_list().entries(self.from(0).map(|item| (item.position, item.time, item.value.len()))).finish()
    }
}

impl Serialize for Items {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.len as usize))?;
        self.from(0).try_for_each(|item| list.serialize_element(&item))?;
        list.end()
    }
}

impl<'de> Deserialize<'de> for Items {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Items::default())
    }
}

impl<'de> Visitor<'de> for Items {
    type Value = Items;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of items in order")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Items, A::Error> {
        while let Some((position, time, value)) = list.next_element::<StoredItem>()? {
            if self.last().is_some_and(|last| position <= last.position || time < last.time) {
                return Err(de::Error::custom("the items aren't in order"));
            }
            self.push(Item { position, time, value: &value });
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(lengths: impl Iterator<Item = usize>) -> Items {
        let mut items = Items::default();
        for (at, length) in (0..).zip(lengths) {
            items.push(Item { position: Position(2 * at), time: at as Time, value: &vec![at as u8; length] });
        }
        items
    }

    #[test]
    fn an_item_costs_at_most_32_bytes_or_one_percent() {
        for (length, count) in [(0, 12_800), (100, 12_800), (1_000, 3_300), (4_096, 800), (100_000, 20)] {
            let overhead = filled(std::iter::repeat_n(length, count)).allocated() / count - length;
            assert!(overhead <= if length > 4_096 { length / 100 } else { 32 }, "{length}: {overhead}");
        }
    }

    #[test]
    fn items_are_found_and_dropped_across_chunks() {
        let length = |at: u64| if at % 300 == 299 { CHUNK_BYTES } else { at as usize % 7 };
        let total = 12_000;
        let mut items = filled((0..total).map(length));
        let mut first = 0;
        for count in [0, 1, 126, 1, 1, 171, 9_000, 2_699, 1] {
            let before = items.clone();
            drop(items.drop_first(count));
            assert_eq!(before.from(0).count() as u64, total - first, "a clone is unaffected");
            first += count;
            assert_eq!(items.len(), total - first);
            assert_eq!(items.bytes(), (first..total).map(|at| length(at) as u64 + ITEM_BYTES).sum::<u64>());
            for at in (0..total).step_by(37).chain([first.min(total - 1), total - 1]) {
                assert_eq!(items.count(|position, _| position.0 <= 2 * at), (at + 1).saturating_sub(first));
                let item = at.checked_sub(first).and_then(|at| items.get(at));
                let expected = (at >= first).then(|| (2 * at, vec![at as u8; length(at)]));
                assert_eq!(item.map(|item| (item.position.0, item.value.to_vec())), expected);
            }
        }
        assert_eq!(items.allocated(), 0);
    }
}
