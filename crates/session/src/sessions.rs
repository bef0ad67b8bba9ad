//! A client that opens a new session when the last one has ended.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Poll;

use async_trait::async_trait;
use atomix_protocol::client::Consistency;
use atomix_protocol::{InstanceId, LocalTime, Sequence, SessionId};
use bytes::Bytes;
use tokio::sync::watch;

use crate::locals::Locals;
use crate::outcome::NotDone;
use crate::session::{Completion, EventSink, Session, SessionEnd, SessionState, Subscription, Task};

/// State of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ClientState {
    /// The client is in contact with the cluster.
    Connected {
        /// The current session. A new id shows that the client has recovered. Changes in between may have been missed.
        session: SessionId,
    },
    /// The client has no contact with the cluster. The session may have ended, or may continue.
    Suspended,
    /// The session has ended, and the client opens the next one as soon as possible.
    Recovering {
        /// Number of guards of the ended session that the program still holds. The next session opens after all of them
        /// were dropped.
        guards: usize,
    },
    /// The client has no session and will not open another.
    Ended,
}

/// A resource handle or similar, which the client opens again in each later session.
pub trait Renewal: Send + Sync {
    /// Opens it in `session`. The future ends when this is done, or when the session has ended.
    fn renew(self: Arc<Self>, session: Arc<dyn Session>) -> Renewing;
}

/// The future of a [`Renewal`].
pub type Renewing = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Most renewals that run at the same time.
const RENEWED_AT_ONCE: usize = 4;

/// The successive sessions of one client. As a [`Session`], it stands for the current one, which may have ended.
///
/// Commands of an ended session are not sent again in a later one, because the cluster could not recognise them as
/// duplicates.
pub struct Sessions {
    myself: Weak<Sessions>,
    inner: Mutex<Inner>,
    /// Number of guards that the program holds.
    guards: watch::Sender<usize>,
    /// Whether later sessions may follow. During a recovery, receivers are also notified without a change of the value.
    goes_on: watch::Sender<bool>,
    locals: Locals,
}

struct Inner {
    present: Arc<dyn Session>,
    renewals: Vec<Weak<dyn Renewal>>,
}

/// A guard, for example of a held lock. As long as it exists, the client opens no later session.
#[derive(Debug)]
pub struct Guard(watch::Sender<usize>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.send_modify(|guards| *guards -= 1);
    }
}

impl Sessions {
    /// Creates a client with its first session.
    pub fn new(first: Arc<dyn Session>) -> Arc<Self> {
        Arc::new_cyclic(|myself| Sessions {
            myself: myself.clone(),
            inner: Mutex::new(Inner { present: first, renewals: Vec::new() }),
            guards: watch::Sender::new(0),
            goes_on: watch::Sender::new(true),
            locals: Locals::default(),
        })
    }

    /// Returns the current session, or the last one if it has ended.
    #[must_use]
    pub fn present(&self) -> Arc<dyn Session> {
        self.lock().present.clone()
    }

    /// Registers `renewal` for each session after `since`. Returns `false` without doing so if a later session exists
    /// already.
    pub fn renew(&self, since: &Arc<dyn Session>, renewal: Weak<dyn Renewal>) -> bool {
        let mut inner = self.lock();
        let is_present = Arc::ptr_eq(&inner.present, since);
        if is_present {
            if inner.renewals.len() == inner.renewals.capacity() {
                inner.renewals.retain(|renewal| renewal.strong_count() > 0);
            }
            inner.renewals.push(renewal);
        }
        is_present
    }

