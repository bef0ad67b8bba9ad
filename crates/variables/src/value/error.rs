//! The error type for operations on a value.

use atomix_resource::encoding::EncodingError;
use atomix_resource::fencing::FenceRefusal;
use atomix_resource::stream::StreamEnd;
use atomix_resource::{Effect, HasEffect, ResourceError};
use thiserror::Error;

/// An error returned by a [`DistributedValue`](crate::DistributedValue) or by its stream of values.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ValueError {
    /// The servers rejected the fencing token of a fenced write, so nothing changed.
    #[error("refused: {0}")]
    Fenced(FenceRefusal),
    /// The stored value couldn't be decoded as the handle's type.
    ///
    /// [`DistributedValue::get_and_set`](crate::DistributedValue::get_and_set) returns this error after it
    /// stores the new value. All other methods return it without writing. Use [`HasEffect::effect`] to tell
    /// the two cases apart.
    #[error("the value can't be read: {0}")]
    Unreadable(EncodingError),
    /// The stream of values has closed.
    #[error(transparent)]
    Ended(#[from] StreamEnd),
    /// The operation failed for a reason that isn't specific to values, such as a lost session. Use
    /// [`ValueError::is_not_done`] and [`ValueError::is_unknown`] to find out whether it may have taken
    /// effect.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

atomix_resource::effect_methods!(ValueError);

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
