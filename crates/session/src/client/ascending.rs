//! An ordered map for keys that are mostly inserted and removed in ascending order, such as the numbers and
//! deadlines of calls.
//!
//! The map is a sorted `VecDeque`. Under this access pattern, insertions and removals take amortized constant
//! time and need no allocation per entry.

use std::collections::VecDeque;

/// The capacity that the map shrinks back to after a burst.
const KEPT_CAPACITY: usize = 2_048;

#[derive(Debug)]
pub(crate) struct Ascending<K, V = ()> {
    /// The entries, sorted by key. Removing an entry leaves an empty slot, so that its neighbors don't have
    /// to move. The first and last slots are never empty.
    slots: VecDeque<(K, Option<V>)>,
    /// The number of slots that hold a value.
    len: usize,
}

impl<K, V> Default for Ascending<K, V> {
    fn default() -> Self {
        Ascending { slots: VecDeque::new(), len: 0 }
    }
}

impl<K: Ord + Copy, V> Ascending<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn first(&self) -> Option<K> {
        self.slots.front().map(|(key, _)| *key)
    }

    pub(crate) fn get(&self, key: K) -> Option<&V> {
        self.slots[self.position(key).ok()?].1.as_ref()
    }

    pub(crate) fn get_mut(&mut self, key: K) -> Option<&mut V> {
        let position = self.position(key).ok()?;
        self.slots[position].1.as_mut()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (K, &V)> {
        self.slots.iter().filter_map(|(key, value)| Some((*key, value.as_ref()?)))
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.len += 1;
        match self.position(key) {
            Ok(position) => self.len -= usize::from(self.slots[position].1.replace(value).is_some()),
            Err(position) if position == self.slots.len() => self.slots.push_back((key, Some(value))),
            Err(position) => self.slots.insert(position, (key, Some(value))),
        }
    }

    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        let position = self.position(key).ok()?;
        let value = self.slots[position].1.take()?;
        self.len -= 1;
        self.drop_empty_slots();
        Some(value)
    }

    /// Removes the keys up to and including `through` for which `is_wanted` returns `true`, and returns them
    /// in ascending order.
    pub(crate) fn extract(&mut self, through: K, mut is_wanted: impl FnMut(K) -> bool) -> Vec<K> {
        let mut taken = Vec::new();
        for (key, value) in self.slots.iter_mut().take_while(|(key, _)| *key <= through) {
            if value.take_if(|_| is_wanted(*key)).is_some() {
                taken.push(*key);
            }
        }
        self.len -= taken.len();
        self.drop_empty_slots();
        taken
    }

    #[inline]
    fn position(&self, key: K) -> Result<usize, usize> {
        match (self.slots.front(), self.slots.back()) {
            (Some((first, _)), _) if *first == key => Ok(0),
            (_, Some((last, _))) if *last == key => Ok(self.slots.len() - 1),
            (_, Some((last, _))) if *last > key => self.slots.binary_search_by(|(other, _)| other.cmp(&key)),
            _ => Err(self.slots.len()),
        }
    }

    fn drop_empty_slots(&mut self) {
        while self.slots.len() > self.len && self.slots.pop_front_if(|(_, value)| value.is_none()).is_some() {
        }
        while self.slots.len() > self.len && self.slots.pop_back_if(|(_, value)| value.is_none()).is_some() {}
        // Compact the slots if most of them are empty. Otherwise, a single slow call at the front would keep
        // the empty slots of all later calls in memory.
        if self.slots.len() > 2 * self.len + 8 {
            self.slots.retain(|(_, value)| value.is_some());
        }
        if self.slots.capacity() > KEPT_CAPACITY && self.slots.len() < KEPT_CAPACITY / 2 {
            self.slots.shrink_to(KEPT_CAPACITY);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn it_behaves_like_an_ordered_map_and_keeps_few_empty_slots() {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut map = Ascending::default();
        let mut model = BTreeMap::new();
        for step in 0..20_000 {
            let key = step / 8 + random.next_u64() % 40;
            match random.next_u64() % 16 {
                0 => {
                    let expected = model.extract_if(..=key, |key, _| key % 3 > 0).map(|(key, _)| key);
                    assert_eq!(map.extract(key, |key| key % 3 > 0), Vec::from_iter(expected));
                }
                1..8 => assert_eq!(map.remove(key), model.remove(&key)),
                _ => {
                    map.insert(key, step);
                    model.insert(key, step);
                }
            }
            assert_eq!((map.get(key), map.len()), (model.get(&key), model.len()));
            assert_eq!(map.first(), model.keys().next().copied());
            assert!(map.slots.len() <= 2 * map.len() + 8);
        }
        assert!(map.iter().eq(model.iter().map(|(key, value)| (*key, value))));
    }
}
