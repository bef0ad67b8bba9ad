//! Session recovery, which lets a client continue in a new session after the previous one ended (S14).
//!
//! This module doesn't open sessions. The client crate does that, and passes each new session to
//! `RecoveringSession::follow`, which reopens the client's resources and resubmits the waiting calls.

mod calls;
mod guards;
#[cfg(test)]
mod tests;

use std::fmt;
use std::future::poll_fn;
use std::panic::Location;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use atomix_protocol::client::Consistency;
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::{ClusterId, InstanceId, LocalTime, Sequence, SessionId};
use bytes::Bytes;
use tokio::sync::watch;

pub use self::calls::CallKind;
use self::calls::Calls;
pub(crate) use self::calls::RecoverableCall;
pub(crate) use self::guards::BlockingGuards;
use self::guards::Guards;
pub use self::guards::{Guard, GuardOrigin};
use crate::client::completion::Completion;
use crate::client::core::admission::waiting_size;
use crate::client::locals::Locals;
use crate::client::outcome::NotDone;
use crate::client::session::{EventSink, Session, SessionEnd, SessionState, Subscription, Task};

/// The state of a client's connection to the cluster, across all of its sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ClientState {
    /// The client is in contact with the cluster.
    Connected {
        /// The ID of the current session.
        ///
        /// A new ID means that the client lost its previous session and recovered, so it may have missed
        /// changes in between.
        session: SessionId,
    },
    /// The client lost contact with the cluster, and doesn't know yet whether its session will continue or
    /// has expired.
    Suspended,
    /// The session ended, and the client will open a new one as soon as it can.
    Recovering {
        /// The number of guards from the ended session that your application still holds. The client doesn't
        /// open a new session until you have dropped all of them.
        guards: usize,
    },
    /// The client's session ended, and the client won't open another one.
    Ended,
}

/// Something that a client must set up again in each new session, such as a resource handle.
pub trait Renewal: Send + Sync {
    /// Sets this object up again in `session`.
    ///
    /// The returned future completes when the setup is done or the session has ended.
    fn renew(self: Arc<Self>, session: Arc<dyn Session>) -> Renewing;

    /// Returns `true` if this renewal only opens a resource.
    ///
    /// In a new session, the client runs these renewals first. It then submits the calls that were waiting
    /// for the session, and finally runs the other renewals.
    fn opens_resource(&self) -> bool {
        false
    }
}

/// Settings that control how guards and calls behave while a client recovers its session.
///
/// By default, recovery waits until all guards are dropped, and calls fail instead of waiting for the new
/// session.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct RecoveryPolicy {
    /// Whether the client opens a new session even while the application holds guards from the previous one.
    pub ignores_guards: bool,
    /// How long a call can wait for the new session, measured from when the call was made. With `None`, the
    /// call fails immediately.
    pub calls: Option<Duration>,
    /// The maximum total size of the calls that are waiting for the new session, in bytes.
    pub waiting_bytes: usize,
}

/// The future that a [`Renewal`] returns.
pub type Renewing = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The maximum number of renewals that run concurrently.
const RENEWED_AT_ONCE: usize = 64;

/// The series of sessions that a client opens as it recovers from session loss.
///
/// This type implements [`Session`] by forwarding to the current session, which may have ended.
///
/// Commands that were sent in an ended session are never resent in a new one, because the cluster couldn't
/// recognize them as duplicates.
// Implements S14 of protocol/sessions.md.
pub struct RecoveringSession {
    myself: Weak<RecoveringSession>,
    inner: Mutex<Inner>,
    policy: RecoveryPolicy,
    guards: Arc<Guards>,
    /// Whether guards have blocked recovery for so long that calls should fail instead of waiting.
    is_overdue: AtomicBool,
    /// Whether guards have blocked recovery for so long that even workers, streams and waits should fail.
    is_stalled: AtomicBool,
    calls: Calls,
    /// Whether the client may still open new sessions. The channel also signals each step of a recovery, by
    /// notifying its receivers without changing the value.
    goes_on: watch::Sender<bool>,
    locals: Locals,
}

struct Inner {
    current: Arc<dyn Session>,
    renewals: Vec<Weak<dyn Renewal>>,
}

