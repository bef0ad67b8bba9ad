//! The error type for the message bus.

use atomix_resource::encoding::EncodingError;
use atomix_resource::{Effect, HasEffect, ResourceError};
use thiserror::Error;

/// An error returned when a message bus can't be used, or when a request doesn't get a response.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BusError {
    /// You haven't [opened](super::DistributedMessageBus::open) the bus yet, or the client has stopped or
    /// lost its `write` permission.
    #[error("not done: the bus is not open")]
    NotOpen,
    /// The bus was already opened through this handle or one of its clones. The string is the bus's address.
    #[error("not done: the bus is already open at {0}")]
    IsOpen(String),
    /// The bus can't listen on the given address, for example because another process is using it.
    #[error("not done: {0}")]
    CannotListen(String),
    /// No client has a consumer with this name. The request wasn't handled.
    #[error("not done: no consumer has the name {0:?}")]
    NoConsumer(String),
    /// None of the clients that have a consumer with this name could be reached in time. The request wasn't
    /// handled.
    #[error("not done: no consumer named {0:?} could be reached")]
    Unreachable(String),
    /// The request wasn't handled because too many requests were waiting.
    ///
    /// Either every consumer's queue remained full until the request timed out, or this client has too many
    /// bytes of unfinished requests. See [the limits](crate::bus#limits).
    #[error("not done: the consumer is busy, and too many requests are already waiting")]
    Busy,
    /// The message wasn't sent because it is larger than 2 MiB. The number is the encoded size in bytes at
    /// the point where encoding stopped, so the full message may be larger.
    #[error("not done: the message is at least {0} bytes long, but the limit is 2 MiB")]
    TooLarge(usize),
    /// The message couldn't be encoded, or the consumer couldn't decode it because it expects a different
    /// type. The request wasn't handled.
    #[error("not done: the message can't be read: {0}")]
    Unreadable(String),
    /// The consumer received the request but dropped it without responding. The request may have been
    /// handled.
    #[error("the consumer received the request but dropped it without responding")]
    Unanswered,
    /// The request was handled, but the response couldn't be decoded as the expected type.
    #[error("done, but the response can't be decoded: {0}")]
    UnreadableAnswer(EncodingError),
    /// The request was sent, but no response arrived before the timeout. The request may have been handled.
    #[error("unknown whether it was done: the consumer didn't respond in time")]
    TimedOut,
    /// The connection to the consumer was lost after the request was sent. The request may have been handled.
    #[error("unknown whether it was done: the connection was lost")]
    Disconnected,
    /// Registering this client's address or a consumer with the cluster failed.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

atomix_resource::effect_methods!(BusError);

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
