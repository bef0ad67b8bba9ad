//! The interface between a resource's handle and its session.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use atomix_protocol::client::Consistency;
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::{ClusterId, Index, InstanceId, LocalTime, Sequence, SessionId};
use bytes::Bytes;
use thiserror::Error;
use tokio::sync::watch;

use crate::client::completion::Completion;
use crate::client::locals::Locals;
use crate::client::recovery::RecoveringSession;

/// An open session, as resource handles use it. The client implements it over a cluster, and testkit without
/// one.
///
/// All methods may be called from any task or thread, also outside a runtime. All but `sleep_until` return at
/// once.
#[async_trait]
pub trait Session: Send + Sync + 'static {
    /// Returns the session's id. The id of a [`RecoveringSession`] changes with each recovery.
    fn id(&self) -> SessionId;

    /// Submits a command. It takes its sequence during the call, so commands take effect in the order of the
    /// calls. Dropping the completion does not cancel the command (S2).
    ///
    /// `numbered` gets the sequence before the command is sent, and so before any event that it causes. The
    /// caller can prepare for these events. `numbered` is not called if the command is refused. It must not
    /// call the session.
    fn submit(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion;

    /// Submits a command from `Drop`. It uses capacity reserved for such commands, and has no completion (S2).
    fn submit_detached(&self, command: Bytes);

    /// Submits a command that the library sends by itself, and whose reply it needs. The command waits for
    /// its turn, however much else waits. Otherwise as [`Session::submit`].
    fn submit_reserved(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        self.submit(command, numbered)
    }

    /// Submits a query with the given consistency.
    fn query(&self, query: Bytes, consistency: Consistency) -> Completion;

    /// Calls `sink` with every event for `instance`, in order and once each, until the subscription is
    /// dropped or the session ends. The session then drops the sink. An instance may have several sinks.
    ///
    /// Events of an index come before the completion of the command at that index. They are acknowledged
    /// after the sinks have returned.
    ///
    /// The session calls the sink with its own lock held. So the sink may only update local state and wake
    /// tasks. It must not block, call the session, or drop a [`Subscription`] of it. If it panics, the
    /// session drops it.
    fn events(&self, instance: InstanceId, sink: EventSink) -> Subscription;

    /// Returns the state of the session.
    fn state(&self) -> SessionState;

    /// Returns a receiver of the state and its changes.
    fn states(&self) -> watch::Receiver<SessionState>;

    /// Returns why the session ended. `None` while it is open.
    fn end(&self) -> Option<SessionEnd> {
        match self.state() {
            SessionState::Connected | SessionState::Suspended => None,
            SessionState::Expired => Some(SessionEnd::Expired),
            SessionState::Closed => Some(SessionEnd::Closed),
        }
    }

    /// Returns the right that the latest refused request has lacked, if a server has named it.
    fn missing_right(&self) -> Option<MissingRight> {
        None
    }

    /// Returns the id of the session's cluster, if it has one.
    #[doc(hidden)]
    fn cluster(&self) -> Option<ClusterId> {
        None
    }

    /// Returns the time on the session's clock.
    fn now(&self) -> LocalTime;

    /// Returns the time until which the leader can't have expired the session. It moves back only after the
    /// clock has missed time, for example while the machine was paused.
    fn valid_until(&self) -> LocalTime;

    /// Returns the time from which a lock grant may be relied on. It is in the future only after the servers
    /// may have been restored from a backup. Until then, another client may still rely on a grant that the
    /// restore has undone.
    fn settled_at(&self) -> LocalTime {
        LocalTime::ZERO
    }

    /// Waits until the session's clock reaches `deadline`.
    async fn sleep_until(&self, deadline: LocalTime);

    /// Returns the maximum size of a command or query, so that encoders can stop there. By default they don't
    /// stop.
    fn command_bytes(&self) -> usize {
        usize::MAX
    }

    /// Sets whether another process counts on the session's grants, and may outlive this client. Meanwhile the
    /// client leaves the session to its timeout instead of closing it, also when its runtime stops.
    #[doc(hidden)]
    fn set_outlived(&self, _is_outlived: bool) {}

    /// Begins to close the session, without a wait. An outlived one sends nothing from now on.
    #[doc(hidden)]
    fn begin_closing(&self) {}

    /// Returns the timeout of commands and queries. `None` without a limit.
    #[doc(hidden)]
    fn operation_timeout(&self) -> Option<Duration> {
        None
    }

    /// Returns whether this is the client of an embedded server that has a kind of resource.
    #[doc(hidden)]
    fn embeds_kind(&self, _kind: &str) -> bool {
        false
    }

    /// Returns the client if this object stands for its successive sessions. `None` if it is a single
    /// session.
    fn client(&self) -> Option<Arc<RecoveringSession>> {
        None
    }

    /// Runs `task` in the background until it ends or the subscription is dropped. The task may outlast this
    /// session.
    ///
    /// By default the task is dropped, because a session need not have a runtime.
    fn spawn(&self, task: Task) -> Subscription {
        drop(task);
        Subscription::new(|| ())
    }

    /// As [`Session::spawn`], on a thread of its own. Use it for code of the program that may block its
    /// thread.
    fn spawn_apart(&self, task: Task) -> Subscription {
        drop(task);
        Subscription::new(|| ())
    }

    /// Returns the values that the handles of this client share. By default they share nothing.
    fn locals(&self) -> Option<&Locals> {
        None
    }
}