impl RecoveringSession {
    /// Creates a client from its first session, using the default [`RecoveryPolicy`].
    pub fn new(first: Arc<dyn Session>) -> Arc<Self> {
        Self::with_policy(first, RecoveryPolicy::default())
    }

    /// Creates a client from its first session, using the given recovery policy.
    pub fn with_policy(first: Arc<dyn Session>, policy: RecoveryPolicy) -> Arc<Self> {
        Arc::new_cyclic(|myself| RecoveringSession {
            myself: myself.clone(),
            inner: Mutex::new(Inner { current: first, renewals: Vec::new() }),
            policy,
            guards: Arc::default(),
            is_overdue: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            calls: Calls::default(),
            goes_on: watch::Sender::new(true),
            locals: Locals::default(),
        })
    }

    /// Returns the most recent session, which may have ended.
    #[must_use]
    pub fn current(&self) -> Arc<dyn Session> {
        self.lock().current.clone()
    }

    /// Registers `renewal` to run in every session that follows `since`.
    ///
    /// Returns `false` without registering the renewal if `since` is no longer the current session.
    pub fn renew(&self, since: &Arc<dyn Session>, renewal: Weak<dyn Renewal>) -> bool {
        let mut inner = self.lock();
        let is_current = Arc::ptr_eq(&inner.current, since);
        if is_current {
            // Sweep out dropped renewals only when the vector is full, to amortize the cost.
            if inner.renewals.len() == inner.renewals.capacity() {
                inner.renewals.retain(|renewal| renewal.strong_count() > 0);
            }
            inner.renewals.push(renewal);
        }
        is_current
    }

    /// Makes `next` the current session, and returns a future that runs the registered renewals in it.
    ///
    /// The future completes when all renewals are done or the session has ended. It doesn't keep the client
    /// alive.
    pub fn follow(&self, next: Arc<dyn Session>) -> impl Future<Output = ()> + Send + use<> {
        self.set_held_up(false);
        self.calls.suspend();
        let mut inner = self.lock();
        let last = std::mem::replace(&mut inner.current, next.clone());
        let renewals = inner.renewals.clone();
        // Release the lock first, because dropping a session may run other code.
        drop(inner);
        drop(last);
        self.wake();
        let myself = self.myself.clone();
        async move {
            let opens = |renewal: &Weak<dyn Renewal>| {
                renewal.upgrade().is_some_and(|renewal| renewal.opens_resource())
            };
            let (openings, others) = renewals.into_iter().partition(opens);
            renew_all(&myself, openings, &next).await;
            if let Some(client) = myself.upgrade() {
                client.calls.resume(&client);
                client.wake();
            }
            renew_all(&myself, others, &next).await;
        }
    }

    /// Returns `true` if the recovery policy allows calls to wait for a new session.
    #[must_use]
    pub fn lets_calls_wait(&self) -> bool {
        self.policy.calls.is_some()
    }

    /// Submits a call, and submits it again in the next session if the current session ends without having
    /// carried it out.
    ///
    /// `submit` must submit the call in the session in which its resource is currently open. The first
    /// attempt happens immediately, unless the client is still reopening its resources. The call waits for a
    /// new session for at most the time in [`RecoveryPolicy::calls`]. While it waits, its size, `bytes`,
    /// counts toward [`RecoveryPolicy::waiting_bytes`].
    ///
    /// A command that is submitted while the application holds a guard never waits for the next session,
    /// because the command may have relied on that guard.
    pub fn submit_across_sessions(
        self: &Arc<Self>,
        kind: CallKind,
        bytes: usize,
        submit: impl Fn() -> Completion + Send + Sync + 'static,
    ) -> Completion {
        Completion::recoverable(self.calls.begin(self, kind, waiting_size(bytes), Box::new(submit)))
    }

