//! The operations that clients send to a rate limiter.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation gets
//! the next unused number.

use std::ops::{Range, RangeInclusive};

use atomix_resource::grant::Verdict;
use atomix_resource::{Sequence, operations};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

pub use super::bucket::{Bucket, Standing};
use super::rate::Rate;

operations! {
    /// The commands and queries that a rate limiter supports.
    pub struct RateLimiterOperations;
    commands {
        /// Takes permits. If they aren't free, the call waits in line, provided that its turn is expected
        /// within `wait_ms`. Both a permit and a rejection arrive as `Verdict::Granted`.
        1: Acquire(call: Call, wait_ms: u64) -> Verdict<Ruling>,
        /// Cancels an earlier [`Acquire`] from the same resource instance. Returns whether that call was
        /// still waiting.
        2: Leave(request: Sequence) -> bool [for_readers, frees],
        /// Refills all buckets of a key.
        3: Reset(key: Digest) -> () [frees],
        /// Like an [`Acquire`] that doesn't wait, but a rejection is an `Err`, which rolls back a transaction.
        8: Take(call: Call) -> Result<Standing, Standing> [in_transactions],
        /// Corrects a charge of `call.cost` permits to `actual`. Any amounts are valid, but the command does
        /// nothing if the rate is invalid.
        9: Settle(call: Call, actual: u64) -> (),
    }
    queries {
        /// Like [`PeekCall`], but for the key's most recently used bucket, whatever its period.
        4: Peek(key: Digest, id: Option<Digest>) -> Ruling,
        /// Returns the number of keys and of waiting calls.
        5: Inspect() -> Inspection,
        /// Returns the state of a call's bucket. The ruling is a permit only if the call has an ID and was
        /// already charged.
        7: PeekCall(call: Call) -> Ruling,
    }
    close { 6 }
}

/// The first 16 bytes of a SHA-256 hash. The servers see only the hashes of keys and call IDs, so each key
/// takes the same small amount of memory, and nobody can choose a key that shares the bucket of a given one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest(pub [u8; 16]);

impl Digest {
    pub(super) fn of(bytes: impl AsRef<[u8]>) -> Self {
        let hash = Sha256::digest(bytes);
        Digest(std::array::from_fn(|position| hash[position]))
    }

    fn number(self) -> u128 {
        u128::from_be_bytes(self.0)
    }

    fn from_number(number: u128) -> Self {
        Digest(number.to_be_bytes())
    }
}

/// Each of a key's buckets is named by the key's hash, with the period in place of its last 40 bits. The
/// buckets are therefore adjacent in an ordered map, along with the *shared* bucket that the hash itself
/// names.
impl Digest {
    const PERIOD_BITS: u128 = (1 << 40) - 1;

    fn with_period(self, period_ms: u128) -> Self {
        Digest::from_number(self.number() & !Self::PERIOD_BITS | period_ms & Self::PERIOD_BITS)
    }

    /// Returns the names of all buckets that belong to the same key as this one.
    pub(super) fn buckets(self) -> RangeInclusive<Self> {
        self.with_period(0)..=self.with_period(Self::PERIOD_BITS)
    }
}

/// A client gives its own IDs to the calls that may wait. They come in *series*, in which an ID is used only
/// after the previous call has ended. Such an ID is 32 set bits, 64 bits that name the series, and a counter.
impl Digest {
    /// Returns the first ID of the series that is named after this hash.
    pub(super) fn start_series(self) -> Self {
        Digest::from_number((self.number() | u128::MAX << 96) & u128::MAX << 32)
    }

    /// Returns the earlier IDs of this one's series, or `None` if the ID isn't part of a series.
    pub(super) fn earlier_in_series(self) -> Option<Range<Self>> {
        (self.start_series().number() >> 32 == self.number() >> 32).then(|| self.start_series()..self)
    }

    /// Returns the next ID of this one's series, unless the series is used up.
    pub(super) fn next_in_series(self) -> Option<Self> {
        (self.number() as u32 != u32::MAX).then(|| Digest::from_number(self.number() + 1))
    }
}

/// Compares digests as integers, which avoids a call to `memcmp` at each step through a tree.
impl Ord for Digest {
    #[inline]
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.number().cmp(&other.number())
    }
}

impl PartialOrd for Digest {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// A request for permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The key whose bucket pays for the call.
    pub key: Digest,
    /// The rate to check the call against.
    pub rate: Rate,
    /// The number of permits.
    pub cost: u64,
    /// Identifies the call across sessions, so that its retries aren't charged.
    pub id: Option<Digest>,
}

impl Call {
    /// Returns the name of the bucket for this call's key and period.
    pub(super) fn bucket(&self) -> Digest {
        self.key.with_period(self.rate.period_ms.into())
    }
}

/// The servers' decision on a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ruling {
    /// Whether the call has its permits.
    pub is_permitted: bool,
    /// The state of the bucket after the call.
    pub standing: Standing,
}

/// The status of a rate limiter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The number of keys that the cluster remembers, because they have used permits recently.
    pub keys: u64,
    /// The number of calls that are waiting for permits.
    pub waiting: u64,
}
