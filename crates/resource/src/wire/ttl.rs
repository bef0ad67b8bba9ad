//! The time to live of entries and values, in one vocabulary for maps, sets, multimaps and values.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How long an entry or a value will still live.
///
/// ```
/// use std::time::Duration;
///
/// use atomix_resource::Ttl;
///
/// let minute = Duration::from_secs(60);
/// assert_eq!(Ttl::Remaining(minute).remaining(), Some(minute));
/// assert_eq!(Ttl::Unlimited.remaining(), None);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Ttl {
    /// There is no such entry.
    Absent,
    /// The entry has no deadline.
    Unlimited,
    /// The time until the servers remove the entry, in whole milliseconds. Zero if its removal is due.
    Remaining(Duration),
}

impl Ttl {
    /// Returns the time until the deadline. `None` if there is no deadline, or no entry.
    #[must_use]
    pub fn remaining(self) -> Option<Duration> {
        match self {
            Ttl::Remaining(remaining) => Some(remaining),
            Ttl::Absent | Ttl::Unlimited => None,
        }
    }
}

/// The deadline that the writes of a handle set. By default, they set none and end an earlier one.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lifetime {
    /// The time to live in milliseconds.
    pub keep_ms: Option<u64>,
    /// Whether an entry that exists keeps its deadline. Then `keep_ms` is only for new entries.
    pub keeps_deadline: bool,
}

impl Lifetime {
    /// Returns the lifetime of writes that always set a deadline. It is rounded up, so that no entry goes
    /// early.
    #[must_use]
    pub fn of(ttl: Duration) -> Self {
        let keep_ms = u64::try_from(ttl.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX);
        Lifetime { keep_ms: Some(keep_ms), keeps_deadline: false }
    }

    /// Returns this lifetime with another time to live.
    #[must_use]
    pub fn with_ttl(self, ttl: Duration) -> Self {
        Lifetime { keeps_deadline: self.keeps_deadline, ..Lifetime::of(ttl) }
    }

    /// Returns this lifetime for writes that keep deadlines.
    #[must_use]
    pub fn keeping_ttl(self) -> Self {
        Lifetime { keeps_deadline: true, ..self }
    }
}