    /// Waits until the client's resources are open in a session that hasn't ended, and then returns `true`.
    ///
    /// Returns `false` if a call that started at `since` should stop waiting. See [`RecoveryPolicy::calls`].
    pub async fn reopened(&self, since: LocalTime) -> bool {
        let Some(limit) = self.policy.calls else { return false };
        let is_open = || !self.calls.is_reopening() && !self.state().is_final();
        let mut decided = std::pin::pin!(self.recovered(|| is_open() || !self.is_worth_waiting()));
        let mut time_up = self.sleep_until(since + limit);
        poll_fn(|cx| match time_up.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(false),
            Poll::Pending => decided.as_mut().poll(cx).map(|goes_on| goes_on && self.is_worth_waiting()),
        })
        .await
    }

    fn is_worth_waiting(&self) -> bool {
        self.lets_calls_wait() && !self.is_overdue() && *self.goes_on.borrow()
    }

    /// Returns `true` if guards have blocked recovery for too long and are still held. See
    /// [`RecoveringSession::set_overdue`].
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        self.is_overdue.load(Ordering::Acquire) && self.holds_guards()
    }

    /// Returns `true` if the application holds a guard that would block recovery.
    #[must_use]
    pub fn holds_guards(&self) -> bool {
        *self.guards.count.borrow() > 0
    }

    /// Records whether recovery is currently blocked by guards. While it is, the error messages of failed
    /// calls list those guards.
    pub fn set_held_up(&self, is_held_up: bool) {
        self.guards.set_blocking_recovery(is_held_up);
        self.is_overdue.store(false, Ordering::Release);
        self.is_stalled.store(false, Ordering::Release);
    }

    /// Records that guards have blocked recovery for too long, so that calls fail instead of waiting.
    ///
    /// The calls must fail because their callers may be the ones that hold the guards.
    pub fn set_overdue(&self) {
        self.is_overdue.store(true, Ordering::Release);
        self.refuse_calls();
        self.wake();
    }

    /// Records that guards have blocked recovery for the operation timeout, so that the application probably
    /// won't drop them unless one of its workers, streams or waits fails.
    #[doc(hidden)]
    pub fn set_stalled(&self) {
        self.is_stalled.store(true, Ordering::Release);
        self.wake();
    }

    /// Describes the guards that have [stalled](RecoveringSession::set_stalled) recovery, if there are any.
    #[doc(hidden)]
    #[must_use]
    pub fn stalled_by(&self) -> Option<String> {
        self.is_stalled.load(Ordering::Acquire).then(|| self.guard_names())?
    }

    fn refuse_calls(&self) {
        if let Some(client) = self.myself.upgrade() {
            self.calls.refuse(&client);
        }
    }

    /// Wakes the tasks that are waiting in [`RecoveringSession::recovered`], so that they recheck their
    /// condition.
    fn wake(&self) {
        self.goes_on.send_modify(|_| ());
    }

    /// Records that the client won't open any more sessions.
    pub fn end(&self) {
        self.goes_on.send_replace(false);
        self.guards.set_blocking_recovery(false);
        self.refuse_calls();
    }

    /// Returns a receiver for watching whether the client may still open new sessions.
    ///
    /// The channel closes when the application drops its last reference to the client. During a recovery,
    /// receivers are notified even if the value hasn't changed.
    pub fn goes_on(&self) -> watch::Receiver<bool> {
        self.goes_on.subscribe()
    }

    /// Waits until `usable` returns `true`, checking it again after each step of a recovery.
    ///
    /// Returns `true` once `usable` does, or `false` if the client won't open any more sessions.
    pub async fn recovered(&self, usable: impl Fn() -> bool) -> bool {
        let mut goes_on = self.goes_on();
        while *goes_on.borrow_and_update() {
            if usable() {
                return true;
            }
            if goes_on.changed().await.is_err() {
                break;
            }
        }
        false
    }

    /// Returns a guard that represents something, such as a lock, that the application holds in the current
    /// session.
    #[track_caller]
    pub fn guard(&self) -> Guard {
        self.guard_from(GuardOrigin::at(Location::caller()))
    }

    /// Returns a guard that logs and error messages identify by `origin`. See [`RecoveringSession::guard`].
    pub fn guard_from(&self, origin: GuardOrigin) -> Guard {
        if self.policy.ignores_guards { Guard(None) } else { self.guards.add(origin) }
    }

    /// Returns a receiver for watching the number of guards that the application holds.
    pub fn guards(&self) -> watch::Receiver<usize> {
        self.guards.count.subscribe()
    }

    /// Returns a description of the oldest guards that the application holds, or `None` if it holds none.
    ///
    /// The description includes each guard's resource path and the source line that acquired it.
    #[must_use]
    pub fn guard_names(&self) -> Option<String> {
        self.guards.names()
    }

    /// Returns the error for a command that is submitted after the current session has ended.
    #[must_use]
    pub fn refusal(&self) -> NotDone {
        // Guards only block recovery once the current session has ended.
        let is_held_up = self.holds_guards() && self.state().is_final();
        let goes_on = *self.goes_on.borrow();
        if is_held_up && goes_on {
            // A caller may notice that the session ended before the client's recovery task does. Register the
            // guards now, so that this caller's error message already lists them.
            self.guards.set_blocking_recovery(true);
        }
        if goes_on && !is_held_up { NotDone::Recovering } else { NotDone::after(self.current().end()) }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        locked(&self.inner)
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Ignore poisoning, because no code that can panic leaves a value partly updated.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `renewals` in `session`, with at most `RENEWED_AT_ONCE` running concurrently. The future doesn't keep
/// the client alive.
async fn renew_all(
    client: &Weak<RecoveringSession>,
    renewals: Vec<Weak<dyn Renewal>>,
    session: &Arc<dyn Session>,
) {
    let mut renewals = renewals.into_iter();
    let mut running: Vec<Renewing> = Vec::new();
    poll_fn(|cx| {
        loop {
            let before = running.len();
            running.retain_mut(|renewal| renewal.as_mut().poll(cx).is_pending());
            // A renewal finished, and a task may be waiting for the resource that it reopened.
            if running.len() < before
                && let Some(client) = client.upgrade()
            {
                client.wake();
            }
            let free = RENEWED_AT_ONCE - running.len();
            let more = renewals.by_ref().filter_map(|renewal| renewal.upgrade()).take(free);
            let more: Vec<_> = more.map(|renewal| renewal.renew(session.clone())).collect();
            if more.is_empty() {
                return if running.is_empty() { Poll::Ready(()) } else { Poll::Pending };
            }
            running.extend(more);
        }
    })
    .await;
}

#[async_trait]
impl Session for RecoveringSession {
    fn id(&self) -> SessionId {
        self.current().id()
    }

    fn submit(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        self.current().submit(command, numbered).of(self.client())
    }

    fn submit_reserved(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        self.current().submit_reserved(command, numbered).of(self.client())
    }

    fn command_bytes(&self) -> usize {
        self.current().command_bytes()
    }

    fn operation_timeout(&self) -> Option<Duration> {
        self.current().operation_timeout()
    }

    fn embeds_kind(&self, kind: &str) -> bool {
        self.current().embeds_kind(kind)
    }

    fn is_internal(&self) -> bool {
        self.current().is_internal()
    }

    fn submit_detached(&self, command: Bytes) {
        self.current().submit_detached(command);
    }

    fn query(&self, query: Bytes, consistency: Consistency) -> Completion {
        self.current().query(query, consistency).of(self.client())
    }

    fn events(&self, instance: InstanceId, sink: EventSink) -> Subscription {
        self.current().events(instance, sink)
    }

    fn state(&self) -> SessionState {
        self.current().state()
    }

    fn states(&self) -> watch::Receiver<SessionState> {
        self.current().states()
    }

    fn end(&self) -> Option<SessionEnd> {
        self.current().end()
    }

    fn now(&self) -> LocalTime {
        self.current().now()
    }

    fn valid_until(&self) -> LocalTime {
        self.current().valid_until()
    }

    fn missing_right(&self) -> Option<MissingRight> {
        self.current().missing_right()
    }

    fn cluster(&self) -> Option<ClusterId> {
        self.current().cluster()
    }

    fn settled_at(&self) -> LocalTime {
        self.current().settled_at()
    }

    async fn sleep_until(&self, deadline: LocalTime) {
        self.current().sleep_until(deadline).await;
    }

    fn client(&self) -> Option<Arc<RecoveringSession>> {
        self.myself.upgrade()
    }

    fn spawn(&self, task: Task) -> Subscription {
        self.current().spawn(task)
    }

    fn spawn_apart(&self, task: Task) -> Subscription {
        self.current().spawn_apart(task)
    }

    fn locals(&self) -> Option<&Locals> {
        Some(&self.locals)
    }
}

impl fmt::Debug for RecoveringSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecoveringSession")
            .field("current", &self.id())
            .field("guards", &*self.guards.count.borrow())
            .finish_non_exhaustive()
    }
}
