//! Streams that deliver a resource's events to your application's tasks.
//!
//! Each stream buffers its events in a bounded queue. The streams that handles return can hold up to
//! [`STREAM_EVENTS`](crate::limits::STREAM_EVENTS) events and [`STREAM_BYTES`](crate::limits::STREAM_BYTES)
//! bytes. If you read too slowly and the queue overflows, the stream ends with an error.
//!
//! You can read a stream with its own `next` method, or through the [`Stream`] trait. After the stream has
//! ended, `next` returns the same error on every call. The [`Stream`] implementation yields that error once,
//! as its last item.
//!
//! A [`Resubscribing`] stream continues after an overflow or after session recovery, and reports a gap where
//! events may be missing.

mod events;
mod queue;
mod resubscribing;

use atomix_session::NotDone;
#[doc(no_inline)]
pub use futures_core::Stream;
use thiserror::Error;

pub use self::events::Events;
pub use self::queue::{EventStream, Feed, stream};
pub use self::resubscribing::{Interruption, Resubscribing, StreamItem};
use crate::error::ResourceError;

/// The reason why an event stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StreamEnd {
    /// The stream's queue overflowed, so events are missing from this point on. The stream returns all the
    /// events that were already queued before it returns this error.
    #[error("some events were dropped because the stream wasn't read fast enough")]
    Lagged,
    /// There will be no more events, because the session ended, the resource was deleted, or the client lost
    /// permission to read it.
    #[error("the stream has ended")]
    Ended,
    /// `join` could not wait for the stream, for example because it was called from async code. The stream
    /// has not ended, and no event was lost.
    #[error("`join` could not wait for the stream; in async code, use `.await`")]
    Interrupted,
    /// The stream stopped waiting for the client's next session, because the application kept a lost guard
    /// for the whole operation timeout.
    #[error("the stream has ended because the application kept a lost guard: {}", NotDone::SessionEnded)]
    RecoveryBlocked,
}

crate::effect_methods!(StreamEnd);

impl From<ResourceError> for StreamEnd {
    fn from(error: ResourceError) -> Self {
        match error {
            ResourceError::Lagged => StreamEnd::Lagged,
            ResourceError::Unknown(_) => StreamEnd::Interrupted,
            ResourceError::RecoveryBlocked(_) => StreamEnd::RecoveryBlocked,
            _ => StreamEnd::Ended,
        }
    }
}
