//! Defers opening a resource until an upgrade enables its type (M15).
//!
//! A new release of an application may add a resource type and open it at startup. The cluster enables the
//! type only after every server runs that release, but a rolling deployment continues only after each
//! instance has started. To avoid a deadlock, the application gets its handle right away. A background task
//! opens the resource later, and the handle's calls wait for that in order.
//!
//! Two kinds of calls start only when their futures are next polled, so later calls can overtake them: a
//! watch or a request for a grant on a handwritten resource, and a transaction that uses several deferred
//! handles.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use atomix_protocol::client::Consistency;
use atomix_protocol::limits;
use atomix_protocol::question::{FindKind, KindState};
use atomix_session::{CallKind, Completion, EventSink, NotDone, Session, SessionError, Subscription};
use tokio::sync::{Notify, oneshot, watch};

use super::instance::OpenInstance;
use super::opening::OpenRequest;
use super::waiting::before;
use crate::error::ResourceError;

/// The pause between attempts to open the resource while a call is waiting for it.
const PAUSE: Duration = Duration::from_millis(250);
/// The pause between attempts to open the resource while only event streams are waiting for it. This is also
/// the minimum pause unless the leader reports that some server supports the resource type.
const LONG_PAUSE: Duration = Duration::from_secs(2);
/// The pause between attempts while nothing is waiting. It is long because an upgrade hold can last for days,
/// and an application may have many handles.
const IDLE_PAUSE: Duration = Duration::from_secs(30);

/// A waiter's callback, which receives either the open instance or the reason why the wait failed.
type Then = Box<dyn FnOnce(Result<&Arc<OpenInstance>, NotDone>) + Send>;

/// A resource that one session will open once the cluster enables its type.
pub(crate) struct Deferred {
    session: Arc<dyn Session>,
    kind: &'static str,
    result: OnceLock<Result<Arc<OpenInstance>, ResourceError>>,
    /// Set once all waiters have received the result. Until then, new calls queue behind them to preserve the
    /// order of calls.
    is_drained: watch::Sender<bool>,
    queue: Mutex<Queue>,
    /// Wakes the background task early, when a new waiter needs a shorter pause or a call was just rejected.
    wanted: Arc<Notify>,
    task: OnceLock<Subscription>,
}

#[derive(Default)]
struct Queue {
    /// The number assigned to the most recent waiter.
    last: u64,
    waiters: BTreeMap<u64, Waiter>,
    bytes: usize,
}

impl Queue {
    fn pause(&self) -> Duration {
        if self.waiters.values().any(|waiter| waiter.pause == PAUSE) {
            PAUSE
        } else if self.waiters.is_empty() {
            IDLE_PAUSE
        } else {
            LONG_PAUSE
        }
    }
}

struct Waiter {
    then: Then,
    bytes: usize,
    /// How long the background task may pause between attempts while this waiter is queued.
    pause: Duration,
    _timer: Option<Subscription>,
}

/// Asks whether a resource type or feature is enabled. Returns `None` if the leader is too old to support the
/// query.
pub(crate) async fn state_of(session: &dyn Session, kind: &str) -> Result<Option<KindState>, SessionError> {
    let answer = session.query(FindKind { kind: kind.into() }.encode(), Consistency::Linearizable);
    Ok(FindKind::read_answer(&answer.await?.body))
}

/// Returns `true` if at least one server is known to support the resource type.
pub(crate) async fn is_offered(session: &dyn Session, kind: &str) -> bool {
    session.embeds_kind(kind)
        || matches!(state_of(session, kind).await, Ok(Some(KindState::Pending | KindState::On)))
}

impl Deferred {
    /// Starts a background task that opens the resource.
    pub(crate) fn begin(session: Arc<dyn Session>, request: OpenRequest) -> Arc<Deferred> {
        let deferred = Arc::new(Deferred {
            session: session.clone(),
            kind: request.kind,
            result: OnceLock::new(),
            is_drained: watch::Sender::new(false),
            queue: Mutex::default(),
            wanted: Arc::default(),
            task: OnceLock::new(),
        });
        let opener = Opener { deferred: Arc::downgrade(&deferred), wanted: deferred.wanted.clone() };
        let _ = deferred.task.set(session.spawn(Box::pin(opener.run(session.clone(), request))));
        deferred
    }

