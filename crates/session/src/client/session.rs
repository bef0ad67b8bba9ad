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

/// The interface through which resource handles use an open session.
///
/// The client implements this trait on top of a cluster, and the test kit implements it without one.
///
/// You can call every method from any task or thread, even outside an async runtime. All methods except
/// `sleep_until` return immediately.
#[async_trait]
pub trait Session: Send + Sync + 'static {
    /// Returns the session's ID. The ID of a [`RecoveringSession`] changes each time it opens a new session.
    fn id(&self) -> SessionId;

    /// Submits a command, and returns a future for its result.
    ///
    /// The command gets its sequence number during this call, so commands take effect in the order in which
    /// you submit them. Dropping the returned future doesn't cancel the command.
    ///
    /// `numbered` is called with the sequence number before the command is sent, which lets you prepare for
    /// any events that the command causes. It isn't called if the client rejects the command immediately.
    /// `numbered` must not call back into the session.
    fn submit(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion;

    /// Submits a command without waiting for its result, for use in `Drop` implementations.
    ///
    /// The command uses capacity that is reserved for this purpose.
    fn submit_detached(&self, command: Bytes);

    /// Submits a command that the library sends on its own initiative and whose response it needs.
    ///
    /// The command is queued no matter how many other calls are already waiting. In all other respects, this
    /// method works like [`Session::submit`].
    fn submit_reserved(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        self.submit(command, numbered)
    }

    /// Submits a query at the given consistency level, and returns a future for its result.
    fn query(&self, query: Bytes, consistency: Consistency) -> Completion;

    /// Registers `sink` to be called with every event for `instance`, in order and exactly once.
    ///
    /// The sink stays registered until you drop the returned subscription or the session ends, at which point
    /// the session drops the sink. An instance can have several sinks.
    ///
    /// The sinks receive the events of a log entry before the command in that entry completes. The client
    /// acknowledges events after the sinks have returned.
    ///
    /// The session holds its internal lock while it calls the sink, so the sink may only update local state
    /// and wake tasks. It must not block, call the session, or drop one of the session's [`Subscription`]s.
    /// If the sink panics, the session drops it.
    fn events(&self, instance: InstanceId, sink: EventSink) -> Subscription;

    /// Returns the current state of the session.
    fn state(&self) -> SessionState;

    /// Returns a receiver for watching the state of the session.
    fn states(&self) -> watch::Receiver<SessionState>;

    /// Returns the reason why the session ended, or `None` if it is still open.
    fn end(&self) -> Option<SessionEnd> {
        match self.state() {
            SessionState::Connected | SessionState::Suspended => None,
            SessionState::Expired => Some(SessionEnd::Expired),
            SessionState::Closed => Some(SessionEnd::Closed),
        }
    }

    /// Returns the permission that the most recently rejected request was missing, if a server reported it.
    fn missing_right(&self) -> Option<MissingRight> {
        None
    }

    /// Returns the ID of the session's cluster, if it is known.
    #[doc(hidden)]
    fn cluster(&self) -> Option<ClusterId> {
        None
    }

    /// Returns the current time on the session's local clock.
    fn now(&self) -> LocalTime;

    /// Returns the local time until which the session is guaranteed not to have expired.
    ///
    /// This time moves backward if the local clock missed some time, for example because the machine was
    /// paused, or if the leader lowered the session timeout. It becomes zero when the client asks to close
    /// the session.
    fn valid_until(&self) -> LocalTime;

    /// Returns the earliest local time at which it is safe to rely on an acquired lock.
    ///
    /// This time is only in the future if the servers may have been restored from a backup. Until then,
    /// another client may still be relying on a lock that it acquired before the restore, and that the
    /// restored cluster doesn't know about.
    fn settled_at(&self) -> LocalTime {
        LocalTime::ZERO
    }

    /// Waits until the session's local clock reaches `deadline`.
    async fn sleep_until(&self, deadline: LocalTime);

    /// Returns the maximum size of a command or query in bytes, so that an encoder can stop as soon as it
    /// exceeds that size.
    ///
    /// The default implementation sets no limit.
    fn command_bytes(&self) -> usize {
        usize::MAX
    }

    /// Sets whether the session is *outlived*, which means that another process relies on what the session
    /// holds and may keep running after this client stops.
    ///
    /// The client never asks the cluster to close an outlived session, even when its runtime shuts down. It
    /// lets the session expire instead.
    #[doc(hidden)]
    fn set_outlived(&self, _is_outlived: bool) {}

    /// Starts closing the session, without waiting for it to close. If the session was marked with
    /// `set_outlived`, it sends nothing more to the cluster.
    #[doc(hidden)]
    fn begin_closing(&self) {}

    /// Returns the timeout for commands and queries, or `None` if they have no timeout.
    #[doc(hidden)]
    fn operation_timeout(&self) -> Option<Duration> {
        None
    }

    /// Returns `true` if this client belongs to an embedded server that supports the given resource type.
    #[doc(hidden)]
    fn embeds_kind(&self, _kind: &str) -> bool {
        false
    }

    /// Returns `true` if the client does Atomix's own work, such as a gateway's. Such a client stays out of
    /// the application's metrics and traces.
    #[doc(hidden)]
    fn is_internal(&self) -> bool {
        false
    }

    /// Returns the [`RecoveringSession`] if this object represents a client's successive sessions, or `None`
    /// if it is a single session.
    fn client(&self) -> Option<Arc<RecoveringSession>> {
        None
    }

    /// Runs `task` in the background until it completes or you drop the returned subscription. The task may
    /// outlive this session.
    ///
    /// The default implementation drops the task without running it, because a session doesn't necessarily
    /// have an async runtime.
    fn spawn(&self, task: Task) -> Subscription {
        drop(task);
        Subscription::new(|| ())
    }

    /// Runs `task` in the background on a dedicated thread.
    ///
    /// Use this instead of [`Session::spawn`] for application code that might block its thread. The default
    /// implementation drops the task without running it.
    fn spawn_apart(&self, task: Task) -> Subscription {
        drop(task);
        Subscription::new(|| ())
    }

    /// Returns the table of values that this client's handles share.
    ///
    /// The default implementation returns `None`, which means that handles share nothing.
    fn locals(&self) -> Option<&Locals> {
        None
    }
}

