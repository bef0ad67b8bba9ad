//! Why a request has no answer, or a bus can't be used.

use atomix_resource::encoding::EncodingError;
use atomix_resource::{Effect, HasEffect, ResourceError};
use thiserror::Error;

/// Why a request has no answer, or a bus can't be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BusError {
    /// The program has not [opened](super::DistributedMessageBus::open) the bus, or its client has ended.
    #[error("not done: the bus is not open")]
    NotOpen,
    /// The program has opened the bus already, with this handle or a clone of it.
    #[error("not done: the bus is open already, at {0}")]
    IsOpen(String),
    /// The bus can't listen at the address. Another process may use it.
    #[error("not done: {0}")]
    CannotListen(String),
    /// No client serves this name.
    #[error("not done: no consumer has the name {0:?}")]
    NoConsumer(String),
    /// No client that serves this name could be reached in time.
    #[error("not done: no consumer with the name {0:?} could be reached")]
    Unreachable(String),
    /// All consumers' queues stayed full until the request's timeout, or this client has too many bytes of
    /// requests that have not ended. See [the limits](crate::bus#limits).
    #[error("not done: the consumer is busy, and too many bytes of requests wait for it")]
    Busy,
    /// The message is above 2 MiB. Its encoding has stopped at this length.
    #[error("not done: the message has at least {0} bytes; the limit is 2 MiB")]
    TooLarge(usize),
    /// The message can't be encoded, or the consumer takes messages of another type.
    #[error("not done: the message can't be read: {0}")]
    Unreadable(String),
    /// The consumer got the request, and dropped it without an answer.
    #[error("the consumer has not answered")]
    Unanswered,
    /// The answer does not decode as the expected type. The request was handled.
    #[error("done, but the answer can't be read: {0}")]
    UnreadableAnswer(EncodingError),
    /// The request was sent, and there was no answer in time.
    #[error("unknown whether it was done: no answer in time")]
    TimedOut,
    /// The connection to the consumer was lost after the request was sent.
    #[error("unknown whether it was done: the connection was lost")]
    Disconnected,
    /// The cluster has not registered the bus or a consumer.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

impl BusError {
    /// Returns whether the request was certainly not handled, and never will be.
    #[must_use]
    pub fn is_not_done(&self) -> bool {
        self.effect() == Effect::NotDone
    }

    /// Returns whether the request may have been handled, or may yet be.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.effect() == Effect::Unknown
    }
}

impl HasEffect for BusError {
    fn effect(&self) -> Effect {
        match self {
            BusError::NotOpen
            | BusError::IsOpen(_)
            | BusError::CannotListen(_)
            | BusError::NoConsumer(_)
            | BusError::Unreachable(_)
            | BusError::Busy
            | BusError::TooLarge(_)
            | BusError::Unreadable(_) => Effect::NotDone,
            BusError::Unanswered | BusError::TimedOut | BusError::Disconnected => Effect::Unknown,
            BusError::UnreadableAnswer(_) => Effect::Done,
            BusError::Resource(error) => error.effect(),
        }
    }
}
