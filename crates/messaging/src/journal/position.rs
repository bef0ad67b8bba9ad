//! Positions in a journal, and the places where a reader can start.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use atomix_resource::{Index, ParseError};
use serde::{Deserialize, Serialize};

/// The number of positions that belong to one log entry, which is enough for the largest transaction.
const PER_ENTRY: u64 = 1 << 12;
const _: () = assert!(atomix_resource::transaction::MOST_PARTS as u64 <= PER_ENTRY);

/// A place in a journal. An item's position stands for that item and everything before it, so you continue
/// by reading *after* it.
///
/// Later items have higher positions, but positions aren't consecutive, so you can't compute one. You can
/// store a position with serde, as text or as a `u64`. It can exceed 2^53 after a restore.
///
/// ```
/// use atomix_messaging::journal::Position;
///
/// let position: Position = "8192".parse()?;
/// assert_eq!((position.to_string(), u64::from(position)), ("8192".into(), 8192));
/// # Ok::<(), atomix_resource::ParseError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position(pub(super) u64);

impl Position {
    /// Returns the lowest position that belongs to a log entry.
    pub(super) fn first_of(entry: Index) -> Self {
        Position(entry.0.saturating_mul(PER_ENTRY))
    }

    /// Returns the number of the log entry that this position belongs to.
    #[doc(hidden)]
    #[must_use]
    pub fn entry(self) -> Index {
        Index(self.0 / PER_ENTRY)
    }
}

impl From<u64> for Position {
    fn from(number: u64) -> Self {
        Position(number)
    }
}

impl From<Position> for u64 {
    fn from(position: Position) -> Self {
        position.0
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl FromStr for Position {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        text.parse().map(Position).map_err(|error| ParseError::new(text, "position", error))
    }
}

/// Where a reader starts. The servers turn this into a [`Position`] when they get the request.
// This type is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    /// With the oldest item that the journal still has.
    Beginning,
    /// With the next item that is appended.
    Now,
    /// With the item that follows this position.
    After(Position),
    /// With the first item that is younger than this. The call fails if such an item was already dropped.
    ///
    /// Ages are measured in cluster time, which pauses while the cluster has no leader. The reader can
    /// therefore also get items that are somewhat older.
    Ago(Duration),
    /// With this many of the newest items, or with all items if the journal has fewer.
    Last(u64),
}

impl From<Position> for Start {
    fn from(position: Position) -> Self {
        Start::After(position)
    }
}
