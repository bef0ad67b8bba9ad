//! Carries calls over from an ended session to the next one, as long as their deadline hasn't passed (S14).
//!
//! A call is carried over only if it definitely had no effect in the ended session. The calls are submitted
//! to the new session in the order in which the application made them, whether or not it is polling their
//! futures.

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

use atomix_protocol::LocalTime;

use super::{RecoveringSession, locked};
use crate::client::completion::Completion;
use crate::client::outcome::{NotDone, Outcome, SessionError};
use crate::client::session::{Session, Subscription};

/// Whether a call is a command or a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallKind {
    /// A call that may change something. Dropping its future doesn't cancel it.
    Command,
    /// A call that only reads. Dropping its future cancels it.
    Query,
}

/// A function that submits a call in whichever session currently has the call's resource open.
pub(super) type Submit = Box<dyn Fn() -> Completion + Send + Sync>;

/// A client's unfinished recoverable calls.
///
/// To avoid deadlocks, always lock the table first, then a call, and then a session.
#[derive(Default)]
pub(super) struct Calls {
    table: Mutex<CallTable>,
    /// The total size of the unfinished calls that had to wait for a session.
    waiting_bytes: Arc<AtomicUsize>,
}

#[derive(Default)]
struct CallTable {
    /// The number of the most recent call.
    last: u64,
    calls: BTreeMap<u64, Arc<PendingCall>>,
    /// Whether the client is reopening its resources in a new session. In the meantime, new calls queue up
    /// behind the ones that are already waiting.
    is_reopening: bool,
}

struct PendingCall {
    number: u64,
    kind: CallKind,
    /// Whether this is a command that was submitted while the application held a guard. Such a command may
    /// have relied on the guard, so it never moves to a new session.
    is_guarded: bool,
    bytes: usize,
    deadline: Option<LocalTime>,
    submit: Submit,
    state: Mutex<CallState>,
}

struct CallState {
    stage: CallStage,
    waker: Option<Waker>,
    /// Set the first time that the call has to wait for a session.
    wait: Option<Wait>,
}

enum CallStage {
    Waiting,
    Submitted(Completion),
    Ended(Result<Outcome, SessionError>),
    /// The result was returned to the caller. Also serves as a placeholder while a new call is set up.
    Taken,
}

/// The deadline timer of a call that had to wait, and the call's share of `Calls::waiting_bytes`. Dropping
/// this value releases both.
struct Wait {
    _timer: Option<Subscription>,
    bytes: usize,
    waiting_bytes: Arc<AtomicUsize>,
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.waiting_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

fn not_done(reason: NotDone) -> CallStage {
    CallStage::Ended(Err(SessionError::NotDone(reason)))
}

impl Calls {
    pub(super) fn begin(
        &self,
        client: &Arc<RecoveringSession>,
        kind: CallKind,
        bytes: usize,
        submit: Submit,
    ) -> RecoverableCall {
        let deadline = client.policy.calls.map(|limit| client.now() + limit);
        let is_guarded = kind == CallKind::Command && client.holds_guards();
        let mut table = locked(&self.table);
        table.last += 1;
        let state = Mutex::new(CallState { stage: CallStage::Taken, waker: None, wait: None });
        let call =
            Arc::new(PendingCall { number: table.last, kind, is_guarded, bytes, deadline, submit, state });
        table.calls.insert(call.number, call.clone());
        let mut state = locked(&call.state);
        if table.is_reopening && !is_guarded {
            call.wait(&mut state, client);
        } else {
            state.stage = CallStage::Submitted((call.submit)());
            call.settle(&mut state, client);
        }
        drop(state);
        RecoverableCall { call, client: client.clone(), has_caller: true }
    }

    /// Makes new calls wait until [`Calls::resume`] is called.
    pub(super) fn suspend(&self) {
        locked(&self.table).is_reopening = true;
    }

    pub(super) fn is_reopening(&self) -> bool {
        locked(&self.table).is_reopening
    }

    /// Submits the waiting calls in their original order. Called once the client has reopened its resources.
    pub(super) fn resume(&self, client: &Arc<RecoveringSession>) {
        let now = client.now();
        let mut table = locked(&self.table);
        table.is_reopening = false;
        table.decide(client, |call| {
            // Don't rely on the call's timer. If nobody polled the call's future, we only now learn that the
            // call has to wait, so its timer has just started.
            let is_late = call.deadline.is_some_and(|deadline| deadline <= now);
            if is_late { not_done(NotDone::Recovering) } else { CallStage::Submitted((call.submit)()) }
        });
    }

    /// Fails the waiting calls. Called when no new session is expected soon.
    pub(super) fn refuse(&self, client: &Arc<RecoveringSession>) {
        locked(&self.table).decide(client, |_| not_done(NotDone::SessionEnded));
    }