/// Work for [`Session::spawn`].
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Callback for the events of an instance. It gets the index at which an event was published, and the body.
pub type EventSink = Box<dyn FnMut(Index, &Bytes) + Send>;

/// Keeps an event sink registered, or a task running. Dropping the subscription removes the sink, or stops
/// the task.
#[must_use = "dropping it ends the subscription"]
pub struct Subscription {
    end: Option<Box<dyn FnOnce() + Send + Sync>>,
}

impl Subscription {
    /// Creates a subscription for an implementation of [`Session`]. `end` removes the sink.
    pub fn new(end: impl FnOnce() + Send + Sync + 'static) -> Self {
        Subscription { end: Some(Box::new(end)) }
    }

    /// Leaves the sink registered, or the task running, until it ends by itself.
    pub fn detach(mut self) {
        self.end = None;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if let Some(end) = self.end.take() {
            end();
        }
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}

/// Whether a session is in contact with the leader, in doubt, or has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
// Implements S10 of protocol.md.
pub enum SessionState {
    /// The client is in contact with the leader.
    Connected,
    /// The client has no contact with the leader. The session may have ended, or may continue.
    Suspended,
    /// The session has expired, or the cluster does not know it. Final.
    Expired,
    /// The client has closed the session. Final.
    Closed,
}

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum SessionEnd {
    /// The client closed it.
    #[error("the session was closed")]
    Closed,
    /// The client had no contact with the leader for longer than the session timeout, or the cluster does not
    /// know the session.
    #[error("the session has expired")]
    Expired,
    /// A later session of the same client id has replaced it.
    #[error("a later session of the same client took over")]
    TakenOver,
    /// All servers were restored from a backup that is older than what this session has seen.
    #[error("the cluster was restored from an older copy; later changes are undone")]
    Restored,
    /// The client has lost its token, or the right to read a resource that the session had open. The cluster
    /// keeps the session's locks until its timeout has passed.
    #[error("the client has lost its token, or the right to read a resource that it had open")]
    Denied,
    /// Most of the cluster's addresses now belong to another cluster. The servers have lost their data, or a
    /// new cluster was made from a backup. A client that recovers does not go on with that cluster, because
    /// its state does not continue what the program has seen.
    #[error("another cluster runs at the servers' addresses; connect anew to use it")]
    ClusterReplaced,
    /// An operator has ended the session. The cluster keeps the session's locks until its timeout has passed.
    #[error("an operator has ended the session")]
    EndedByOperator,
    /// An operator has revoked a grant, and the program did not drop its guard within the grace period. The
    /// cluster keeps the session's locks until its timeout has passed.
    #[error(
        "the cluster has ended the session, because the client kept a grant that an operator had revoked"
    )]
    RevocationIgnored,
}

impl SessionEnd {
    /// Returns the final state of a session that ended for this reason.
    #[must_use]
    pub const fn state(self) -> SessionState {
        match self {
            SessionEnd::Closed => SessionState::Closed,
            SessionEnd::Expired
            | SessionEnd::TakenOver
            | SessionEnd::Restored
            | SessionEnd::Denied
            | SessionEnd::EndedByOperator
            | SessionEnd::RevocationIgnored
            | SessionEnd::ClusterReplaced => SessionState::Expired,
        }
    }
}

impl SessionState {
    /// Returns whether the session has ended for good.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, SessionState::Expired | SessionState::Closed)
    }
}
