//! The items and pages that readers get.

use std::time::Duration;

use atomix_resource::encoding::decode_value;
use serde::de::DeserializeOwned;

use crate::journal::error::JournalError;
use crate::journal::op::EncodedPage;
use crate::journal::position::Position;

/// An item of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Item<T> {
    /// The item's position. To continue with the next item, read after this position.
    pub position: Position,
    /// How long before the read the item was appended, in cluster time.
    pub age: Duration,
    /// The value that was appended.
    pub value: T,
}

/// Consecutive items of a journal.
///
/// A page ends before an item that can't be decoded, so that the next read reports that item.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page<T> {
    /// The position before the first item.
    pub after: Position,
    /// The items, oldest first.
    pub items: Vec<Item<T>>,
    /// The number of items that followed this page when it was read.
    pub remaining: u64,
}

impl<T> Page<T> {
    /// Returns the position to continue after. This is the position of the last item, or `after` if the page
    /// is empty.
    #[must_use]
    pub fn end(&self) -> Position {
        self.items.last().map_or(self.after, |item| item.position)
    }
}

impl EncodedPage {
    /// Decodes the item at index `at`, or returns `None` if the page is shorter.
    pub(super) fn item<T: DeserializeOwned>(&self, at: usize) -> Option<Result<Item<T>, JournalError>> {
        let head = self.heads.get(at)?;
        let start = at.checked_sub(1).map_or(0, |previous| self.heads[previous].end);
        let value = self.values.get(start as usize..head.end as usize).unwrap_or_default();
        let position = head.position;
        Some(match decode_value(value) {
            Ok(value) => Ok(Item { position, age: Duration::from_millis(head.age_ms), value }),
            Err(error) => Err(JournalError::Unreadable { position, error }),
        })
    }

    pub(super) fn decode<T: DeserializeOwned>(&self) -> Result<Page<T>, JournalError> {
        let mut items = Vec::with_capacity(self.heads.len());
        while let Some(item) = self.item(items.len()) {
            match item {
                Ok(item) => items.push(item),
                Err(error) if items.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        let remaining = self.remaining + (self.heads.len() - items.len()) as u64;
        Ok(Page { after: self.after, items, remaining })
    }
}