    fn remove(&self, call: &PendingCall) {
        let removed = locked(&self.table).calls.remove(&call.number);
        drop(removed);
    }
}

impl CallTable {
    /// Moves each waiting call to the stage that `next` returns, in call order, and wakes all callers.
    fn decide(&self, client: &Arc<RecoveringSession>, next: impl Fn(&PendingCall) -> CallStage) {
        for call in self.calls.values() {
            let mut state = locked(&call.state);
            call.settle(&mut state, client);
            if matches!(state.stage, CallStage::Waiting) {
                state.stage = next(call);
            }
            if let Some(waker) = state.waker.take() {
                waker.wake();
            }
        }
    }
}

impl PendingCall {
    /// Processes the session's result for this call if it has arrived. This lets a call make progress even
    /// when its future isn't being polled.
    fn settle(self: &Arc<Self>, state: &mut CallState, client: &Arc<RecoveringSession>) {
        if let CallStage::Submitted(completion) = &mut state.stage
            && let Some(result) = completion.try_take()
        {
            self.take_result(state, client, result);
        }
    }

    fn take_result(
        self: &Arc<Self>,
        state: &mut CallState,
        client: &Arc<RecoveringSession>,
        result: Result<Outcome, SessionError>,
    ) {
        match result {
            Err(SessionError::NotDone(NotDone::SessionEnded)) => self.wait(state, client),
            result => state.stage = CallStage::Ended(result),
        }
    }

    /// Makes the call wait for the next session. Fails the call instead if it is guarded, if no new session
    /// is expected, or if too many bytes are already waiting.
    fn wait(self: &Arc<Self>, state: &mut CallState, client: &Arc<RecoveringSession>) {
        state.stage = if self.is_guarded || !client.is_worth_waiting() {
            not_done(NotDone::SessionEnded)
        } else if self.begin_wait(state, client) {
            CallStage::Waiting
        } else {
            not_done(NotDone::Busy)
        };
    }

    /// Adds the call to the waiting bytes and starts its timer, unless it already waited before. Returns
    /// `false` if the call would exceed the limit on waiting bytes.
    fn begin_wait(self: &Arc<Self>, state: &mut CallState, client: &Arc<RecoveringSession>) -> bool {
        if state.wait.is_some() {
            return true;
        }
        let waiting_bytes = client.calls.waiting_bytes.clone();
        let before = waiting_bytes.fetch_add(self.bytes, Ordering::Relaxed);
        let wait = Wait { _timer: self.start_timer(client), bytes: self.bytes, waiting_bytes };
        if before + self.bytes > client.policy.waiting_bytes {
            // Dropping `wait` subtracts its bytes again and stops its timer.
            return false;
        }
        state.wait = Some(wait);
        true
    }

    fn start_timer(self: &Arc<Self>, client: &Arc<RecoveringSession>) -> Option<Subscription> {
        let deadline = self.deadline?;
        let session = client.current();
        let call = Arc::downgrade(self);
        let weak_client = Arc::downgrade(client);
        Some(client.spawn(Box::pin(async move {
            session.sleep_until(deadline).await;
            if let (Some(call), Some(client)) = (Weak::upgrade(&call), Weak::upgrade(&weak_client)) {
                call.time_out(&client);
            }
        })))
    }

    fn time_out(self: &Arc<Self>, client: &Arc<RecoveringSession>) {
        let mut state = locked(&self.state);
        self.settle(&mut state, client);
        match (&state.stage, self.kind) {
            (CallStage::Waiting, _) => state.stage = not_done(NotDone::Recovering),
            (CallStage::Submitted(_), CallKind::Query) => state.stage = not_done(NotDone::TimedOut),
            (CallStage::Submitted(_), CallKind::Command) => {
                state.stage =
                    CallStage::Ended(Err(SessionError::Unknown("no answer before the deadline".into())));
            }
            (CallStage::Ended(_) | CallStage::Taken, _) => {}
        }
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }
}

/// The caller's handle to a call that can move to the next session.
pub(crate) struct RecoverableCall {
    call: Arc<PendingCall>,
    client: Arc<RecoveringSession>,
    /// `false` if the caller dropped its future and a background task is polling the call instead.
    has_caller: bool,
}

impl RecoverableCall {
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Outcome, SessionError>> {
        let mut state = locked(&self.call.state);
        if let CallStage::Submitted(completion) = &mut state.stage
            && let Poll::Ready(result) = Pin::new(completion).poll(cx)
        {
            self.call.take_result(&mut state, &self.client, result);
        }
        match std::mem::replace(&mut state.stage, CallStage::Taken) {
            CallStage::Ended(result) => Poll::Ready(result),
            stage => {
                state.stage = stage;
                state.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for RecoverableCall {
    /// Hands an unfinished command to a background task. Dropping the future must not cancel a command, even
    /// if the command is waiting for a session or may still have to.
    fn drop(&mut self) {
        let mut state = locked(&self.call.state);
        self.call.settle(&mut state, &self.client);
        let may_wait = matches!(state.stage, CallStage::Waiting | CallStage::Submitted(_));
        drop(state);
        if may_wait && self.has_caller && self.call.kind == CallKind::Command {
            let mut call =
                RecoverableCall { call: self.call.clone(), client: self.client.clone(), has_caller: false };
            self.client.spawn(Box::pin(async move { drop(poll_fn(|cx| call.poll(cx)).await) })).detach();
        } else {
            self.client.calls.remove(&self.call);
        }
    }
}

impl fmt::Debug for RecoverableCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecoverableCall").field("kind", &self.call.kind).finish_non_exhaustive()
    }
}
