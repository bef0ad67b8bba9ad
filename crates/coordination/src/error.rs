//! Errors of the resources of this crate.

use atomix_resource::grant::{Denied, Refusal};
use atomix_resource::{Effect, HasEffect, ResourceError};
use thiserror::Error;

use crate::election::DATA_BYTES;

/// Error of a lock, an election, or another resource of this crate.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LockError {
    /// Too many requests wait ([`LOCK_WAITERS`](atomix_resource::limits::LOCK_WAITERS)).
    #[error("not done: too many requests wait")]
    QueueFull,
    /// The lock was deleted, or is being deleted.
    #[error("not done: the resource was deleted")]
    Deleted,
    /// The request wants more permits than the semaphore has.
    #[error("not done: the semaphore has fewer permits in all: ask for fewer")]
    TooMany,
    /// Another party left before all parties of a barrier had arrived.
    #[error("another party has left the barrier: all parties must arrive again")]
    Broken,
    /// The data of a candidate exceeds [`DATA_BYTES`].
    #[error("not done: the data of a candidate may have {DATA_BYTES} bytes")]
    DataTooLarge,
    /// The operation was not done, or its outcome is unknown.
    #[error(transparent)]
    Resource(ResourceError),
}

impl LockError {
    /// Returns whether the operation was certainly not done, and never will be. A request for the lock is
    /// then neither granted nor queued.
    #[must_use]
    pub fn is_not_done(&self) -> bool {
        self.effect() == Effect::NotDone
    }

    /// Returns whether the outcome is unknown. The operation may have been done, or may still be done.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.effect() == Effect::Unknown
    }
}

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
            // Handles return the other refusals as `None`.
            Denied::Refused(_) => ResourceError::with_effect_of(&denied).into(),
            Denied::Resource(error) => error.into(),
        }
    }
}
