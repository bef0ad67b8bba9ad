//! The rate that a call is checked against.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::error::RateLimitError;

/// The largest limit or burst. JSON parsers can represent it, and the buckets' arithmetic can't overflow.
const MAX_PERMITS: u64 = (1 << 53) - 1;
const MAX_PERIOD_MS: u64 = 366 * 24 * 3_600_000;

/// How fast a key's permits refill, and how many of them it can save up.
///
/// By default, a key can save up the permits of one period. After a pause, `Rate::per_minute(100)` therefore
/// permits 100 calls immediately, and almost 100 more during the following minute. For a limit that must hold
/// in every window, use [`Rate::with_burst`].
///
/// ```
/// use std::time::Duration;
///
/// use atomix_coordination::Rate;
///
/// const LOGINS: Rate = Rate::new(5, Duration::from_secs(15 * 60));
/// const PARTNER: Rate = Rate::per_second(10).with_burst(1); // calls are at least 100 ms apart
/// assert_eq!((LOGINS.burst(), PARTNER.burst()), (5, 1));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    pub(super) limit: u64,
    pub(super) period_ms: u64,
    pub(super) burst: u64,
}

impl Rate {
    /// Returns a rate of `limit` permits per `period`, with a burst of `limit`. The period is rounded up to
    /// whole milliseconds.
    #[must_use]
    pub const fn new(limit: u64, period: Duration) -> Self {
        Rate { limit, period_ms: milliseconds(period), burst: limit }
    }

    /// Returns a rate of `limit` permits per second, with a burst of `limit`.
    #[must_use]
    pub const fn per_second(limit: u64) -> Self {
        Rate::new(limit, Duration::from_secs(1))
    }

    /// Returns a rate of `limit` permits per minute, with a burst of `limit`.
    #[must_use]
    pub const fn per_minute(limit: u64) -> Self {
        Rate::new(limit, Duration::from_secs(60))
    }

    /// Returns a rate of `limit` permits per hour, with a burst of `limit`.
    #[must_use]
    pub const fn per_hour(limit: u64) -> Self {
        Rate::new(limit, Duration::from_secs(3_600))
    }

    /// Sets how many permits a key can save up, which is also the highest possible cost of a call.
    ///
    /// A burst of one spaces the calls evenly. It also saves up nothing while a call is on its way, which
    /// loses a millisecond or more for each call. Above about 50 calls per second, you should use a larger
    /// burst.
    #[must_use]
    pub const fn with_burst(self, burst: u64) -> Self {
        Rate { burst, ..self }
    }

    /// Returns the number of permits that refill in each period.
    #[must_use]
    pub const fn limit(self) -> u64 {
        self.limit
    }

    /// Returns the time in which [`Rate::limit`] permits refill.
    #[must_use]
    pub const fn period(self) -> Duration {
        Duration::from_millis(self.period_ms)
    }

    /// Returns how many permits a key can save up.
    #[must_use]
    pub const fn burst(self) -> u64 {
        self.burst
    }

    /// Returns this rate with the higher limit and the larger burst of two rates that have the same period.
    pub(super) fn at_least(self, other: Rate) -> Self {
        Rate { limit: self.limit.max(other.limit), burst: self.burst.max(other.burst), ..self }
    }

    /// Checks that this rate is valid, and that it can ever permit a call of the given cost.
    ///
    /// # Errors
    /// - Returns [`RateLimitError::InvalidRate`] unless the limit and the burst are from 1 to 2^53 - 1, and
    ///   the period is from 1 ms to 366 days.
    /// - Returns [`RateLimitError::InvalidCost`] if the cost is zero or above the burst.
    pub fn check(self, cost: u64) -> Result<(), RateLimitError> {
        if !(1..=MAX_PERMITS).contains(&self.limit) {
            Err(RateLimitError::InvalidRate("its limit must be from 1 to 2^53 - 1"))
        } else if !(1..=MAX_PERMITS).contains(&self.burst) {
            Err(RateLimitError::InvalidRate("its burst must be from 1 to 2^53 - 1"))
        } else if !(1..=MAX_PERIOD_MS).contains(&self.period_ms) {
            Err(RateLimitError::InvalidRate("its period must be from 1 ms to 366 days"))
        } else if !(1..=self.burst).contains(&cost) {
            Err(RateLimitError::InvalidCost { cost, burst: self.burst })
        } else {
            Ok(())
        }
    }
}

/// Rounds a duration up to whole milliseconds.
pub(super) const fn milliseconds(time: Duration) -> u64 {
    time.as_secs().saturating_mul(1_000).saturating_add(time.subsec_nanos().div_ceil(1_000_000) as u64)
}
