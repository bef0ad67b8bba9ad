//! The client core behind a lock, shared between the session's handles and the driver that owns the
//! connections.
//!
//! A handle calls the core directly, so a command gets its sequence number before the call returns. The
//! handle then wakes the driver, which carries out the core's outputs. The driver supplies the clock, but
//! this module decides when to read it.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use std::{fmt, vec};

use async_trait::async_trait;
use atomix_protocol::client::Consistency;
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::{ClusterId, Index, InstanceId, LocalTime, Sequence, SessionId};
use bytes::Bytes;
use tokio::sync::{Notify, oneshot, watch};

use crate::client::ascending::Ascending;
use crate::client::completion::Completion;
use crate::client::core::{Core, Input, Output};
use crate::client::held_back::HeldBack;
use crate::client::marks;
use crate::client::outcome::{NotDone, Outcome, SessionError};
use crate::client::session::{EventSink, Session, SessionEnd, SessionState, Subscription};

/// A monotonic clock that keeps counting while the machine is suspended.
#[async_trait]
pub trait Clock: Send + Sync + 'static {
    /// Returns the current time.
    fn now(&self) -> LocalTime;

    /// Waits until the clock reaches `deadline`.
    async fn sleep_until(&self, deadline: LocalTime);
}

type Completer = oneshot::Sender<Result<Outcome, SessionError>>;

/// The event sinks of each instance. Each sink has a unique number, which its subscription uses to remove it.
type Sinks = BTreeMap<InstanceId, Vec<(u64, EventSink)>>;

/// A client [`Core`] behind a lock, so that the session's handles can share it with the driver that performs
/// the I/O.
pub struct SharedCore {
    inner: Mutex<Inner>,
    wake: Notify,
    states: watch::Sender<SessionState>,
    opened: watch::Sender<Option<SessionId>>,
    clock: Arc<dyn Clock>,
    operation_timeout: Option<Duration>,
    command_bytes: usize,
}

/// The state that the lock protects. `commands` and `queries` hold a completer for each call that the core
/// accepted and whose result hasn't been delivered yet.
struct Inner {
    core: Core,
    commands: Ascending<Sequence, Completer>,
    queries: Ascending<u64, Completer>,
    sinks: Sinks,
    /// The number of the most recently registered sink.
    last_sink: u64,
    driver_stopped: bool,
    /// Whether the driver stopped because its runtime shut down while the session was open.
    has_lost_runtime: bool,
    /// The most recent reason why the client couldn't use a server.
    last_failure: String,
}

impl Inner {
    /// Delivers an event to the sinks of its instance, and moves any sinks that panic to `panicked`.
    fn deliver(
        &mut self,
        instance: InstanceId,
        index: Index,
        body: &Bytes,
        panicked: &mut Vec<(u64, EventSink)>,
    ) {
        // Events can still arrive for an instance whose handle was dropped.
        let Some(sinks) = self.sinks.get_mut(&instance) else { return };
        // A sink may run the application's `Deserialize` implementation. A panic there should close only that
        // sink's stream, not the whole session.
        let panics =
            |(_, sink): &mut (u64, EventSink)| catch_unwind(AssertUnwindSafe(|| sink(index, body))).is_err();
        panicked.extend(sinks.extract_if(.., panics));
    }
}

/// Removes and returns the events at the front of `outputs` that were published by the log entry at `index`.
fn take_events_at(index: Index, outputs: &mut vec::IntoIter<Output>) -> Vec<(InstanceId, Bytes)> {
    let mut events = Vec::new();
    while matches!(outputs.as_slice(), [Output::Event { index: of, .. }, ..] if *of == index)
        && let Some(Output::Event { instance, body, .. }) = outputs.next()
    {
        events.push((instance, body));
    }
    events
}

/// The time at which the driver must run its next loop iteration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    /// The clock reading at the end of the previous iteration.
    pub now: LocalTime,
    /// The deadline for the next iteration, or `None` if the driver only needs to wake up for a connection or
    /// a handle.
    pub at: Option<LocalTime>,
}

impl SharedCore {
    /// The message that `last_failure` returns until a failure is recorded.
    #[doc(hidden)]
    pub const NO_FAILURE: &str = "no server has answered";

