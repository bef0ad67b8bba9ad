//! Results of commands and queries: done, not done, or unknown (S5).

use atomix_protocol::access::{Denial, Limit};
use atomix_protocol::{Effect, HasEffect, Index};
use bytes::Bytes;
use thiserror::Error;

use crate::client::recovery::BlockingGuards;

/// Result of a command that took effect, or of a query that was answered. The state machine's reply may
/// itself be a refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Index at which the command took effect, or whose state was read.
    pub index: Index,
    /// The state machine's reply.
    pub body: Bytes,
}

/// Why a command or query has no [`Outcome`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SessionError {
    /// The command did not take effect and never will.
    #[error("not done: {0}")]
    NotDone(NotDone),
    /// The command may have taken effect, or may still do so.
    #[error("unknown whether it was done: {0}")]
    Unknown(String),
}

/// Why a command did not take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum NotDone {
    /// The calls that wait at this client have reached its limit in bytes. A client whose limit is zero also
    /// reports a busy server so.
    #[error(
        "too many calls wait at this client, or the server is busy; make fewer calls at once, or raise `waiting_bytes`"
    )]
    Busy,
    /// The servers' disks are full. Until there is space again, servers accept only commands that free
    /// something.
    #[error("the servers' disks are full")]
    Full,
    /// The command is larger than the limit.
    #[error("too large")]
    TooLarge,
    /// No rule allows this to the client.
    #[error("{}", Denial::Forbidden)]
    Forbidden,
    /// The server could not decode the command.
    #[error(
        "the server could not decode the command: it is malformed, nested too deep, or has too many empty items"
    )]
    Malformed,
    /// The call needs a kind of resource, or an operation, that not all servers are known to support.
    #[error("not all servers know that kind of resource or that operation: see `atomix upgrade status`")]
    UnknownKind,
    /// The session ended before the command was sent. A retry does not help: the client opens no other
    /// session, or does so only after the program has dropped the guards of this one.
    ///
    /// While guards hold up the recovery of a client in this process, the text names them.
    #[error("the session has ended{}", BlockingGuards)]
    SessionEnded,
    /// The timeout passed for a query, or for a command that was still waiting for its turn.
    #[error("timed out")]
    TimedOut,
    /// The session ended before the command was sent, and the client is opening the next one. A retry may
    /// succeed.
    #[error("the session has ended, and the client is opening the next one")]
    Recovering,
    /// The client has too many bytes in flight: [`Limit::BytesInFlight`]. A retry may succeed.
    #[error("{}", Denial::Limit(Limit::BytesInFlight))]
    TooManyBytes,
    /// The client writes too fast: [`Limit::LogRate`]. A retry may succeed.
    #[error("{}", Denial::Limit(Limit::LogRate))]
    TooFast,
    /// The client may create no more resources: [`Limit::Resources`].
    #[error("{}", Denial::Limit(Limit::Resources))]
    TooManyResources,
    /// The session may open no more resources: [`Limit::Handles`].
    #[error("{}", Denial::Limit(Limit::Handles))]
    TooManyHandles,
    /// The server closes the connection each time that it gets this query, or sends the answer.
    #[error("the server closes the connection at this query; the query or its answer may be too large")]
    AnswerLost,
    /// The cluster's state has reached its quota: [`Limit::StateBytes`] or [`Limit::StateMemory`].
    /// Commands that remove data or release something still pass.
    #[error(
        "the cluster's state has reached its quota `max-state-bytes` or `max-state-memory`: remove data, or have an operator raise the quota"
    )]
    OverQuota,
}

impl HasEffect for SessionError {
    fn effect(&self) -> Effect {
        match self {
            SessionError::NotDone(_) => Effect::NotDone,
            SessionError::Unknown(_) => Effect::Unknown,
        }
    }
}

impl HasEffect for NotDone {
    fn effect(&self) -> Effect {
        Effect::NotDone
    }
}
