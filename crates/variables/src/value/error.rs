//! The errors of a value.

use atomix_resource::encoding::EncodingError;
use atomix_resource::fencing::FenceRefusal;
use atomix_resource::stream::StreamEnd;
use atomix_resource::{Effect, HasEffect, ResourceError};
use thiserror::Error;

/// Why an operation of a value failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ValueError {
    /// The servers refused the token of a fenced write. Nothing changed.
    #[error("refused: {0}")]
    Fenced(FenceRefusal),
    /// The value does not decode as the type of this handle. [`HasEffect::effect`] tells whether the call has
    /// written: only [`DistributedValue::get_and_set`](crate::DistributedValue::get_and_set) has.
    #[error("the value can't be read: {0}")]
    Unreadable(EncodingError),
    /// The stream of values has ended.
    #[error(transparent)]
    Ended(#[from] StreamEnd),
    /// The operation was not done, or its outcome is unknown.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

impl ValueError {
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

impl HasEffect for ValueError {
    fn effect(&self) -> Effect {
        match self {
            ValueError::Fenced(_) => Effect::NotDone,
            ValueError::Unreadable(reason) => reason.effect(),
            ValueError::Ended(end) => end.effect(),
            ValueError::Resource(error) => error.effect(),
        }
    }
}