    /// Wraps a new core so that it can be shared. Commands and queries from its handles time out after
    /// `operation_timeout`.
    pub fn new(core: Core, clock: Arc<dyn Clock>, operation_timeout: Option<Duration>) -> Arc<Self> {
        let states = watch::Sender::new(core.state());
        let command_bytes = core.command_bytes();
        let inner = Inner {
            core,
            commands: Ascending::default(),
            queries: Ascending::default(),
            sinks: Sinks::new(),
            last_sink: 0,
            driver_stopped: false,
            has_lost_runtime: false,
            last_failure: Self::NO_FAILURE.into(),
        };
        Arc::new(SharedCore {
            inner: Mutex::new(inner),
            wake: Notify::new(),
            states,
            opened: watch::Sender::new(None),
            clock,
            operation_timeout,
            command_bytes,
        })
    }

    /// Locks the core, calls `action` with it, and returns the result.
    pub fn with<T>(&self, action: impl FnOnce(&mut Core) -> T) -> T {
        action(&mut self.lock().core)
    }

    /// Runs one iteration of the driver's loop, passing inputs to the core until `next` returns `None`.
    ///
    /// You must pass the returned outputs to [`SharedCore::complete`].
    pub fn turn(&self, next: &mut dyn FnMut() -> Option<Input>) -> Vec<Output> {
        let mut inner = self.lock();
        // Read the clock before taking the inputs. Processing them may send a keep-alive, and the session's
        // validity is counted from this reading.
        let now = self.clock.now();
        while let Some(input) = next() {
            inner.core.step(now, input);
        }
        if inner.core.next_deadline().is_some_and(|deadline| deadline <= now) {
            inner.core.step(now, Input::Tick);
        }
        inner.core.drain(now)
    }

    /// Completes the commands and queries in `outputs` and delivers the events to their sinks. Returns the
    /// remaining outputs, which concern connections.
    ///
    /// The results are delivered while holding a single lock. Tasks that wake up in the meantime therefore
    /// submit their next commands together, once the lock is released. Otherwise, the driver and the tasks
    /// would alternate, at the cost of a thread switch for each command.
    pub fn complete(&self, outputs: Vec<Output>) -> Vec<Output> {
        // Dropping a sink may call the session, which takes the lock. Declaring this variable before the lock
        // guard ensures that the sinks are dropped after the lock is released.
        let mut panicked = Vec::new();
        let mut inner = self.lock();
        let sends = outputs.iter().filter(|output| matches!(output, Output::Send(..))).count();
        let mut rest = Vec::with_capacity(sends);
        let mut outputs = outputs.into_iter();
        while let Some(output) = outputs.next() {
            match output {
                Output::Completed(sequence, result) => {
                    if let Some(completer) = inner.commands.remove(sequence) {
                        let _ = completer.send(result);
                    }
                }
                Output::Answered(query, result) => {
                    if let Some(completer) = inner.queries.remove(query) {
                        let _ = completer.send(result);
                    }
                }
                Output::Event { instance, index, body } => {
                    let more = take_events_at(index, &mut outputs);
                    if more.is_empty() {
                        inner.deliver(instance, index, &body, &mut panicked);
                        continue;
                    }
                    for (instance, body) in
                        marks::around([(instance, body)].into_iter().chain(more).collect())
                    {
                        inner.deliver(instance, index, &body, &mut panicked);
                    }
                }
                // Publish the session's ID and state without holding the core's lock. A task may call the
                // session while it has borrowed the watch channel's value, which would otherwise deadlock.
                Output::Opened(session) => {
                    drop(inner);
                    self.opened.send_replace(Some(session));
                    inner = self.lock();
                }
                Output::State(state) => {
                    drop(inner);
                    self.states.send_replace(state);
                    inner = self.lock();
                }
                Output::Refused(why) => inner.last_failure = why,
                Output::Dial(..) | Output::Send(..) | Output::Close(_) | Output::Status(_) => {
                    rest.push(output)
                }
            }
        }
        rest
    }

    /// Returns the time at which the driver must run its next loop iteration, or `None` if the session has
    /// ended.
    pub fn due(&self) -> Option<Due> {
        let mut inner = self.lock();
        if !inner.core.state().is_final() {
            return Some(Due { now: self.clock.now(), at: inner.core.next_deadline() });
        }
        // Release the lock before dropping the sinks, because dropping one may call the session.
        let sinks = std::mem::take(&mut inner.sinks);
        drop(inner);
        drop(sinks);
        None
    }

    /// Returns the current time on the session's local clock.
    pub fn now(&self) -> LocalTime {
        self.clock.now()
    }

    /// Waits until a handle has submitted something that the driver needs to process.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Wakes the driver so that it runs another iteration of its loop.
    #[doc(hidden)]
    pub fn wake(&self) {
        self.wake.notify_one();
    }

