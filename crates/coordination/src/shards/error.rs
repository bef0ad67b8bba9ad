//! Errors of shards.

use atomix_resource::{Effect, HasEffect, ResourceError};
use thiserror::Error;

use super::op::ShardsRefusal;

/// Error of a member, or of a change of the layout.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ShardsError {
    /// A name, the data or the layout exceeds a limit.
    #[error("not done: {0}")]
    Refused(ShardsRefusal),
    /// Another client has removed the member. Its handlers have stopped.
    #[error("another client has removed this member")]
    Removed,
    /// The operation was not done, or its outcome is unknown.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

impl ShardsError {
    /// Returns whether the operation was certainly not done, and never will be.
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

impl HasEffect for ShardsError {
    fn effect(&self) -> Effect {
        match self {
            ShardsError::Refused(_) | ShardsError::Removed => Effect::NotDone,
            ShardsError::Resource(error) => error.effect(),
        }
    }
}

impl HasEffect for ShardsRefusal {
    fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

impl From<ShardsRefusal> for ShardsError {
    fn from(refusal: ShardsRefusal) -> Self {
        match refusal {
            ShardsRefusal::Deleted => ResourceError::Deleted.into(),
            refusal => ShardsError::Refused(refusal),
        }
    }
}
