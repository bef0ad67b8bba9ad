//! The operations and events of a journal.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation takes
//! the next unused number.

use std::time::Duration;

use atomix_resource::{Bytes, Sequence, operations};
use serde::{Deserialize, Serialize};

use super::position::{Position, Start};
use super::retention::Retention;

/// What each item counts toward the journal's size, in addition to its value.
pub const ITEM_BYTES: u64 = 32;
/// The maximum number of items in a page.
pub const PAGE_ITEMS: usize = 4_096;
/// The maximum total size of the values in a page, unless it has only one item.
pub const PAGE_BYTES: usize = 256 << 10;
/// The maximum number of named readers of a journal.
pub const READERS: usize = 1_024;
/// The maximum length of a reader's name, in bytes.
pub const NAME_BYTES: usize = 256;
/// The number of events after which a journal ends all subscriptions.
pub const WAKEUPS: u8 = 64;

operations! {
    /// The set of commands and queries that a journal supports.
    pub struct JournalOperations;
    commands {
        /// Adds an item and returns its position.
        1: Append(value: Bytes) -> Result<Position, Rejection> [in_transactions],
        /// Drops the items up to and including a position, and returns how many there were.
        2: Trim(through: Position) -> Result<u64, Rejection> [frees, in_transactions],
        /// Replaces the retention. From then on, clients can open the journal with any retention.
        3: SetRetention(retention: Retention) -> Result<(), Rejection> [without_data],
        /// Creates a named reader, unless it exists.
        4: AddReader(name: String, start: Start) -> Result<(), Rejection>,
        /// Moves a named reader forward, if it is at `from`.
        5: Advance(name: String, from: Position, to: Position) -> Result<(), Rejection>
            [without_data, in_transactions],
        /// Moves a named reader to any position, and returns that position.
        6: Rewind(name: String, start: Start) -> Result<Position, Rejection> [without_data, in_transactions],
        /// Removes a named reader, and returns whether it existed.
        7: RemoveReader(name: String) -> bool [frees],
        /// Asks for a [`Wakeup`] whenever a reader may have something new to read.
        8: Subscribe() -> () [for_readers],
        /// Cancels a [`Subscribe`]. Both commands must be sent through the same resource instance.
        9: Unsubscribe(subscription: Sequence) -> () [for_readers, frees],
        /// Makes a journal that has never had an item, and has no readers, continue an exported one.
        10: Adopt(history: History) -> Result<(), Rejection>,
        /// Adds exported items, if the journal's newest position is `after`.
        11: Import(after: Position, items: Vec<ExportedItem>) -> Result<(), Rejection>,
    }
    queries {
        /// Returns up to `limit` items.
        12: Read(source: Source, limit: u32) -> Result<EncodedPage, Rejection>,
        /// Returns the journal's status.
        13: Inspect() -> Status,
        /// Returns the status of a named reader.
        14: InspectReader(name: String) -> Result<ReaderStatus, Rejection>,
        /// Returns the retention, and whether it came from [`SetRetention`].
        15: GetRetention() -> (Retention, bool),
    }
    close { 16 }
}

/// Returns whether a reader can have this name.
#[must_use]
pub fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control)
}

/// Where a [`Read`] starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// At a place that the caller chooses.
    Start(Start),
    /// After the position of this named reader.
    Reader(String),
}

/// A page whose values share one buffer, which saves two allocations for each item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncodedPage {
    /// The position before the first item.
    pub after: Position,
    /// The items, without their values.
    pub heads: Vec<Head>,
    /// The values of all items.
    pub values: Bytes,
    /// The number of items that follow this page.
    pub remaining: u64,
}

/// Describes an item of an [`EncodedPage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The item's position.
    pub position: Position,
    /// The time since the item was appended.
    pub age_ms: u64,
    /// Where the item's value ends in the page's buffer.
    pub end: u32,
}

/// What a journal contains, and how far its named readers are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// The journal's retention.
    pub retention: Retention,
    /// The number of items.
    pub items: u64,
    /// The size of the items, as it counts toward the retention.
    pub bytes: u64,
    /// The oldest position that you can read after, which is the one before the first item.
    pub oldest: Position,
    /// The position of the last item. If the journal is empty, this equals `oldest`.
    pub newest: Position,
    /// The named readers, sorted by name.
    pub readers: Vec<ReaderStatus>,
}

/// How far a named reader is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReaderStatus {
    /// The reader's name.
    pub name: String,
    /// The position after which the reader continues.
    pub position: Position,
    /// The number of items after that position, not counting dropped ones.
    pub lag: u64,
    /// The age of the first of those items, or zero if there is none.
    pub lag_time: Duration,
    /// Whether the reader's next item was dropped. Its reads then fail until you rewind it.
    pub has_missed: bool,
}

/// The state of an exported journal, apart from its retention and its items.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The position before the first item.
    pub oldest: Position,
    /// The age of the last item that was dropped, if there is one.
    pub dropped_age_ms: Option<u64>,
    /// The names and positions of the readers.
    pub readers: Vec<(String, Position)>,
}

/// An item of an exported journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportedItem {
    /// The item's position, which it keeps.
    pub position: Position,
    /// The time since the item was appended.
    pub age_ms: u64,
    /// The encoded value.
    pub value: Bytes,
}

/// Why a journal rejected an operation. See the variants of [`JournalError`](super::JournalError).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "`JournalError` has the same variants")]
pub enum Rejection {
    Dropped { oldest: Position },
    UnknownPosition { position: Position },
    Full,
    TooLarge { bytes: u64, max_bytes: u64 },
    Moved { position: Position },
    Backward,
    NoSuchReader,
    TooManyReaders,
    InvalidName,
    InvalidRetention,
    NotImportable,
}

/// Tells subscribers to read again. It carries no items, so a slow reader builds up no backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wakeup {
    /// Whether all subscriptions end with this event.
    pub is_last: bool,
}
