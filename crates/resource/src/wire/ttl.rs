//! The time to live (TTL) types that maps, sets, multimaps and values share.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The remaining time to live (TTL) of an entry or value.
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
    /// The entry doesn't exist.
    Absent,
    /// The entry exists and never expires.
    Unlimited,
    /// The entry expires after this time, which is a whole number of milliseconds. Zero means that the entry
    /// is due to be removed but the servers haven't removed it yet.
    Remaining(Duration),
}

impl Ttl {
    /// Returns the time until the entry expires, or `None` if the entry never expires or doesn't exist.
    #[must_use]
    pub fn remaining(self) -> Option<Duration> {
        match self {
            Ttl::Remaining(remaining) => Some(remaining),
            Ttl::Absent | Ttl::Unlimited => None,
        }
    }
}

/// The TTL settings that a handle applies to its writes.
///
/// With the default settings, a write sets no TTL and removes any TTL that the entry had.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lifetime {
    /// The TTL that writes set, in milliseconds, or `None` for no TTL.
    pub keep_ms: Option<u64>,
    /// Whether an existing entry keeps its expiration time. If so, `keep_ms` applies only to new entries.
    pub keeps_deadline: bool,
}

impl Lifetime {
    /// Returns the settings for writes that always set the given TTL.
    ///
    /// The TTL is rounded up to whole milliseconds, so that no entry expires early.
    #[must_use]
    pub fn of(ttl: Duration) -> Self {
        let keep_ms = u64::try_from(ttl.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX);
        Lifetime { keep_ms: Some(keep_ms), keeps_deadline: false }
    }

    /// Returns these settings with the TTL replaced by `ttl`.
    #[must_use]
    pub fn with_ttl(self, ttl: Duration) -> Self {
        Lifetime { keeps_deadline: self.keeps_deadline, ..Lifetime::of(ttl) }
    }

    /// Returns the settings for an `update`, which keeps an entry's expiration time unless it sets a TTL.
    #[must_use]
    pub fn for_update(self) -> Self {
        if self.keep_ms.is_none() { self.keeping_ttl() } else { self }
    }

    /// Returns these settings, changed so that writes keep the expiration time of existing entries.
    #[must_use]
    pub fn keeping_ttl(self) -> Self {
        Lifetime { keeps_deadline: true, ..self }
    }
}
