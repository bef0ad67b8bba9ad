//! The results of commands and queries. Every command is either *done*, *not done* or *unknown* (S5).

use atomix_protocol::access::{Denial, Limit};
use atomix_protocol::{Effect, HasEffect, Index};
use bytes::Bytes;
use thiserror::Error;

use crate::client::recovery::BlockingGuards;
use crate::client::session::SessionEnd;

/// The result of a command that was applied, or of a query that was answered.
///
/// The state machine's response may itself say that it rejected the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The entry number at which the command was applied, or whose state the query read.
    pub index: Index,
    /// The state machine's response.
    pub body: Bytes,
}

/// The reason why a command or query didn't produce an [`Outcome`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SessionError {
    /// The command didn't take effect, and it can't take effect later.
    #[error("not done: {0}")]
    NotDone(NotDone),
    /// The command may have taken effect, or may still do so. Contains a description of what went wrong.
    #[error("unknown whether it was done: {0}")]
    Unknown(String),
}

/// The reason why a call definitely didn't take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum NotDone {
    /// Too many calls are queued in this client, which has reached its `waiting_bytes` limit.
    ///
    /// If that limit is zero, the client also returns this error when the server is busy.
    #[error(
        "too many calls are waiting in this client, or the server is busy; make fewer concurrent calls, or \
         raise `waiting_bytes`"
    )]
    Busy,
    /// The servers' disks are full. Until space is available again, the servers only accept commands that
    /// remove data or release something.
    #[error("the servers' disks are full")]
    Full,
    /// The command is larger than the maximum command size.
    #[error("too large")]
    TooLarge,
    /// No ACL rule allows the client to make this call.
    #[error("{}", Denial::Forbidden)]
    Forbidden,
    /// The server couldn't decode the command.
    #[error(
        "the server could not decode the command: it is malformed, is nested too deeply, or has too many \
         empty items"
    )]
    Malformed,
    /// The call uses a resource type or an operation that not all servers are known to support.
    #[error(
        "some servers don't support that resource type or operation; see `atomix upgrade status`, and \
         end a hold with `atomix upgrade finish` once you no longer need to roll back"
    )]
    UnknownKind,
    /// The session ended before the command was sent, and retrying won't help.
    ///
    /// Either the client doesn't open a new session, or it is waiting for your application to drop the guards
    /// of the old session first. If guards are blocking the recovery of a client in this process, the error
    /// message lists them.
    #[error("the session has ended{}", BlockingGuards)]
    SessionEnded,
    /// A query timed out, or a command timed out while the client held it back under backpressure.
    #[error("timed out")]
    TimedOut,
    /// The session ended before the command was sent, and the client is opening a new session. A retry may
    /// succeed.
    #[error("the session has ended, and the client is opening a new one")]
    Recovering,
    /// The client has too many bytes in flight, as limited by [`Limit::BytesInFlight`]. A retry may succeed.
    #[error("{}", Denial::Limit(Limit::BytesInFlight))]
    TooManyBytes,
    /// The client is writing faster than [`Limit::LogRate`] allows. A retry may succeed.
    #[error("{}", Denial::Limit(Limit::LogRate))]
    TooFast,
    /// The client can't create any more resources, because it reached [`Limit::Resources`].
    #[error("{}", Denial::Limit(Limit::Resources))]
    TooManyResources,
    /// The session can't open any more resources, because it reached [`Limit::Handles`].
    #[error("{}", Denial::Limit(Limit::Handles))]
    TooManyHandles,
    /// The server closes the connection every time it receives this query or sends the response. The query or
    /// its response may be too large.
    #[error(
        "the server closes the connection whenever it receives this query; the query or its response \
        may be too large"
    )]
    AnswerLost,
    /// The cluster's state reached its quota, which is either [`Limit::StateBytes`] or
    /// [`Limit::StateMemory`].
    ///
    /// Commands that remove data or release something are still accepted.
    #[error(
        "the cluster's state has reached its quota `max-state-bytes` or `max-state-memory`: remove data, or have an operator raise the quota"
    )]
    OverQuota,
    /// The call asked for a lock, permits or a task, and would have timed out during the *waiting period*.
    ///
    /// After a cluster is restored or copied, clients may still hold locks that it has no record of. It
    /// therefore waits before it grants any, for 30 seconds by default. Calls without a time limit keep
    /// waiting instead of failing.
    #[error(
        "the cluster was just restored or copied, so it grants no locks, permits, leadership or tasks for \
         another {seconds_left}s, in case earlier clients still hold them"
    )]
    WaitingPeriod {
        /// The time until the period ends, rounded up.
        seconds_left: u32,
    },
    /// The tokio runtime on which the client connected has shut down. See [`SessionEnd::RuntimeShutDown`].
    #[error("{}", SessionEnd::RuntimeShutDown)]
    RuntimeShutDown,
}

impl NotDone {
    /// Returns the reason for rejecting a call after its session ended with `end`, if no new session follows.
    #[doc(hidden)]
    #[must_use]
    pub fn after(end: Option<SessionEnd>) -> Self {
        if end == Some(SessionEnd::RuntimeShutDown) {
            NotDone::RuntimeShutDown
        } else {
            NotDone::SessionEnded
        }
    }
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