    /// Returns `true` if opening the resource failed or the background task was dropped.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.result.get(), Some(Err(_)))
    }

    /// Returns the open instance, but only after all calls that were waiting for it have been submitted.
    pub(crate) fn opened(&self) -> Option<&Arc<OpenInstance>> {
        self.result.get().filter(|_| *self.is_drained.borrow())?.as_ref().ok()
    }

    /// Returns the error to report for a call that never reached the resource.
    pub(crate) fn error(&self) -> ResourceError {
        match self.result.get() {
            // Report the error that prevented the resource from opening. The exception is a *not done* error,
            // such as the end of this session, because the call may then have been retried in a newer session
            // and failed there.
            Some(Err(error)) if !matches!(error, ResourceError::NotDone(_)) => error.clone(),
            _ => ResourceError::UnknownKind(self.kind),
        }
    }

    /// Wakes the background task for another attempt, so that retrying a rejected call may succeed.
    pub(crate) fn retry_now(&self) {
        self.wanted.notify_one();
    }

    /// Fails all waiting calls because the session ended.
    pub(crate) fn end(&self) {
        self.finish(Err(ResourceError::NotDone(NotDone::SessionEnded)));
    }

    /// Queues a call of `bytes` bytes, and runs `submit` to send it once the resource is open.
    ///
    /// If the operation timeout elapses first, the call fails with [`NotDone::UnknownKind`].
    pub(crate) fn call(
        self: &Arc<Self>,
        kind: CallKind,
        bytes: usize,
        submit: impl FnOnce(&Arc<OpenInstance>) -> Completion + Send + 'static,
    ) -> Completion {
        let (sender, completion) = Completion::new();
        // The waiter keeps `self` alive, because a command must take effect even if the application drops
        // both its future and its handle.
        let deferred = self.clone();
        let then = move |opened: Result<&Arc<OpenInstance>, NotDone>| match opened {
            Ok(instance) => {
                let submitted = submit(instance);
                deferred.session.spawn(Box::pin(async move { drop(sender.send(submitted.await)) })).detach();
            }
            Err(why) => drop(sender.send(Err(SessionError::NotDone(why)))),
        };
        let waiter = self.wait(bytes, self.session.operation_timeout(), PAUSE, Box::new(then));
        match kind {
            CallKind::Query => completion.withdrawn_by(waiter),
            CallKind::Command => {
                waiter.detach();
                completion
            }
        }
    }

    /// Waits until the resource is open. Fails if the operation timeout elapses first.
    pub(crate) async fn until_open(self: Arc<Self>) -> Result<(), ResourceError> {
        let (sender, opened) = oneshot::channel();
        let then = move |opened: Result<&Arc<OpenInstance>, NotDone>| _ = sender.send(opened.map(drop));
        let _waiter = self.wait(0, self.session.operation_timeout(), PAUSE, Box::new(then));
        match opened.await.unwrap_or(Err(NotDone::SessionEnded)) {
            Ok(()) => {
                // Let the calls that were already queued be submitted first.
                let _ = self.is_drained.subscribe().wait_for(|is_drained| *is_drained).await;
                Ok(())
            }
            Err(NotDone::UnknownKind) => Err(self.error()),
            Err(why) => Err(ResourceError::NotDone(why)),
        }
    }

    /// Attaches `sink` to the instance once the resource is open, before any later calls are submitted. This
    /// wait has no timeout.
    pub(crate) fn events(self: &Arc<Self>, sink: EventSink) -> Subscription {
        let (attached, subscription) = oneshot::channel();
        let then = move |opened: Result<&Arc<OpenInstance>, NotDone>| {
            if let Ok(instance) = opened {
                // The channel holds the subscription until its receiver is dropped.
                let _ = attached.send(instance.session.events(instance.id, sink));
            }
        };
        let waiter = self.wait(0, None, LONG_PAUSE, Box::new(then));
        Subscription::new(move || drop((waiter, subscription)))
    }

    /// Queues a waiter. Dropping the returned subscription removes it from the queue.
    ///
    /// If the result is already available or the queue is full, `then` runs immediately instead.
    fn wait(
        self: &Arc<Self>,
        bytes: usize,
        limit: Option<Duration>,
        pause: Duration,
        then: Then,
    ) -> Subscription {
        let bytes = bytes + limits::WAITING_CALL_BYTES;
        let mut queue = self.queue();
        let is_drained = *self.is_drained.borrow();
        if is_drained || queue.bytes + bytes > limits::WAITING_BYTES {
            drop(queue);
            then(if is_drained { self.outcome() } else { Err(NotDone::Busy) });
            return Subscription::new(|| ());
        }
        if pause < queue.pause() {
            self.retry_now();
        }
        queue.last += 1;
        queue.bytes += bytes;
        let number = queue.last;
        let _timer = limit.map(|limit| self.start_timer(number, limit));
        queue.waiters.insert(number, Waiter { then, bytes, pause, _timer });
        let deferred = self.clone();
        Subscription::new(move || drop(deferred.take(number)))
    }

    fn start_timer(self: &Arc<Self>, number: u64, limit: Duration) -> Subscription {
        let deadline = self.session.now() + limit;
        let session = self.session.clone();
        let deferred = Arc::downgrade(self);
        self.session.spawn(Box::pin(async move {
            session.sleep_until(deadline).await;
            if let Some(waiter) = deferred.upgrade().and_then(|deferred| deferred.take(number)) {
                (waiter.then)(Err(NotDone::UnknownKind));
            }
        }))
    }

    fn take(&self, number: u64) -> Option<Waiter> {
        let mut queue = self.queue();
        let waiter = queue.waiters.remove(&number)?;
        queue.bytes -= waiter.bytes;
        Some(waiter)
    }

    /// Stores the result and passes it to all waiters, in order. Their callbacks run outside the lock,
    /// because they call into the session.
    fn finish(&self, result: Result<Arc<OpenInstance>, ResourceError>) {
        if self.result.set(result).is_err() {
            return;
        }
        loop {
            let mut queue = self.queue();
            let waiters = std::mem::take(&mut queue.waiters);
            queue.bytes = 0;
            if waiters.is_empty() {
                self.is_drained.send_replace(true);
                return;
            }
            drop(queue);
            waiters.into_values().for_each(|waiter| (waiter.then)(self.outcome()));
        }
    }

    fn outcome(&self) -> Result<&Arc<OpenInstance>, NotDone> {
        match self.result.get() {
            Some(Ok(instance)) => Ok(instance),
            Some(Err(ResourceError::NotDone(why))) => Err(*why),
            _ => Err(NotDone::UnknownKind),
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The background task that opens the resource. It is canceled once no handle or waiter refers to the
/// `Deferred`.
struct Opener {
    deferred: Weak<Deferred>,
    wanted: Arc<Notify>,
}

impl Opener {
    async fn run(self, session: Arc<dyn Session>, request: OpenRequest) {
        let mut states = session.states();
        let ended = async move { _ = states.wait_for(|state| state.is_final()).await };
        before(self.open(&session, &request), ended).await;
    }

    async fn open(&self, session: &Arc<dyn Session>, request: &OpenRequest) {
        loop {
            // Check with a query first, because every rejected open request would cost a log entry.
            let state = state_of(&**session, request.kind).await;
            if matches!(state, Ok(Some(KindState::On) | None)) {
                let result = match session.submit(request.open.clone(), &mut |_| ()).await {
                    Ok(outcome) => Some(request.instance_in(session, &outcome.body)),
                    Err(error) => Some(ResourceError::from(error)).filter(ResourceError::is_denied).map(Err),
                };
                if let Some((result, deferred)) = result.zip(self.deferred.upgrade()) {
                    return deferred.finish(result);
                }
            }
            let shortest = if matches!(state, Ok(Some(KindState::Pending))) { PAUSE } else { LONG_PAUSE };
            let now = session.now();
            session.sleep_until(now + shortest).await;
            let pause = self.deferred.upgrade().map_or(IDLE_PAUSE, |deferred| deferred.queue().pause());
            before(session.sleep_until(now + pause), self.wanted.notified()).await;
        }
    }
}

impl Drop for Opener {
    /// Fails any remaining waiters, in case the session ended or the runtime dropped the task.
    fn drop(&mut self) {
        if let Some(deferred) = self.deferred.upgrade() {
            deferred.end();
        }
    }
}
