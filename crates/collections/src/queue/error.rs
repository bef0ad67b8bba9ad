//! Errors of queues.

use std::fmt;

use atomix_resource::encoding::EncodingError;
use atomix_resource::grant::{Denied, Refusal};
use atomix_resource::stream::StreamEnd;
use atomix_resource::text::brief;
use atomix_resource::{Effect, HasEffect, ResourceError};
use thiserror::Error;

use super::op::{Full, Rejected};

/// Why an operation of a queue failed.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum QueueError {
    /// The queue has as many items as it may have. Nothing was added.
    #[error("not done: the queue is full")]
    Full,
    /// Too many clients wait for items already.
    #[error("not done: too many clients wait for items")]
    TooManyWait,
    /// An item does not decode as the type of this handle. It was removed by
    /// [`DistributedQueue::pop`](super::DistributedQueue::pop), and has returned to its place after
    /// [`DistributedQueue::take`](super::DistributedQueue::take). [`HasEffect::effect`] tells these apart.
    #[error("an item can't be read: {reason}; it holds {}", brief(value))]
    Unreadable {
        /// The value, as JSON.
        value: String,
        /// The reason, such as "missing field `age`".
        reason: EncodingError,
    },
    /// The stream of changes has ended.
    #[error(transparent)]
    Ended(#[from] StreamEnd),
    /// The operation was not done, or its outcome is unknown.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

impl QueueError {
    /// Returns whether the operation certainly was not done, and never will be.
    #[must_use]
    pub fn is_not_done(&self) -> bool {
        self.effect() == Effect::NotDone
    }

    /// Returns whether it is unknown if the operation was done, or may yet be.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.effect() == Effect::Unknown
    }
}

impl HasEffect for QueueError {
    fn effect(&self) -> Effect {
        match self {
            QueueError::Full | QueueError::TooManyWait => Effect::NotDone,
            QueueError::Unreadable { reason, .. } => reason.effect(),
            QueueError::Ended(end) => end.effect(),
            QueueError::Resource(error) => error.effect(),
        }
    }
}

/// As derived, but a long value is shortened.
impl fmt::Debug for QueueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            QueueError::Full => f.write_str("Full"),
            QueueError::TooManyWait => f.write_str("TooManyWait"),
            QueueError::Unreadable { value, reason } => {
                f.debug_struct("Unreadable").field("value", &brief(value)).field("reason", reason).finish()
            }
            QueueError::Ended(end) => f.debug_tuple("Ended").field(end).finish(),
            QueueError::Resource(error) => f.debug_tuple("Resource").field(error).finish(),
        }
    }
}

impl HasEffect for Full {
    fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

impl From<Rejected> for QueueError {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::Full => QueueError::Full,
            other => ResourceError::with_effect_of(&other).into(),
        }
    }
}

impl From<Denied> for QueueError {
    fn from(denied: Denied) -> Self {
        match denied {
            Denied::Refused(Refusal::TooMany) => QueueError::Full,
            Denied::Refused(Refusal::Deleted) => ResourceError::Deleted.into(),
            Denied::Refused(Refusal::QueueFull) => QueueError::TooManyWait,
            Denied::Refused(_) => ResourceError::with_effect_of(&denied).into(),
            Denied::Resource(error) => error.into(),
        }
    }
}
