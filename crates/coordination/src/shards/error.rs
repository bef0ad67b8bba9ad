//! The error type for operations on shards.

use atomix_resource::{Effect, HasEffect, ResourceError};
use thiserror::Error;

use super::op::ShardsRefusal;

/// An error returned by a shard member or by an operation on shards.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ShardsError {
    /// The request was rejected because a name, the member's data, the layout or the number of members
    /// exceeds a limit.
    #[error("not done: {0}")]
    Refused(ShardsRefusal),
    /// Another client removed this member. The member's handlers have stopped.
    #[error("another client removed this member")]
    Removed,
    /// A general failure that any resource can report, such as a lost session. Use `is_not_done()` and
    /// `is_unknown()` to find out whether the operation may have taken effect.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

atomix_resource::effect_methods!(ShardsError);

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
