//! The error type for locks, elections, semaphores, barriers and latches.

use atomix_resource::grant::{Denied, Refusal};
use atomix_resource::{Effect, HasEffect, ResourceError};
use thiserror::Error;

use crate::election::DATA_BYTES;

/// An error returned by a lock, read-write lock, election, semaphore, barrier or latch.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LockError {
    /// The request was rejected because too many requests are already waiting. The limit is
    /// [`LOCK_WAITERS`](atomix_resource::limits::LOCK_WAITERS).
    #[error("not done: too many requests are already waiting")]
    QueueFull,
    /// The resource was deleted, or is being deleted.
    #[error("not done: the resource was deleted")]
    Deleted,
    /// The request asked for more permits than the semaphore has in total.
    #[error("not done: the request asks for more permits than the semaphore has in total")]
    TooMany,
    /// The barrier's current round failed because another party left before all parties arrived.
    #[error("another party left the barrier, so all parties must arrive again")]
    Broken,
    /// The data attached to an election candidate is larger than [`DATA_BYTES`] when encoded.
    #[error("not done: a candidate's data can be at most {DATA_BYTES} bytes")]
    DataTooLarge,
    /// A general failure that any resource can report, such as a lost session. Use `is_not_done()` and
    /// `is_unknown()` to find out whether the operation may have taken effect.
    #[error(transparent)]
    Resource(ResourceError),
}

atomix_resource::effect_methods!(LockError);

impl HasEffect for LockError {
    fn effect(&self) -> Effect {
        match self {
            LockError::QueueFull
            | LockError::Deleted
            | LockError::TooMany
            | LockError::Broken
            | LockError::DataTooLarge => Effect::NotDone,
            LockError::Resource(error) => error.effect(),
        }
    }
}

impl From<ResourceError> for LockError {
    fn from(error: ResourceError) -> Self {
        match error {
            ResourceError::Deleted => LockError::Deleted,
            error => LockError::Resource(error),
        }
    }
}

impl From<Denied> for LockError {
    fn from(denied: Denied) -> Self {
        match denied {
            Denied::Refused(Refusal::QueueFull) => LockError::QueueFull,
            Denied::Refused(Refusal::Deleted) => LockError::Deleted,
            Denied::Refused(Refusal::TooMany) => LockError::TooMany,
            Denied::Refused(Refusal::Broken) => LockError::Broken,
            // `Held` and `TimedOut` normally don't get here, because `attempt` turns them into `None`.
            Denied::Refused(_) => ResourceError::with_effect_of(&denied).into(),
            Denied::Resource(error) => error.into(),
        }
    }
}
