//! The reference model that the linearizability checker uses for every resource type.

use std::collections::BTreeMap;
use std::ops::{Range, RangeBounds};

use crate::data::item::Item;

pub(crate) const ALL_KEYS: Range<i64> = i64::MIN..i64::MAX;

/// Items by their keys. A set, a queue or a variable is a table with a convention for its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Table {
    entries: BTreeMap<i64, Item>,
    /// The changes of the present call, each with the keys that it concerns.
    pub(super) changes: Vec<(Vec<i64>, Change)>,
}

/// What a watch reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Change {
    /// The old and the new item of a key.
    Entry(Option<Item>, Option<Item>),
    Cleared,
    /// The item of a variable, which has the key zero. The first one is the item at the registration.
    Variable(Option<Item>),
}

impl Table {
    pub(crate) fn get(&self, key: i64) -> Option<Item> {
        self.entries.get(&key).copied()
    }

    pub(crate) fn has(&self, key: i64) -> bool {
        self.entries.contains_key(&key)
    }

    pub(crate) fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(crate) fn entries(&self, keys: impl RangeBounds<i64>) -> Vec<(i64, Item)> {
        self.entries.range(keys).map(|(key, item)| (*key, *item)).collect()
    }

    pub(crate) fn keys(&self, keys: impl RangeBounds<i64>) -> Vec<i64> {
        self.entries.range(keys).map(|(key, _)| *key).collect()
    }

    /// Sets or removes a key. Returns its previous item.
    pub(crate) fn set(&mut self, key: i64, new: Option<Item>) -> Option<Item> {
        let old = match new {
            Some(item) => self.entries.insert(key, item),
            None => self.entries.remove(&key),
        };
        if old != new {
            self.changes.push((vec![key], Change::Entry(old, new)));
        }
        old
    }

    /// Sets or removes a key if it has the item `old`. Returns whether it had.
    pub(crate) fn exchange(&mut self, key: i64, old: Option<Item>, new: Option<Item>) -> bool {
        let is_equal = self.get(key) == old;
        if is_equal {
            self.set(key, new);
        }
        is_equal
    }

    /// Adds a key of a set. Returns whether it is new.
    pub(crate) fn add(&mut self, key: i64) -> bool {
        self.set(key, Some(Item::small(key))).is_none()
    }

    /// Removes keys one by one, and returns them.
    pub(crate) fn remove_range(&mut self, keys: impl RangeBounds<i64>) -> Vec<i64> {
        let keys = self.keys(keys);
        for key in &keys {
            self.set(*key, None);
        }
        keys
    }

    /// Removes all keys with one change.
    pub(crate) fn clear(&mut self) {
        if !self.entries.is_empty() {
            self.changes.push((self.keys(..), Change::Cleared));
            self.entries.clear();
        }
    }
}
