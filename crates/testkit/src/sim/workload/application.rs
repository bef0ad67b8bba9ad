//! Runs a client's *application*, which is a set of workloads that use the real handles.
//!
//! The handles use a session that records their commands and query responses, so that the checks can verify
//! them.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use async_trait::async_trait;
use atomix_collections::legacy::map::op::Page;
use atomix_protocol::client::Consistency;
use atomix_protocol::{InstanceId, LocalTime, Sequence, SessionId};
use atomix_session::{
    Clock, Completion, CoreSession, EventSink, Outcome, RecoveringSession, Session, SessionEnd, SessionError,
    SessionState, SharedCore, Subscription,
};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::sim::checks::{Check, Invariant};
use crate::sim::nodes::client::ClientContext;
use crate::sim::run::random::{Component, Random};
use crate::sim::workload::programs;
use crate::sim::workload::programs::{Board, Task, User};

/// Program of one client. It ends with the session, unless the client recovers.
pub(crate) struct Application {
    pub(crate) line: Arc<RecordingSession>,
    /// The recovering client, if it is one.
    pub(crate) sessions: Option<Arc<RecoveringSession>>,
    pub(crate) board: Rc<RefCell<Board>>,
    tasks: Vec<Task>,
    /// Sequence numbers of its lock requests.
    pub(crate) contenders: Vec<Sequence>,
}

impl Application {
    pub(crate) fn new(seed: u64, line: Arc<RecordingSession>, shared: &ClientContext<'_>) -> Self {
        let board = Rc::<RefCell<Board>>::default();
        let mut random = Random::of(seed);
        let sessions = seed.is_multiple_of(2).then(|| RecoveringSession::new(line.clone()));
        let user = || User {
            session: sessions.clone().map_or::<Arc<dyn Session>, _>(line.clone(), |sessions| sessions),
            board: board.clone(),
            results: shared.results.clone(),
            random: Random::of(random.next()),
            settings: shared.settings.clone(),
        };
        let tasks = programs::start(shared.settings, user);
        Application { line, sessions, board, tasks, contenders: Vec::new() }
    }

    /// Whether the program continues in the next session, and still holds guards of the last one.
    pub(crate) fn delays_recovery(&self) -> bool {
        self.sessions.as_ref().is_some_and(|sessions| *sessions.guards().borrow() > 0)
    }

    /// The client has opened its next session. The program holds no guard of the last session.
    pub(crate) fn recover(&mut self, line: Arc<RecordingSession>) -> Check {
        let board = self.board.borrow();
        let guards = board.held.len() + board.shares.len() + board.forgotten;
        check!(Invariant::ClientRecovery, guards == 0, "the program still has {guards} guards")?;
        self.line = line.clone();
        self.contenders.clear();
        if let Some(sessions) = self.sessions.clone() {
            self.tasks.push(Box::pin(async move { sessions.follow(line).await }));
        }
        Ok(())
    }

    /// Polls all tasks once. They begin new operations only if the client is `active`.
    pub(crate) fn run(&mut self, active: bool) -> Check {
        self.board.borrow_mut().rests = !active;
        let mut cx = Context::from_waker(Waker::noop());
        self.tasks.retain_mut(|task| task.as_mut().poll(&mut cx).is_pending());
        self.board.borrow_mut().broken.take().map_or(Ok(()), Err)
    }

    /// Drops all guards and requests.
    pub(crate) fn leave(&mut self) {
        self.tasks.clear();
        self.board.replace(Board::default());
    }

    /// The changes of a watch add up to the content of the map.
    pub(crate) fn check_copy(&self, page: &Page) -> Check {
        let board = self.board.borrow();
        let Some((key, copy)) = &board.encoded_copy() else { return Ok(()) };
        let held = page.entries.iter().filter(|(held, _)| key.as_ref().is_none_or(|key| key.0 == held));
        let held: Vec<_> = held.map(|(key, entry)| (key, &entry.value, entry.version)).collect();
        let told: Vec<_> = copy.iter().map(|(key, at)| (&key.0, &at.value.0, at.version.index())).collect();
        check!(
            Invariant::EventDelivery,
            held == told,
            "a watch of {key:?} told of {told:?}, the map holds {held:?}"
        )
    }
}