    /// Returns a receiver for watching the session's ID, which is `None` until the session is open.
    pub fn opened(&self) -> watch::Receiver<Option<SessionId>> {
        self.opened.subscribe()
    }

    /// Returns a receiver for watching the session's state, as its handles see it.
    pub fn states(&self) -> watch::Receiver<SessionState> {
        self.states.subscribe()
    }

    /// Returns the most recent reason why the client couldn't use a server.
    pub fn last_failure(&self) -> String {
        self.lock().last_failure.clone()
    }

    /// Records a reason why the client couldn't use a server.
    pub fn note_failure(&self, why: String) {
        self.lock().last_failure = why;
    }

    /// Reports that the machine and its clock may have been paused for the duration `missed`.
    ///
    /// Tasks that are waiting for a deadline wake up and check the clock again.
    pub fn add_missed_time(&self, missed: Duration) {
        self.lock().core.add_missed_time(missed);
        self.states.send_modify(|_| ());
    }

    /// Starts closing the session, without waiting for it to close.
    pub fn close(&self) {
        let now = self.clock.now();
        self.lock().core.close(now);
        self.wake.notify_one();
    }

    /// Prepares the final messages to send when the application exits, including the request to close the
    /// session.
    pub fn close_at_once(&self) {
        let now = self.clock.now();
        self.lock().core.close_at_once(now);
    }

    /// Records that the driver's runtime is shutting down, unless the session has already ended.
    pub fn note_runtime_shutdown(&self) {
        let mut inner = self.lock();
        inner.has_lost_runtime = !inner.core.state().is_final();
    }

    /// Records that the driver has stopped. Pending commands fail as *unknown*, and no more events are
    /// delivered.
    pub fn abandon(&self) {
        let mut inner = self.lock();
        inner.driver_stopped = true;
        let waiting = (std::mem::take(&mut inner.commands), std::mem::take(&mut inner.queries));
        let sinks = std::mem::take(&mut inner.sinks);
        drop(inner);
        drop((waiting, sinks));
        self.states.send_if_modified(|state| {
            let ends = !state.is_final();
            if ends {
                *state = SessionState::Expired;
            }
            ends
        });
        self.wake.notify_one();
    }

    /// Removes a sink. The sink is dropped after the lock is released, because dropping it may call the
    /// session.
    fn unsubscribe(&self, instance: InstanceId, number: u64) {
        let mut inner = self.lock();
        let Some(sinks) = inner.sinks.get_mut(&instance) else { return };
        let place = sinks.iter().position(|(of, _)| *of == number);
        let sink = place.map(|place| sinks.remove(place));
        if sinks.is_empty() {
            inner.sinks.remove(&instance);
        }
        drop(inner);
        drop(sink);
    }

    /// Cancels a query if it is still queued.
    fn withdraw(&self, query: u64) {
        let now = self.clock.now();
        let mut inner = self.lock();
        if inner.core.cancel_queued(now, query) {
            inner.queries.remove(query);
            drop(inner);
            // Later queries or results may have been waiting only for this query.
            self.wake.notify_one();
        }
    }

    fn deadline(&self, now: LocalTime) -> Option<LocalTime> {
        self.operation_timeout.map(|timeout| now + timeout)
    }

    /// Starts a command or query. Runs `begin` under the lock to pass the call to the core, and then wakes
    /// the driver.
    fn request(
        self: &Arc<Self>,
        begin: impl FnOnce(&mut Inner, LocalTime, Completer) -> Result<(), NotDone>,
    ) -> Completion {
        let now = self.clock.now();
        let (completer, completion) = Completion::new();
        let mut inner = self.lock();
        let begun = if inner.has_lost_runtime {
            Err(NotDone::RuntimeShutDown)
        } else if inner.driver_stopped {
            Err(NotDone::SessionEnded)
        } else {
            begin(&mut inner, now, completer)
        };
        drop(inner);
        if let Err(reason) = begun {
            return Completion::ready(Err(SessionError::NotDone(reason)));
        }
        HeldBack::wake_or_hold(self);
        completion
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // Ignore poisoning, because a sink that panics leaves the state consistent.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for SharedCore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedCore").field("state", &*self.states.borrow()).finish_non_exhaustive()
    }
}

/// A [`Session`] that is backed by a [`SharedCore`].
///
/// Dropping the last reference closes the session without waiting for the cluster to respond.
#[derive(Debug)]
pub struct CoreSession {
    id: SessionId,
    shared: Arc<SharedCore>,
}

impl CoreSession {
    /// Creates the handle for a session that the core has opened.
    #[must_use]
    pub fn new(id: SessionId, shared: Arc<SharedCore>) -> Self {
        CoreSession { id, shared }
    }

