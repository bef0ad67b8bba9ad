//! Calls that wait for the next session, within their timeout (S14).
//!
//! Only a call that the ended session has certainly not done goes on. The next session gets these calls in
//! the order in which the program has made them, whether or not it polls their futures.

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

/// Submits a call in the session in which its resource is open now.
pub(super) type Submit = Box<dyn Fn() -> Completion + Send + Sync>;

/// The calls of one client that have no result yet. Lock order: the table, then a call, then a session.
#[derive(Default)]
pub(super) struct Calls {
    table: Mutex<CallTable>,
    /// Bytes of the calls that have had to wait for a session.
    waiting_bytes: Arc<AtomicUsize>,
}

#[derive(Default)]
struct CallTable {
    /// The last number of a call.
    last: u64,
    calls: BTreeMap<u64, Arc<PendingCall>>,
    /// Whether the client is opening its resources in a new session. New calls then wait behind the earlier
    /// ones.
    is_reopening: bool,
}

struct PendingCall {
    number: u64,
    kind: CallKind,
    /// Whether it is a command of a client that held a guard. The guard may have protected it, so it ends
    /// with its session.
    is_guarded: bool,
    bytes: usize,
    deadline: Option<LocalTime>,
    submit: Submit,
    state: Mutex<CallState>,
}

struct CallState {
    stage: CallStage,
    waker: Option<Waker>,
    /// Set once the call has had to wait for a session.
    wait: Option<Wait>,
}

enum CallStage {
    Waiting,
    Submitted(Completion),
    Ended(Result<Outcome, SessionError>),
    /// The caller has the result.
    Taken,
}

/// The timer of a call that has had to wait, and its share of the waiting bytes.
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

    /// Makes new calls wait, until [`Calls::resume`].
    pub(super) fn suspend(&self) {
        locked(&self.table).is_reopening = true;
    }

    pub(super) fn is_reopening(&self) -> bool {
        locked(&self.table).is_reopening
    }

    /// Submits the waiting calls in their order, because their resources are open again.
    pub(super) fn resume(&self, client: &Arc<RecoveringSession>) {
        let mut table = locked(&self.table);
        table.is_reopening = false;
        table.decide(client, |call| CallStage::Submitted((call.submit)()));
    }

    /// Ends the waiting calls, because no session will open soon.
    pub(super) fn refuse(&self, client: &Arc<RecoveringSession>) {
        locked(&self.table).decide(client, |_| not_done(NotDone::SessionEnded));
    }

    fn remove(&self, call: &PendingCall) {
        let removed = locked(&self.table).calls.remove(&call.number);
        drop(removed);
    }
}

impl CallTable {
    /// Gives each waiting call its next stage.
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
    /// Takes the result of the session, if it is there.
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

    /// Lets the call wait for the next session, if one may come and the call has room.
    fn wait(self: &Arc<Self>, state: &mut CallState, client: &Arc<RecoveringSession>) {
        state.stage = if self.is_guarded || !client.is_worth_waiting() {
            not_done(NotDone::SessionEnded)
        } else if self.begin_wait(state, client) {
            CallStage::Waiting
        } else {
            not_done(NotDone::Busy)
        };
    }

    /// Counts the call's bytes and starts its timer, unless that was done before. Returns whether the call
    /// has room.
    fn begin_wait(self: &Arc<Self>, state: &mut CallState, client: &Arc<RecoveringSession>) -> bool {
        if state.wait.is_some() {
            return true;
        }
        let waiting_bytes = client.calls.waiting_bytes.clone();
        let before = waiting_bytes.fetch_add(self.bytes, Ordering::Relaxed);
        let wait = Wait { _timer: self.start_timer(client), bytes: self.bytes, waiting_bytes };
        if before + self.bytes > client.policy.waiting_bytes {
            // Dropping `wait` gives its bytes back, and stops its timer.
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

/// The caller's end of a call.
pub(crate) struct RecoverableCall {
    call: Arc<PendingCall>,
    client: Arc<RecoveringSession>,
    /// False if a background task stands in for a caller that has dropped its future.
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
    /// A command that waits for a session, or may have to, must still take effect. So a background task
    /// awaits it.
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
