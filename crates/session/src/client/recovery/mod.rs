//! A client that opens a new session when the last one has ended.

mod calls;
mod guards;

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

/// Whether a client is in contact with the cluster, in doubt, opening its next session, or has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ClientState {
    /// The client is in contact with the cluster.
    Connected {
        /// The current session. A new id shows that the client has recovered. Changes in between may have
        /// been missed.
        session: SessionId,
    },
    /// The client has no contact with the cluster. The session may have ended, or may continue.
    Suspended,
    /// The session has ended, and the client opens the next one as soon as possible.
    Recovering {
        /// Number of guards of the ended session that the program still holds. The next session opens after
        /// all of them were dropped.
        guards: usize,
    },
    /// The client has no session and will not open another.
    Ended,
}

/// A resource handle or similar, which the client opens again in each later session.
pub trait Renewal: Send + Sync {
    /// Opens it in `session`. The future ends when this is done, or when the session has ended.
    fn renew(self: Arc<Self>, session: Arc<dyn Session>) -> Renewing;

    /// Returns whether this only opens a resource. Such renewals run first. Then the waiting calls follow,
    /// and then the other renewals.
    fn opens_resource(&self) -> bool {
        false
    }
}

/// What waits for what during a recovery. By default, the recovery waits for guards, and calls wait for
/// nothing.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct RecoveryPolicy {
    /// Whether the next session opens while the program holds guards of the last one.
    pub ignores_guards: bool,
    /// How long a call waits for the next session, counted from the call. `None`: it ends at once.
    pub calls: Option<Duration>,
    /// Maximum bytes of the calls that wait for the next session.
    pub waiting_bytes: usize,
}

/// The future of a [`Renewal`].
pub type Renewing = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Maximum number of renewals that run at the same time.
const RENEWED_AT_ONCE: usize = 64;

/// Earlier name of [`RecoveringSession`].
#[deprecated(note = "use `RecoveringSession`")]
pub type Sessions = RecoveringSession;

/// The successive sessions of one client. As a [`Session`], it stands for the current one, which may have
/// ended.
///
/// Commands of an ended session are not sent again in a later one, because the cluster could not recognise
/// them as duplicates.
// Implements S14 of protocol.md.
pub struct RecoveringSession {
    myself: Weak<RecoveringSession>,
    inner: Mutex<Inner>,
    policy: RecoveryPolicy,
    guards: Arc<Guards>,
    /// Whether guards have held up the recovery for so long that calls wait for it no more.
    is_overdue: AtomicBool,
    calls: Calls,
    /// Whether later sessions may follow. During a recovery, receivers are also notified without a change of
    /// the value.
    goes_on: watch::Sender<bool>,
    locals: Locals,
}

struct Inner {
    current: Arc<dyn Session>,
    renewals: Vec<Weak<dyn Renewal>>,
}

impl RecoveringSession {
    /// Creates a client with its first session.
    pub fn new(first: Arc<dyn Session>) -> Arc<Self> {
        Self::with_policy(first, RecoveryPolicy::default())
    }

    /// Creates a client with its first session, and with other rules for a recovery.
    pub fn with_policy(first: Arc<dyn Session>, policy: RecoveryPolicy) -> Arc<Self> {
        Arc::new_cyclic(|myself| RecoveringSession {
            myself: myself.clone(),
            inner: Mutex::new(Inner { current: first, renewals: Vec::new() }),
            policy,
            guards: Arc::default(),
            is_overdue: AtomicBool::new(false),
            calls: Calls::default(),
            goes_on: watch::Sender::new(true),
            locals: Locals::default(),
        })
    }

    /// Returns the current session, or the last one if it has ended.
    #[must_use]
    pub fn current(&self) -> Arc<dyn Session> {
        self.lock().current.clone()
    }

    /// Earlier name of [`RecoveringSession::current`].
    #[deprecated(note = "use `current`")]
    #[must_use]
    pub fn present(&self) -> Arc<dyn Session> {
        self.current()
    }

    /// Registers `renewal` for each session after `since`. Returns `false` without doing so if a later
    /// session exists already.
    pub fn renew(&self, since: &Arc<dyn Session>, renewal: Weak<dyn Renewal>) -> bool {
        let mut inner = self.lock();
        let is_current = Arc::ptr_eq(&inner.current, since);
        if is_current {
            // Dropped renewals are swept only when the vector would grow.
            if inner.renewals.len() == inner.renewals.capacity() {
                inner.renewals.retain(|renewal| renewal.strong_count() > 0);
            }
            inner.renewals.push(renewal);
        }
        is_current
    }