/// Returns the seed of a client's program, if the client has one.
pub(crate) fn seed_of(seed: u64, client: usize, session: u64) -> Option<u64> {
    let mut random = Random::stream(seed, Component::Application, client as u64);
    random.chance(0.6).then(|| random.next() ^ session)
}

/// The time that a client reads. The simulator sets it before the client steps.
#[derive(Debug, Default)]
pub(crate) struct ClientClock(AtomicU64);

impl ClientClock {
    pub(crate) fn set(&self, now: LocalTime) {
        self.0.store(now.0, Ordering::Relaxed);
    }
}

#[async_trait]
impl Clock for ClientClock {
    fn now(&self) -> LocalTime {
        LocalTime(self.0.load(Ordering::Relaxed))
    }

    async fn sleep_until(&self, deadline: LocalTime) {
        poll_fn(|cx| {
            if self.now() >= deadline {
                return Poll::Ready(());
            }
            // This clock has no timers, and a set of futures polls only those that were woken.
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

/// An open session that records commands and answers.
#[derive(Debug)]
pub(crate) struct RecordingSession {
    session: CoreSession,
    /// Commands that the checks have not taken yet.
    pub(crate) submitted: Mutex<Vec<(Sequence, Bytes)>>,
    asked: Mutex<Vec<RecordedQuery>>,
}

/// A query whose answer is recorded before its handle gets it.
#[derive(Debug)]
struct RecordedQuery {
    query: Bytes,
    answer: Completion,
    handle: oneshot::Sender<Result<Outcome, SessionError>>,
}

impl RecordingSession {
    pub(crate) fn new(id: SessionId, shared: Arc<SharedCore>) -> Arc<Self> {
        let session = CoreSession::new(id, shared);
        Arc::new(RecordingSession { session, submitted: Mutex::default(), asked: Mutex::default() })
    }

    /// Gives the answers to the handles. Returns each query with its answer.
    pub(crate) fn take_answered(&self) -> Vec<(Bytes, Outcome)> {
        let mut cx = Context::from_waker(Waker::noop());
        let mut answered = Vec::new();
        let asked = std::mem::take(&mut *self.asked.lock());
        for mut asked in asked {
            let Poll::Ready(result) = Pin::new(&mut asked.answer).poll(&mut cx) else {
                self.asked.lock().push(asked);
                continue;
            };
            if let Ok(outcome) = &result {
                answered.push((asked.query, outcome.clone()));
            }
            // The handle may have dropped its future.
            let _ = asked.handle.send(result);
        }
        answered
    }
}

#[async_trait]
impl Session for RecordingSession {
    fn id(&self) -> SessionId {
        self.session.id()
    }

    fn submit(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        let body = command.clone();
        self.session.submit(command, &mut |sequence| {
            self.submitted.lock().push((sequence, body.clone()));
            numbered(sequence);
        })
    }

    fn submit_detached(&self, command: Bytes) {
        let now = self.now();
        let body = command.clone();
        // `CoreSession` does the same, but does not return the sequence number.
        if let Ok(sequence) = self.session.shared().with(|core| core.submit_detached(now, command)) {
            self.submitted.lock().push((sequence, body));
        }
    }

    fn query(&self, query: Bytes, consistency: Consistency) -> Completion {
        let answer = self.session.query(query.clone(), consistency);
        let (handle, completion) = Completion::new();
        self.asked.lock().push(RecordedQuery { query, answer, handle });
        completion
    }

    fn events(&self, instance: InstanceId, sink: EventSink) -> Subscription {
        self.session.events(instance, sink)
    }

    fn state(&self) -> SessionState {
        self.session.state()
    }

    fn states(&self) -> watch::Receiver<SessionState> {
        self.session.states()
    }

    fn end(&self) -> Option<SessionEnd> {
        self.session.end()
    }

    fn now(&self) -> LocalTime {
        self.session.now()
    }

    fn valid_until(&self) -> LocalTime {
        self.session.valid_until()
    }

    fn settled_at(&self) -> LocalTime {
        self.session.settled_at()
    }

    async fn sleep_until(&self, deadline: LocalTime) {
        self.session.sleep_until(deadline).await;
    }
}
