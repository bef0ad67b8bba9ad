//! A leaf of the tree, which packs consecutive records into a single buffer.

use std::ops::Range;

/// The maximum size of a leaf, unless it has only one record. This bounds how much a write has to copy when
/// the leaf is shared, as it is after a snapshot.
const MAX_BYTES: usize = 4 << 10;
/// The maximum number of records in a leaf. This bounds how many positions a write has to adjust.
const MAX_RECORDS: usize = 64;
/// The longest key whose length fits in a [`Position`]. This is far above the limit that commands enforce.
pub(in super::super) const MAX_KEY_BYTES: usize = (1 << 24) - 1;

/// A sorted run of records. The buffer is sized to fit, so a partly filled leaf wastes little memory.
#[derive(Clone, Default)]
pub(super) struct Leaf {
    /// The keys and values of all records, stored back to back.
    bytes: Vec<u8>,
    positions: Vec<Position>,
}

/// The location of a record in the buffer. Its value follows its key, and ends where the next record starts.
#[derive(Clone, Copy)]
struct Position {
    start: u32,
    /// The key's length in the upper 24 bits, and its [`fingerprint`] in the lower 8.
    summary: u32,
}

impl Leaf {
    pub(super) fn len(&self) -> usize {
        self.positions.len()
    }

    #[inline]
    pub(super) fn key(&self, place: usize) -> &[u8] {
        self.key_at(self.positions[place])
    }

    #[inline]
    pub(super) fn value(&self, place: usize) -> &[u8] {
        &self.bytes[self.positions[place].key().end..self.start(place + 1)]
    }

    /// Returns the index of the record with exactly this key.
    ///
    /// In a large map, most leaves aren't in the CPU's cache, and a binary search would wait for memory at
    /// each key that it compares. This method reads only the keys whose length and fingerprint match.
    pub(super) fn place_of(&self, key: &[u8]) -> Option<usize> {
        let summary = summary(key)?;
        let is_match = |position: &Position| position.summary == summary && self.key_at(*position) == key;
        self.positions.iter().position(is_match)
    }

    /// Returns the number of records with smaller keys, which is the index that `key` has or would have.
    pub(super) fn count_before(&self, key: &[u8]) -> usize {
        self.positions.partition_point(|position| self.key_at(*position) < key)
    }

    /// Returns whether the leaf has space for another record of size `bytes`.
    pub(super) fn has_capacity(&self, bytes: usize) -> bool {
        self.bytes.len() + bytes <= MAX_BYTES && self.len() < MAX_RECORDS
    }

    pub(super) fn is_overfull(&self) -> bool {
        self.len() > MAX_RECORDS || (self.bytes.len() > MAX_BYTES && self.len() > 1)
    }

    /// Returns whether this leaf and the next one are small enough to merge. The result must be at most half
    /// full, so that it isn't split again by the next few writes.
    pub(super) fn may_absorb(&self, later: &Leaf) -> bool {
        self.len() + later.len() <= MAX_RECORDS / 2 && self.bytes.len() + later.bytes.len() <= MAX_BYTES / 2
    }

    /// Appends all records of `later`, which must be the next leaf.
    pub(super) fn absorb(&mut self, later: &Leaf) {
        for place in 0..later.len() {
            self.push(later.key(place), [later.value(place), &[]]);
        }
        self.bytes.shrink_to_fit();
        self.positions.shrink_to_fit();
    }

    /// Appends a record. This may leave spare capacity in the buffer, which cloning the leaf gets rid of.
    pub(super) fn push(&mut self, key: &[u8], value: [&[u8]; 2]) {
        self.positions.push(Position::new(self.bytes.len(), key));
        for part in [key, value[0], value[1]] {
            self.bytes.extend_from_slice(part);
        }
    }