    /// Makes `next` the current session. The returned future ends when all renewals are done or the session has ended.
    /// It does not keep the client alive.
    pub fn follow(&self, next: Arc<dyn Session>) -> impl Future<Output = ()> + Send + use<> {
        let (last, renewals) = {
            let mut inner = self.lock();
            (std::mem::replace(&mut inner.present, next.clone()), inner.renewals.clone())
        };
        drop(last);
        self.wake();
        let myself = self.myself.clone();
        async move {
            let mut renewals = renewals.into_iter();
            let mut running: Vec<Renewing> = Vec::new();
            poll_fn(|cx| {
                loop {
                    let before = running.len();
                    running.retain_mut(|renewal| renewal.as_mut().poll(cx).is_pending());
                    if running.len() < before
                        && let Some(client) = myself.upgrade()
                    {
                        client.wake();
                    }
                    let free = RENEWED_AT_ONCE - running.len();
                    let more = renewals.by_ref().filter_map(|renewal| renewal.upgrade()).take(free);
                    let more: Vec<_> = more.map(|renewal| renewal.renew(next.clone())).collect();
                    if more.is_empty() {
                        return if running.is_empty() { Poll::Ready(()) } else { Poll::Pending };
                    }
                    running.extend(more);
                }
            })
            .await;
        }
    }

    /// Wakes tasks that wait in [`Sessions::recovered`], so that they check their condition again.
    fn wake(&self) {
        self.goes_on.send_modify(|_| ());
    }

    /// Records that no later session follows.
    pub fn end(&self) {
        self.goes_on.send_replace(false);
    }

    /// Returns whether later sessions may follow. The sender is dropped with the program's last reference to the
    /// client. During a recovery, receivers are also notified without a change of the value.
    pub fn goes_on(&self) -> watch::Receiver<bool> {
        self.goes_on.subscribe()
    }

    /// Waits until `usable` returns `true`, and calls it again after each step of a recovery. Returns `false` if no
    /// later session will follow.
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
    #[must_use]
    pub fn guard(&self) -> Guard {
        self.guards.send_modify(|guards| *guards += 1);
        Guard(self.guards.clone())
    }

    /// Returns the number of guards that the program holds.
    pub fn guards(&self) -> watch::Receiver<usize> {
        self.guards.subscribe()
    }

    /// Returns the error for a command after the end of a session.
    #[must_use]
    pub fn refusal(&self) -> NotDone {
        // Guards matter only after the current session has ended.
        let is_free = *self.guards.borrow() == 0 || !self.state().is_final();
        if is_free && *self.goes_on.borrow() { NotDone::Recovering } else { NotDone::SessionEnded }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // No code that can panic runs while the lock is held.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Session for Sessions {
    fn id(&self) -> SessionId {
        self.present().id()
    }

    fn submit(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        self.present().submit(command, numbered).of(self.client())
    }

    fn submit_reserved(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        self.present().submit_reserved(command, numbered).of(self.client())
    }

    fn command_bytes(&self) -> usize {
        self.present().command_bytes()
    }

    fn submit_detached(&self, command: Bytes) {
        self.present().submit_detached(command);
    }

    fn query(&self, query: Bytes, consistency: Consistency) -> Completion {
        self.present().query(query, consistency).of(self.client())
    }

    fn events(&self, instance: InstanceId, sink: EventSink) -> Subscription {
        self.present().events(instance, sink)
    }

    fn state(&self) -> SessionState {
        self.present().state()
    }

    fn states(&self) -> watch::Receiver<SessionState> {
        self.present().states()
    }

    fn end(&self) -> Option<SessionEnd> {
        self.present().end()
    }

    fn now(&self) -> LocalTime {
        self.present().now()
    }

    fn valid_until(&self) -> LocalTime {
        self.present().valid_until()
    }

    fn settled_at(&self) -> LocalTime {
        self.present().settled_at()
    }

    async fn sleep_until(&self, deadline: LocalTime) {
        self.present().sleep_until(deadline).await;
    }

    fn client(&self) -> Option<Arc<Sessions>> {
        self.myself.upgrade()
    }

    fn spawn(&self, task: Task) -> Subscription {
        self.present().spawn(task)
    }

    fn locals(&self) -> Option<&Locals> {
        Some(&self.locals)
    }
}

impl fmt::Debug for Sessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sessions")
            .field("present", &self.id())
            .field("guards", &*self.guards.borrow())
            .finish_non_exhaustive()
    }
}
