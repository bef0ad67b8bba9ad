//! The value type that the test applications store.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A number whose encoding can be large. So reference models stay small, and connections still fill up.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "Padded", into = "Padded")]
pub(crate) struct Item {
    pub(crate) id: i64,
    /// Size of the padding in KiB.
    pub(crate) kib: usize,
}

impl Item {
    pub(crate) fn small(id: i64) -> Self {
        Item { id, kib: 0 }
    }
}

impl fmt::Debug for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.id)
    }
}

#[derive(Serialize, Deserialize)]
struct Padded(i64, String);

impl From<Item> for Padded {
    fn from(item: Item) -> Self {
        Padded(item.id, "x".repeat(item.kib << 10))
    }
}

impl From<Padded> for Item {
    fn from(Padded(id, padding): Padded) -> Self {
        assert_eq!(padding.len() % 1024, 0, "item {id} has lost bytes");
        Item { id, kib: padding.len() >> 10 }
    }
}
