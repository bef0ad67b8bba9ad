//! Neighbouring records of a tree, packed into one buffer.

use std::ops::Range;

/// Maximum bytes of a leaf with several records. The first write after a snapshot copies that much.
const MAX_BYTES: usize = 4 << 10;
/// Maximum number of records of a leaf. A write moves the positions of all later ones.
const MAX_RECORDS: usize = 64;

/// Records in the order of their keys. The buffer has little spare room, so a leaf need not be full.
#[derive(Clone, Default)]
pub(super) struct Leaf {
    /// Key and value of each record, without gaps.
    bytes: Vec<u8>,
    positions: Vec<Position>,
}

/// The place of a record in the buffer. Its value ends where the next record begins.
#[derive(Clone, Copy)]
struct Position {
    key: u32,
    value: u32,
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
        &self.bytes[self.positions[place].value as usize..self.start(place + 1)]
    }

    /// Returns the place of a key, or else the place at which it belongs.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        self.positions.binary_search_by(|position| self.key_at(*position).cmp(key))
    }

    /// Returns whether a further record of this many bytes fits.
    pub(super) fn has_capacity(&self, bytes: usize) -> bool {
        self.bytes.len() + bytes <= MAX_BYTES && self.len() < MAX_RECORDS
    }

    pub(super) fn is_overfull(&self) -> bool {
        self.len() > MAX_RECORDS || (self.bytes.len() > MAX_BYTES && self.len() > 1)
    }

    /// Returns whether both leaves together fill at most half of one, so that writes don't split it again soon.
    pub(super) fn may_absorb(&self, later: &Leaf) -> bool {
        self.len() + later.len() <= MAX_RECORDS / 2 && self.bytes.len() + later.bytes.len() <= MAX_BYTES / 2
    }

    /// Adds the records of the next leaf.
    pub(super) fn absorb(&mut self, later: &Leaf) {
        for place in 0..later.len() {
            self.push(later.key(place), [later.value(place), &[]]);
        }
        self.bytes.shrink_to_fit();
        self.positions.shrink_to_fit();
    }

    /// Adds a record at the end. The buffer may keep spare room, which a clone does not have.
    pub(super) fn push(&mut self, key: &[u8], value: [&[u8]; 2]) {
        self.positions.push(Position::new(self.bytes.len(), key));
        for part in [key, value[0], value[1]] {
            self.bytes.extend_from_slice(part);
        }
    }

    /// Removes all records, and keeps the buffer.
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
        self.splice(self.positions[place].value as usize..self.start(place + 1), &value, place + 1);
    }

    pub(super) fn remove(&mut self, place: usize) {
        self.splice(self.start(place)..self.start(place + 1), &[], place + 1);
        self.positions.remove(place);
    }

    /// Moves the later half of the records into a new leaf.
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
        &self.bytes[position.key as usize..position.value as usize]
    }

    #[inline]
    fn start(&self, place: usize) -> usize {
        self.positions.get(place).map_or(self.bytes.len(), |position| position.key as usize)
    }

    /// Replaces bytes of the buffer. `following` is the place of the first record behind them.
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
            // A little spare room stays, so that values of varying length rarely need an allocation.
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

    /// Corrects the positions from a place on, after the byte at `from` has moved to `to`.
    fn shift(&mut self, place: usize, from: usize, to: usize) {
        let distance = offset(to).wrapping_sub(offset(from));
        for position in &mut self.positions[place..] {
            position.key = position.key.wrapping_add(distance);
            position.value = position.value.wrapping_add(distance);
        }
    }
}

impl Position {
    fn new(start: usize, key: &[u8]) -> Self {
        Position { key: offset(start), value: offset(start + key.len()) }
    }
}

fn offset(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("the limit of keys keeps a leaf far below 4 GiB")
}
