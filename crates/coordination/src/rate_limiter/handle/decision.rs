//! The results of calls for permits.

use std::time::Duration;

use atomix_resource::ClusterTime;

use crate::rate_limiter::op::Standing;
use crate::rate_limiter::rate::Rate;

/// Whether a rate limiter permitted a call, and what that leaves for further calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[must_use = "the call may have been rejected, so you must check `is_permitted()`"]
pub struct Decision {
    is_permitted: bool,
    remaining: u64,
    retry_after: Duration,
    full_after: Duration,
}

impl Decision {
    /// Returns a permit that describes the bucket as it is at `time`.
    pub(super) fn permitted(standing: &Standing, rate: Rate, time: ClusterTime) -> Self {
        let (remaining, full_after) = (standing.remaining(rate, time), standing.full_after(rate, time));
        Decision { is_permitted: true, remaining, retry_after: Duration::ZERO, full_after }
    }

    pub(super) fn rejected(remaining: u64, retry_after: Duration, full_after: Duration) -> Self {
        Decision { is_permitted: false, remaining, retry_after, full_after: full_after.max(retry_after) }
    }

    /// Returns `true` if the call may go ahead.
    #[must_use]
    pub fn is_permitted(&self) -> bool {
        self.is_permitted
    }

    /// Returns how many permits the key has left. This is zero while other calls are waiting for the key.
    #[must_use]
    pub fn remaining(&self) -> u64 {
        self.remaining
    }

    /// Returns how long to wait before you repeat a rejected call, or zero if the call was permitted.
    ///
    /// The time is rounded up. After it, the call succeeds unless other calls came first or the cluster was
    /// without a leader.
    #[must_use]
    pub fn retry_after(&self) -> Duration {
        self.retry_after
    }

    /// Returns how long the bucket takes to fill up if no further calls arrive, for example for an
    /// `X-RateLimit-Reset` header. The time includes the calls that are waiting, and any overrun.
    #[must_use]
    pub fn full_after(&self) -> Duration {
        self.full_after
    }
}

/// Whether a call got the permits of [several limits](super::DistributedRateLimiter::try_acquire_all).
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[must_use = "the call may have been rejected, so you must check `is_permitted()`"]
pub struct JointDecision {
    pub(super) limits: Vec<Decision>,
}

impl JointDecision {
    /// Returns `true` if the call took the permits of all limits, and `false` if it took none.
    #[must_use]
    pub fn is_permitted(&self) -> bool {
        self.limits.iter().all(Decision::is_permitted)
    }

    /// Returns how long to wait until all limits have enough permits, or zero if the call was permitted.
    #[must_use]
    pub fn retry_after(&self) -> Duration {
        self.limits.iter().map(Decision::retry_after).max().unwrap_or_default()
    }

    /// Returns the state of each limit, in the order of the call's arguments.
    ///
    /// If the call was rejected, each decision only says whether that limit had enough permits.
    pub fn limits(&self) -> &[Decision] {
        &self.limits
    }
}
