//! Errors of queues.

use std::fmt;

use atomix_resource::encoding::EncodingError;
use atomix_resource::grant::{Denied, Refusal};
use atomix_resource::shortage::FullQueue;
use atomix_resource::stream::StreamEnd;
use atomix_resource::text::brief;
use atomix_resource::{Effect, HasEffect, ResourceError};

use super::op::{Full, Rejected};

/// Why an operation of a queue failed.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueueError {
    /// The queue has as many items as it may have. Nothing was added.
    Full,
    /// Too many clients wait for items already.
    TooManyWait,
    /// An item does not decode as the type of this handle. It was removed by
    /// [`DistributedQueue::pop`](super::DistributedQueue::pop), and has returned to its place after
    /// [`DistributedQueue::take`](super::DistributedQueue::take). [`HasEffect::effect`] tells these apart.
    Unreadable {
        /// The value, as JSON.
        value: String,
        /// The reason, such as "missing field `age`".
        reason: EncodingError,
    },
    /// The stream of changes has ended.
    Ended(StreamEnd),
    /// The operation was not done, or its outcome is unknown.
    Resource(ResourceError),
}

impl fmt::Display for QueueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full => write!(f, "not done: the queue is full"),
            Self::TooManyWait => write!(f, "not done: too many clients wait for items"),
            Self::Unreadable { value, reason } => {
                write!(f, "an item can't be read: {reason}; it holds {}", brief(value))
            }
            Self::Ended(error) => fmt::Display::fmt(error, f),
            Self::Resource(error) => fmt::Display::fmt(error, f),
        }
    }
}

/// A full quota, disk or queue is the source, so that a worker finds it through any wrapper.
impl std::error::Error for QueueError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Full => Some(&FullQueue),
            Self::Resource(error) => error.source(),
            _ => None,
        }
    }
}

impl From<StreamEnd> for QueueError {
    fn from(error: StreamEnd) -> Self {
        QueueError::Ended(error)
    }
}

impl From<ResourceError> for QueueError {
    fn from(error: ResourceError) -> Self {
        QueueError::Resource(error)
    }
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