/// A boxed future that [`Session::spawn`] runs in the background.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A callback that receives the events of a resource instance. Its arguments are the entry number at which
/// the event was published and the body of the event.
pub type EventSink = Box<dyn FnMut(Index, &Bytes) + Send>;

/// A handle that keeps an event sink registered or a background task running.
///
/// Dropping the subscription removes the sink or stops the task.
#[must_use = "dropping it ends the subscription"]
pub struct Subscription {
    end: Option<Box<dyn FnOnce() + Send + Sync>>,
}

impl Subscription {
    /// Creates a subscription that calls `end` when it is dropped.
    ///
    /// Implementations of [`Session`] use `end` to remove the sink or stop the task.
    pub fn new(end: impl FnOnce() + Send + Sync + 'static) -> Self {
        Subscription { end: Some(Box::new(end)) }
    }

    /// Consumes the subscription without canceling it, so that the sink stays registered or the task keeps
    /// running until it ends by itself.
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

/// The state of a session, as seen by its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
// Implements S10 of protocol/sessions.md.
pub enum SessionState {
    /// The client is in contact with the leader.
    Connected,
    /// The client lost contact with the leader, and doesn't know yet whether the session will continue or has
    /// expired.
    Suspended,
    /// The session expired, or the cluster doesn't know it. This state is final.
    Expired,
    /// The client closed the session. This state is final.
    Closed,
}

/// The reason why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum SessionEnd {
    /// The client closed the session.
    #[error("the session was closed")]
    Closed,
    /// The client was out of contact with the leader for longer than the session timeout, or the cluster
    /// doesn't know the session.
    #[error("the session has expired")]
    Expired,
    /// A newer session with the same client ID replaced this session.
    #[error("a newer session of the same client replaced this one")]
    TakenOver,
    /// All servers were restored from a backup that is older than the state that this session had already
    /// seen.
    #[error("the cluster was restored from an older copy, so more recent changes were lost")]
    Restored,
    /// The client's access token was removed, or the client lost permission to read a resource that the
    /// session had open.
    ///
    /// The cluster keeps the session's locks until the session timeout passes.
    #[error(
        "the client's token is no longer valid, or the client lost permission to read a resource that it \
         had open"
    )]
    Denied,
    /// Most of the cluster's addresses now belong to a different cluster, because the servers lost their data
    /// or a new cluster was created from a backup.
    ///
    /// Even a client with session recovery doesn't switch to the new cluster, because the new cluster's state
    /// isn't a continuation of what your application has seen. To use the new cluster, you must connect
    /// again.
    #[error("a different cluster is now running at the servers' addresses; connect again to use it")]
    ClusterReplaced,
    /// An operator ended the session.
    ///
    /// The cluster keeps the session's locks until the session timeout passes.
    #[error("an operator has ended the session")]
    EndedByOperator,
    /// An operator revoked something that the session held, such as a lock, and the application didn't drop
    /// its guard within the grace period.
    ///
    /// The cluster keeps the session's locks until the session timeout passes.
    #[error(
        "the cluster terminated the session because the client didn't release a lock, permit, leadership \
         or shard that an operator had revoked"
    )]
    RevocationIgnored,
    /// The tokio runtime on which the client connected has shut down, which stopped the client's background
    /// tasks. This happens if several `#[tokio::test]` functions share one client, for example.
    #[error(
        "the client has outlived the tokio runtime on which it connected; keep that runtime running, or \
         connect again on the current one"
    )]
    RuntimeShutDown,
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
            | SessionEnd::RuntimeShutDown
            | SessionEnd::ClusterReplaced => SessionState::Expired,
        }
    }
}

impl SessionState {
    /// Returns `true` if the session has ended permanently, because it either expired or was closed.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, SessionState::Expired | SessionState::Closed)
    }
}