    /// Makes `next` the current session. The returned future ends when all renewals are done or the session
    /// has ended. It does not keep the client alive.
    pub fn follow(&self, next: Arc<dyn Session>) -> impl Future<Output = ()> + Send + use<> {
        self.set_held_up(false);
        self.calls.suspend();
        let mut inner = self.lock();
        let last = std::mem::replace(&mut inner.current, next.clone());
        let renewals = inner.renewals.clone();
        // Dropping a session may run other code, so the lock is released first.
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

    /// Returns whether calls wait for the next session.
    #[must_use]
    pub fn lets_calls_wait(&self) -> bool {
        self.policy.calls.is_some()
    }

    /// Immediately calls `submit`, which submits a call of `bytes` in the session in which its resource is
    /// open. If that session has ended without doing the call, `submit` is called again in the next one,
    /// within the time of [`RecoveryPolicy::calls`].
    pub fn submit_across_sessions(
        self: &Arc<Self>,
        kind: CallKind,
        bytes: usize,
        submit: impl Fn() -> Completion + Send + Sync + 'static,
    ) -> Completion {
        Completion::recoverable(self.calls.begin(self, kind, waiting_size(bytes), Box::new(submit)))
    }

    /// Waits until the resources are open in a session that goes on. Returns `false` if a call that began at
    /// `since` should wait no longer: see [`RecoveryPolicy::calls`].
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

    /// Returns whether guards have held up the recovery for too long, and still do: see
    /// [`RecoveringSession::set_overdue`].
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        self.is_overdue.load(Ordering::Acquire) && self.holds_guards()
    }

    /// Returns whether the program holds a guard that a recovery would wait for.
    #[must_use]
    pub fn holds_guards(&self) -> bool {
        *self.guards.count.borrow() > 0
    }

    /// Notes whether the recovery waits for guards. Meanwhile the errors of calls name them.
    pub fn set_held_up(&self, is_held_up: bool) {
        self.guards.set_blocking_recovery(is_held_up);
        self.is_overdue.store(false, Ordering::Release);
    }

    /// Notes that guards have held up the recovery for too long, so that calls end instead of waiting. Their
    /// callers may be the holders.
    pub fn set_overdue(&self) {
        self.is_overdue.store(true, Ordering::Release);
        self.refuse_calls();
        self.wake();
    }

    fn refuse_calls(&self) {
        if let Some(client) = self.myself.upgrade() {
            self.calls.refuse(&client);
        }
    }

    /// Wakes tasks that wait in [`RecoveringSession::recovered`], so that they check their condition again.
    fn wake(&self) {
        self.goes_on.send_modify(|_| ());
    }

    /// Records that no later session follows.
    pub fn end(&self) {
        self.goes_on.send_replace(false);
        self.guards.set_blocking_recovery(false);
        self.refuse_calls();
    }

    /// Returns whether later sessions may follow. The sender is dropped with the program's last reference to
    /// the client. During a recovery, receivers are also notified without a change of the value.
    pub fn goes_on(&self) -> watch::Receiver<bool> {
        self.goes_on.subscribe()
    }

    /// Waits until `usable` returns `true`, and calls it again after each step of a recovery. Returns `false`
    /// if no later session will follow.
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

    /// Returns a guard for something that the program holds in the current session.
    #[track_caller]
    pub fn guard(&self) -> Guard {
        self.guard_from(GuardOrigin::at(Location::caller()))
    }

    /// As [`RecoveringSession::guard`], with the name that logs and errors give the guard.
    pub fn guard_from(&self, origin: GuardOrigin) -> Guard {
        if self.policy.ignores_guards { Guard(None) } else { self.guards.add(origin) }
    }

    /// Returns the number of guards that the program holds.
    pub fn guards(&self) -> watch::Receiver<usize> {
        self.guards.count.subscribe()
    }

    /// Names the oldest guards that the program holds, each with its path and the line that took it. `None`
    /// if it holds no guard.
    #[must_use]
    pub fn guard_names(&self) -> Option<String> {
        self.guards.names()
    }

    /// Returns the error for a command after the end of a session.
    #[must_use]
    pub fn refusal(&self) -> NotDone {
        // Guards matter only after the current session has ended.
        let is_held_up = self.holds_guards() && self.state().is_final();
        let goes_on = *self.goes_on.borrow();
        if is_held_up && goes_on {
            // A caller can learn of the end before the client's supervisor does.
            self.guards.set_blocking_recovery(true);
        }
        if goes_on && !is_held_up { NotDone::Recovering } else { NotDone::SessionEnded }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        locked(&self.inner)
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code that can panic leaves a value half changed.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs renewals in `session`, some at a time. The future does not keep the client alive.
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
            // A task may wait for the resource that has just been opened.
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