    /// Returns the core that the session shares with its driver.
    #[must_use]
    pub fn shared(&self) -> &SharedCore {
        &self.shared
    }
}

#[async_trait]
impl Session for CoreSession {
    fn id(&self) -> SessionId {
        self.id
    }

    fn submit(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        self.shared.request(|inner, now, completer| {
            let sequence = inner.core.submit(now, command, self.shared.deadline(now))?;
            // The driver needs the lock that we are holding before it can transmit the command, so `numbered`
            // is guaranteed to run first.
            numbered(sequence);
            inner.commands.insert(sequence, completer);
            Ok(())
        })
    }

    fn submit_reserved(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        self.shared.request(|inner, now, completer| {
            let sequence = inner.core.submit_reserved(now, command, self.shared.deadline(now))?;
            numbered(sequence);
            inner.commands.insert(sequence, completer);
            Ok(())
        })
    }

    fn command_bytes(&self) -> usize {
        self.shared.command_bytes
    }

    fn operation_timeout(&self) -> Option<Duration> {
        self.shared.operation_timeout
    }

    fn submit_detached(&self, command: Bytes) {
        let now = self.shared.clock.now();
        // There is no caller to report an error to. If the command was meant to release something and is
        // rejected, the cluster still releases it when the session ends.
        let _ = self.shared.lock().core.submit_detached(now, command);
        self.shared.wake.notify_one();
    }

    fn query(&self, query: Bytes, consistency: Consistency) -> Completion {
        let mut queued = None;
        let completion = self.shared.request(|inner, now, completer| {
            let number = inner.core.query(now, query, consistency, self.shared.deadline(now))?;
            inner.queries.insert(number, completer);
            queued = inner.core.is_queued(number).then_some(number);
            Ok(())
        });
        let Some(number) = queued else { return completion };
        // Cancel the query if its caller drops the future while it is still queued. Under overload, abandoned
        // queries would otherwise delay the others.
        let shared = Arc::downgrade(&self.shared);
        completion.withdrawn_by(Subscription::new(move || {
            if let Some(shared) = shared.upgrade() {
                shared.withdraw(number);
            }
        }))
    }

    fn events(&self, instance: InstanceId, sink: EventSink) -> Subscription {
        let mut inner = self.shared.lock();
        if inner.driver_stopped || inner.core.state().is_final() {
            drop(inner);
            drop(sink);
            return Subscription::new(|| ());
        }
        inner.last_sink += 1;
        let number = inner.last_sink;
        inner.sinks.entry(instance).or_default().push((number, sink));
        drop(inner);
        let shared = Arc::downgrade(&self.shared);
        Subscription::new(move || {
            if let Some(shared) = Weak::upgrade(&shared) {
                shared.unsubscribe(instance, number);
            }
        })
    }

    fn state(&self) -> SessionState {
        // When a session ends, its calls fail before the final state is published. Check the core first, so
        // that a caller who got such an error never sees the session as still open.
        let state = self.shared.with(|core| core.state());
        if state.is_final() { state } else { *self.shared.states.borrow() }
    }

    fn states(&self) -> watch::Receiver<SessionState> {
        self.shared.states()
    }

    fn end(&self) -> Option<SessionEnd> {
        if self.shared.lock().has_lost_runtime {
            return Some(SessionEnd::RuntimeShutDown);
        }
        // Use a separate statement to release the lock, because `self.state()` takes it again.
        let end = self.shared.with(|core| core.end());
        end.or_else(|| self.state().is_final().then_some(SessionEnd::Expired))
    }

    fn now(&self) -> LocalTime {
        self.shared.clock.now()
    }

    fn valid_until(&self) -> LocalTime {
        self.shared.lock().core.valid_until()
    }

    fn missing_right(&self) -> Option<MissingRight> {
        self.shared.lock().core.missing_right().cloned()
    }

    fn set_outlived(&self, is_outlived: bool) {
        self.shared.lock().core.set_outlived(is_outlived);
    }

    fn begin_closing(&self) {
        self.shared.close();
    }

    fn cluster(&self) -> Option<ClusterId> {
        self.shared.lock().core.cluster()
    }

    fn settled_at(&self) -> LocalTime {
        self.shared.lock().core.settled_at()
    }

    async fn sleep_until(&self, deadline: LocalTime) {
        self.shared.clock.sleep_until(deadline).await;
    }
}

impl Drop for CoreSession {
    fn drop(&mut self) {
        self.shared.close();
    }
}
