//! The limits on how long a journal keeps its items, and on how large it can grow.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::error::JournalError;
use super::op::ITEM_BYTES;

/// What a journal does when a new item would exceed its size limit.
// This type is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WhenFull {
    /// Drops the oldest items to make room, even if a reader hasn't read them. Writers never have to wait.
    DropOldest,
    /// Rejects the new item with [`JournalError::Full`], until older items expire or you
    /// [trim](super::DistributedJournal::trim) them.
    Reject,
}

/// How long a journal keeps its items, and how large it can grow.
///
/// There is no default, because every server holds the items in memory.
///
/// ```
/// use std::time::Duration;
/// use atomix_messaging::journal::{Retention, WhenFull};
///
/// let week = Retention::new(Duration::from_secs(7 * 24 * 3600), 64 << 20, WhenFull::Reject);
/// assert_eq!(week.max_bytes(), 67_108_864);
/// ```
// This type is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub(super) max_age_ms: u64,
    max_bytes: u64,
    when_full: WhenFull,
}

impl Retention {
    /// Creates a retention that keeps each item for `max_age`, and at most `max_bytes` in total.
    ///
    /// An item is dropped within about a second after it reaches `max_age`, whether or not it was read. Each
    /// item counts toward `max_bytes` with its encoded size plus 32 bytes.
    #[must_use]
    pub fn new(max_age: Duration, max_bytes: u64, when_full: WhenFull) -> Self {
        let max_age_ms = u64::try_from(max_age.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        Retention { max_age_ms, max_bytes, when_full }
    }

    /// Returns how long the journal keeps an item, rounded up to whole milliseconds.
    #[must_use]
    pub fn max_age(&self) -> Duration {
        Duration::from_millis(self.max_age_ms)
    }

    /// Returns the limit on the total size of the items.
    #[must_use]
    pub fn max_bytes(&self) -> u64 {
        self.max_bytes
    }

    /// Returns what happens when a new item would exceed the size limit.
    #[must_use]
    pub fn when_full(&self) -> WhenFull {
        self.when_full
    }

    /// Checks that a journal with this retention could keep an item.
    ///
    /// # Errors
    /// Returns [`JournalError::InvalidRetention`] if the age is zero or the size is below 64 bytes.
    pub fn check(&self) -> Result<(), JournalError> {
        let is_valid = self.max_age_ms > 0 && self.max_bytes >= 2 * ITEM_BYTES;
        if is_valid { Ok(()) } else { Err(JournalError::InvalidRetention) }
    }
}

impl fmt::Display for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let when_full = match self.when_full {
            WhenFull::DropOldest => "drop oldest",
            WhenFull::Reject => "reject",
        };
        write!(f, "({:?}, {} bytes, {when_full})", self.max_age(), self.max_bytes)
    }
}
