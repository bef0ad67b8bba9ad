//! The error type for rate limiters.

use atomix_resource::grant::{Denied, Refusal};
use atomix_resource::{Effect, HasEffect, ResourceError};
use thiserror::Error;

/// An error returned by a rate limiter. A call that exceeds the rate gets a [`Decision`](super::Decision)
/// instead.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RateLimitError {
    /// The handle's rate is invalid, for the given reason.
    #[error("not done: the rate is invalid: {0}")]
    InvalidRate(&'static str),
    /// The cost is zero, or is so high that the call could never be permitted.
    #[error("not done: the cost is {cost}, but must be at least 1 and at most the rate's burst of {burst}")]
    InvalidCost {
        /// The cost of the call.
        cost: u64,
        /// The burst of the handle's rate.
        burst: u64,
    },
    /// The limits of a call to [`try_acquire_all`](super::DistributedRateLimiter::try_acquire_all) can't be
    /// combined, for the given reason.
    #[error("not done: the limits are invalid: {0}")]
    InvalidLimits(&'static str),
    /// The call would have to wait, but too many calls are already waiting. A limiter has 10,000 places, and
    /// keeps the last 2,000 of them for keys that have fewer than 16 waiting calls.
    #[error("not done: too many calls are already waiting at this rate limiter")]
    QueueFull,
    /// A general failure that any resource can report, such as a lost session. Use `is_not_done()` and
    /// `is_unknown()` to find out whether the call may have been charged.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

impl RateLimitError {
    pub(super) fn of(denied: Denied) -> Self {
        match denied {
            Denied::Refused(Refusal::QueueFull) => RateLimitError::QueueFull,
            Denied::Refused(Refusal::Deleted) => ResourceError::Deleted.into(),
            Denied::Refused(_) => ResourceError::with_effect_of(&denied).into(),
            Denied::Resource(error) => error.into(),
        }
    }
}

atomix_resource::effect_methods!(RateLimitError);

impl HasEffect for RateLimitError {
    fn effect(&self) -> Effect {
        match self {
            RateLimitError::InvalidRate(_)
            | RateLimitError::InvalidCost { .. }
            | RateLimitError::InvalidLimits(_)
            | RateLimitError::QueueFull => Effect::NotDone,
            RateLimitError::Resource(error) => error.effect(),
        }
    }
}