    /// Removes all records but keeps the allocated capacity.
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.positions.clear();
    }

    pub(super) fn insert(&mut self, place: usize, key: &[u8], value: [&[u8]; 2]) {
        let start = self.start(place);
        self.splice(start..start, &[key, value[0], value[1]], place);
        self.positions.insert(place, Position::new(start, key));
    }

    pub(super) fn replace(&mut self, place: usize, value: [&[u8]; 2]) {
        self.splice(self.positions[place].key().end..self.start(place + 1), &value, place + 1);
    }

    pub(super) fn remove(&mut self, place: usize) {
        self.splice(self.start(place)..self.start(place + 1), &[], place + 1);
        self.positions.remove(place);
    }

    /// Moves the second half of the records into a new leaf and returns it.
    pub(super) fn split(&mut self) -> Leaf {
        let middle = self.len() / 2;
        let start = self.start(middle);
        let mut later =
            Leaf { bytes: self.bytes.split_off(start), positions: self.positions.split_off(middle) };
        later.shift(0, start, 0);
        self.bytes.shrink_to_fit();
        self.positions.shrink_to_fit();
        later
    }

    #[inline]
    fn key_at(&self, position: Position) -> &[u8] {
        &self.bytes[position.key()]
    }

    #[inline]
    fn start(&self, place: usize) -> usize {
        self.positions.get(place).map_or(self.bytes.len(), |position| position.start as usize)
    }

    /// Replaces the `old` range of the buffer with the concatenation of `parts`. `following` is the index of
    /// the first record after that range. The positions of that record and all later ones are adjusted.
    fn splice(&mut self, old: Range<usize>, parts: &[&[u8]], following: usize) {
        let end = old.start + parts.iter().map(|part| part.len()).sum::<usize>();
        if end != old.end {
            let rest = old.end..self.bytes.len();
            let length = end + rest.len();
            if end > old.end {
                self.bytes.reserve_exact(end - old.end);
                self.bytes.resize(length, 0);
            }
            self.bytes.copy_within(rest, end);
            self.bytes.truncate(length);
            // Tolerate some spare capacity, so that small changes in a value's length don't usually require a
            // reallocation.
            if self.bytes.capacity() > length + length / 8 {
                self.bytes.shrink_to_fit();
            }
            self.shift(following, old.end, end);
        }
        let mut at = old.start;
        for part in parts {
            self.bytes[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
    }

    /// Adds `to - from` to the offsets of the record at index `place` and of all later records. Call this
    /// after moving their bytes from offset `from` to offset `to`.
    fn shift(&mut self, place: usize, from: usize, to: usize) {
        let distance = offset(to).wrapping_sub(offset(from));
        for position in &mut self.positions[place..] {
            position.start = position.start.wrapping_add(distance);
        }
    }
}

impl Position {
    fn new(start: usize, key: &[u8]) -> Self {
        let summary = summary(key).expect("commands and snapshots with longer keys should be rejected");
        Position { start: offset(start), summary }
    }

    /// Returns the range of the buffer that holds the key.
    #[inline]
    fn key(self) -> Range<usize> {
        self.start as usize..self.start as usize + (self.summary >> 8) as usize
    }
}

/// Returns the value of [`Position::summary`] for a key, or `None` if the key is too long to be stored.
#[inline]
fn summary(key: &[u8]) -> Option<u32> {
    (key.len() <= MAX_KEY_BYTES).then(|| (key.len() as u32) << 8 | u32::from(fingerprint(key)))
}

/// Hashes a key to one byte. Collisions only cost time, and at worst a search reads the whole leaf.
#[inline]
fn fingerprint(key: &[u8]) -> u8 {
    // Multiplying by an odd constant makes the highest byte depend on every bit of the input.
    let mix = |hash: u64, word: u64| (hash.rotate_left(29) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let (words, rest) = key.as_chunks();
    let hash = words.iter().map(|word| u64::from_le_bytes(*word)).fold(0, mix);
    let last = rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    mix(hash, last).to_be_bytes()[0]
}

fn offset(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("the key size limit should keep a leaf well under 4 GiB")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn keys_with_the_same_length_and_fingerprint_are_told_apart() {
        let keys = (0..u32::MAX).map(u32::to_be_bytes).filter(|key| fingerprint(key) == 7);
        let keys = Vec::from_iter(keys.take(10));
        let mut leaf = Leaf::default();
        keys.iter().step_by(2).for_each(|key| leaf.push(key, [b"v", b""]));
        for (number, key) in keys.iter().enumerate() {
            assert_eq!(leaf.place_of(key), (number % 2 == 0).then_some(number / 2), "key {number}");
        }
    }

    #[test]
    fn keys_that_differ_in_only_one_part_rarely_share_a_fingerprint() {
        for before in 0..20 {
            for after in 0..20 {
                let key = |number| format!("{}{number:02}{}", "a".repeat(before), "z".repeat(after));
                let distinct = BTreeSet::from_iter((0..64).map(|number| fingerprint(key(number).as_bytes())));
                assert!(distinct.len() >= 24, "{} fingerprints for keys like {}", distinct.len(), key(0));
            }
        }
    }
}
