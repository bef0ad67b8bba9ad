//! The error type for operations on plain queues and task queues.

use std::fmt;

use atomix_resource::encoding::EncodingError;
use atomix_resource::grant::{Denied, Refusal};
use atomix_resource::shortage::FullQueue;
use atomix_resource::stream::StreamEnd;
use atomix_resource::{Effect, HasEffect, Reason, ResourceError};

use super::op::{Dropped, Full, Rejected, StepRefusal};

/// An error returned by an operation on a queue or a task queue.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueueError {
    /// The queue has reached its capacity, so nothing was added.
    ///
    /// [`submit_all`](crate::DistributedTaskQueue::submit_all) also returns this error for a batch that is
    /// larger than the whole capacity.
    Full,
    /// The request for an item was rejected because too many other requests are already waiting.
    TooManyWait,
    /// An item couldn't be decoded as this handle's item type.
    ///
    /// What happened to the item depends on the call. [`DistributedQueue::pop`](super::DistributedQueue::pop)
    /// removes the item anyway, whereas [`DistributedQueue::take`](super::DistributedQueue::take) returns it
    /// to its position in the queue. You can use [`HasEffect::effect`] to tell the two cases apart.
    Unreadable {
        /// The item's value, formatted as JSON. The error's message and `Debug` output leave it out, because
        /// they often end up in logs.
        value: String,
        /// Why decoding failed, such as "missing field `age`".
        reason: EncodingError,
    },
    /// The stream of changes from a watch has ended.
    Ended(StreamEnd),
    /// The operation failed for a reason that isn't specific to queues, such as an expired session. The inner
    /// error tells you whether the operation may have taken effect.
    Resource(ResourceError),
    /// The queue rejected a step or a task's progress.
    Step(StepRefusal),
    /// The task has no result.
    NoResult(NoResult),
}

/// The reason why a task has no [result](super::DistributedTaskQueue::result).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoResult {
    /// The task is waiting or in progress.
    #[error("the task hasn't finished yet")]
    Pending,
    /// The task became dead. The text is the error of its last attempt.
    #[error("the task is dead: {0}")]
    Dead(String),
    /// The task was canceled, aborted or discarded.
    #[error("the task was removed before it was completed")]
    Removed,
    /// Nobody asked the queue to keep the result, the result has expired, or the task never existed.
    #[error("the queue has no result for this task; it has expired, or `keep_result` wasn't set")]
    NotKept,
    /// The task was completed, but its result couldn't be stored.
    #[error("the task was completed, but {0}")]
    Dropped(Dropped),
}

impl fmt::Display for QueueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // Released Python clients match on this text, so never reword it.
            Self::Full => write!(f, "not done: the queue is full"),
            Self::TooManyWait => write!(f, "not done: too many clients are already waiting for items"),
            Self::Unreadable { reason, .. } => write!(f, "an item can't be read: {reason}"),
            Self::Ended(error) => fmt::Display::fmt(error, f),
            Self::Resource(error) => fmt::Display::fmt(error, f),
            Self::Step(refusal) => fmt::Display::fmt(refusal, f),
            Self::NoResult(reason) => fmt::Display::fmt(reason, f),
        }
    }
}

/// If the error was caused by a full quota, disk or queue, `source` returns that cause. This lets a worker
/// recognize the cause even when the error is wrapped in another one.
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

impl From<StepRefusal> for QueueError {
    fn from(refusal: StepRefusal) -> Self {
        QueueError::Step(refusal)
    }
}

impl From<ResourceError> for QueueError {
    fn from(error: ResourceError) -> Self {
        QueueError::Resource(error)
    }
}

impl QueueError {
    /// Adjusts an error from a multi-step call to show that earlier steps may already have taken effect.
    /// `progress` describes those steps.
    pub(super) fn after_steps(self, progress: &str) -> Self {
        let message = format!("{progress}: {self}");
        let step = match self {
            QueueError::Resource(error) => error,
            other => ResourceError::with_effect_of(&other),
        };
        ResourceError::PartlyDone(Reason::interrupted(message, &step)).into()
    }
}

atomix_resource::effect_methods!(QueueError);

impl HasEffect for QueueError {
    fn effect(&self) -> Effect {
        match self {
            QueueError::Full | QueueError::TooManyWait | QueueError::Step(_) | QueueError::NoResult(_) => {
                Effect::NotDone
            }
            QueueError::Unreadable { reason, .. } => reason.effect(),
            QueueError::Ended(end) => end.effect(),
            QueueError::Resource(error) => error.effect(),
        }
    }
}

/// Formats the error like a derived `Debug` implementation, except that it leaves out an item's value.
impl fmt::Debug for QueueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            QueueError::Full => f.write_str("Full"),
            QueueError::TooManyWait => f.write_str("TooManyWait"),
            QueueError::Unreadable { reason, .. } => {
                f.debug_struct("Unreadable").field("reason", reason).finish_non_exhaustive()
            }
            QueueError::Ended(end) => f.debug_tuple("Ended").field(end).finish(),
            QueueError::Resource(error) => f.debug_tuple("Resource").field(error).finish(),
            QueueError::Step(refusal) => f.debug_tuple("Step").field(refusal).finish(),
            QueueError::NoResult(reason) => f.debug_tuple("NoResult").field(reason).finish(),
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
