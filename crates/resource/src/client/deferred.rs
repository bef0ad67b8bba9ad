//! An opening that waits for the end of an upgrade (M15).
//!
//! A release may add a kind, and open it at its start. The cluster switches the kind on only after all servers
//! have that release, and a rollout goes on only after each instance has started. So the program gets its handle
//! at once. A background task opens the resource later, and calls wait for that in their order.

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

/// Pause between two attempts while a call waits for the opening.
const PAUSE: Duration = Duration::from_millis(250);
/// That pause while only streams of events wait, or if the leader has not reported the kind as pending.
const LONG_PAUSE: Duration = Duration::from_secs(2);
/// That pause while nothing waits. A hold may last for days, and a program may have many handles.
const IDLE_PAUSE: Duration = Duration::from_secs(30);

/// Gets the open instance, or the reason why it waits no longer.
type Then = Box<dyn FnOnce(Result<&Arc<OpenInstance>, NotDone>) + Send>;

/// The opening of a resource in one session, before the cluster has switched its kind on.
pub(crate) struct Deferred {
    session: Arc<dyn Session>,
    kind: &'static str,
    result: OnceLock<Result<Arc<OpenInstance>, ResourceError>>,
    /// Set when all waiters have the result. Until then a new call queues behind them.
    is_drained: watch::Sender<bool>,
    queue: Mutex<Queue>,
    /// Wakes the task for the first waiter, and for a call that can't wait.
    wanted: Arc<Notify>,
    task: OnceLock<Subscription>,
}

#[derive(Default)]
struct Queue {
    /// Number of the latest waiter.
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
    /// Pause between two attempts for the sake of this waiter.
    pause: Duration,
    _timer: Option<Subscription>,
}

/// Returns the state of a kind, or `None` if the leader is too old to tell.
pub(crate) async fn state_of(session: &dyn Session, kind: &str) -> Result<Option<KindState>, SessionError> {
    let answer = session.query(FindKind { kind: kind.into() }.encode(), Consistency::Linearizable);
    Ok(FindKind::read_answer(&answer.await?.body))
}

/// Returns whether some server has a kind.
pub(crate) async fn is_offered(session: &dyn Session, kind: &str) -> bool {
    session.embeds_kind(kind)
        || matches!(state_of(session, kind).await, Ok(Some(KindState::Pending | KindState::On)))
}

impl Deferred {
    /// Begins to open a resource in the background.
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

    /// Returns whether the opening has failed, or its session has dropped the task.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.result.get(), Some(Err(_)))
    }

    /// Returns the open instance, once the calls that have waited for it are submitted.
    pub(crate) fn opened(&self) -> Option<&Arc<OpenInstance>> {
        self.result.get().filter(|_| *self.is_drained.borrow())?.as_ref().ok()
    }

    /// Returns the error of a call that has not got to the resource.
    pub(crate) fn error(&self) -> ResourceError {
        match self.result.get() {
            // With another reason for *not done*, the call has gone on to a later session.
            Some(Err(error)) if !matches!(error, ResourceError::NotDone(_)) => error.clone(),
            _ => ResourceError::UnknownKind(self.kind),
        }
    }

    /// Lets the task ask again now, so that the retry of a refused call may succeed.
    pub(crate) fn retry_now(&self) {
        self.wanted.notify_one();
    }

    /// Ends the waiting calls, because the session has ended.
    pub(crate) fn end(&self) {
        self.finish(Err(ResourceError::NotDone(NotDone::SessionEnded)));
    }

    /// Lets `submit` submit a call of `bytes` when the resource is open. If the timeout of calls passes
    /// before, the call ends with [`NotDone::UnknownKind`].
    pub(crate) fn call(
        self: &Arc<Self>,
        kind: CallKind,
        bytes: usize,
        submit: impl FnOnce(&Arc<OpenInstance>) -> Completion + Send + 'static,
    ) -> Completion {
        let (sender, completion) = Completion::new();
        // A command takes effect even if the program drops its future and its handle.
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

    /// Waits until the resource is open, within the timeout of calls.
    pub(crate) async fn until_open(self: Arc<Self>) -> Result<(), ResourceError> {
        let (sender, opened) = oneshot::channel();
        let then = move |opened: Result<&Arc<OpenInstance>, NotDone>| _ = sender.send(opened.map(drop));
        let _waiter = self.wait(0, self.session.operation_timeout(), PAUSE, Box::new(then));
        match opened.await.unwrap_or(Err(NotDone::SessionEnded)) {
            Ok(()) => {
                // The calls that have waited come first.
                let _ = self.is_drained.subscribe().wait_for(|is_drained| *is_drained).await;
                Ok(())
            }
            Err(NotDone::UnknownKind) => Err(self.error()),
            Err(why) => Err(ResourceError::NotDone(why)),
        }
    }

    /// Attaches a sink when the resource is open, before later calls are submitted. It has no timeout.
    pub(crate) fn events(self: &Arc<Self>, sink: EventSink) -> Subscription {
        let (attached, subscription) = oneshot::channel();
        let then = move |opened: Result<&Arc<OpenInstance>, NotDone>| {
            if let Ok(instance) = opened {
                // The receiver keeps the subscription.
                let _ = attached.send(instance.session.events(instance.id, sink));
            }
        };
        let waiter = self.wait(0, None, LONG_PAUSE, Box::new(then));
        Subscription::new(move || drop((waiter, subscription)))
    }

    /// Queues a waiter until the subscription is dropped.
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

    /// Passes the result to the waiters. They run without the lock, because they use the session.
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

/// The background task. It ends with the last handle or waiter.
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
            // A refused opening costs a log entry, and a query costs none.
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
    /// The session has ended, or the runtime has dropped this task.
    fn drop(&mut self) {
        if let Some(deferred) = self.deferred.upgrade() {
            deferred.end();
        }
    }
}
