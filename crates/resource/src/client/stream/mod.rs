//! Streams that carry events to the user's task.
//!
//! The events of a stream wait in a queue. The streams of handles have room for
//! [`STREAM_EVENTS`](crate::limits::STREAM_EVENTS) events and [`STREAM_BYTES`](crate::limits::STREAM_BYTES)
//! bytes. If the queue overflows, the stream ends with an error.
//!
//! Each stream has a method `next`, which repeats the error that ended the stream. Each is also a [`Stream`],
//! whose last item is that error. A [`Resubscribing`] stream goes on after an overflow or a recovery, and
//! reports the gap.

mod events;
mod queue;
mod resubscribing;

use atomix_protocol::{Effect, HasEffect};
#[doc(no_inline)]
pub use futures_core::Stream;
use thiserror::Error;

pub use self::events::Events;
pub use self::queue::{EventStream, Feed, stream};
pub use self::resubscribing::{Interruption, Resubscribing, StreamItem};
use crate::error::ResourceError;

/// Why a stream has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StreamEnd {
    /// The queue was full, so events are missing from here on. All events that were queued have been
    /// returned.
    #[error("the stream has lagged behind: events are missing")]
    Lagged,
    /// No more events will come: the session has ended, the resource was deleted, or the client may not read
    /// it any more.
    #[error("the stream has ended")]
    Ended,
    /// Not an end: `join` could not wait for the stream, for example in async code. No event is lost.
    #[error("`join` could not wait for the stream; in async code, use `.await`")]
    Interrupted,
}

impl StreamEnd {
    /// Returns whether the call certainly has changed nothing. That is always so for reading a stream.
    #[must_use]
    pub fn is_not_done(&self) -> bool {
        self.effect() == Effect::NotDone
    }

    /// Returns whether it is unknown if the call has changed something. That is never so for reading a
    /// stream.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.effect() == Effect::Unknown
    }
}

impl From<ResourceError> for StreamEnd {
    fn from(error: ResourceError) -> Self {
        match error {
            ResourceError::Lagged => StreamEnd::Lagged,
            ResourceError::Unknown(_) => StreamEnd::Interrupted,
            _ => StreamEnd::Ended,
        }
    }
}
