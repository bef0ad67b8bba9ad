//! Tests of session recovery, with scripted sessions, a manual clock and a minimal executor.

mod deadlines;
mod second_occurrence;

use std::sync::atomic::AtomicUsize;
use std::task::{Context, Wake, Waker};

use tokio::sync::oneshot;

use super::*;
use crate::client::outcome::{Outcome, SessionError};

/// How long a call can wait for a new session.
const LIMIT: Duration = Duration::from_secs(30);
const SECOND: Duration = Duration::from_secs(1);
const CALL_BYTES: usize = 10;

type CallResult = Result<Outcome, SessionError>;

/// The clock and the background tasks, which all sessions of a client share.
#[derive(Default)]
struct Runtime {
    now: Mutex<LocalTime>,
    /// Each task, with a flag that says whether it was canceled.
    tasks: Mutex<Vec<(Task, Arc<AtomicBool>)>>,
}

/// A session that accepts calls until it ends, and leaves it to the test to complete them.
struct ScriptedSession {
    runtime: Arc<Runtime>,
    states: watch::Sender<SessionState>,
    calls: Mutex<Vec<oneshot::Sender<CallResult>>>,
}

impl ScriptedSession {
    fn open(runtime: &Arc<Runtime>) -> Arc<Self> {
        let states = watch::Sender::new(SessionState::Connected);
        Arc::new(ScriptedSession { runtime: runtime.clone(), states, calls: Mutex::default() })
    }

    fn complete_calls(&self, result: &CallResult) {
        for call in locked(&self.calls).drain(..) {
            let _ = call.send(result.clone());
        }
    }
}

#[async_trait]
impl Session for ScriptedSession {
    fn id(&self) -> SessionId {
        SessionId(1)
    }

    fn submit(&self, _: Bytes, _: &mut dyn FnMut(Sequence)) -> Completion {
        if self.state().is_final() {
            return Completion::ready(not_done(NotDone::SessionEnded));
        }
        let (sender, completion) = Completion::new();
        locked(&self.calls).push(sender);
        completion
    }

    fn submit_detached(&self, _: Bytes) {}

    fn query(&self, query: Bytes, _: Consistency) -> Completion {
        self.submit(query, &mut |_| ())
    }

    fn events(&self, _: InstanceId, _: EventSink) -> Subscription {
        Subscription::new(|| ())
    }

    fn state(&self) -> SessionState {
        *self.states.borrow()
    }

    fn states(&self) -> watch::Receiver<SessionState> {
        self.states.subscribe()
    }

    fn now(&self) -> LocalTime {
        *locked(&self.runtime.now)
    }

    fn valid_until(&self) -> LocalTime {
        LocalTime::ZERO
    }

    async fn sleep_until(&self, deadline: LocalTime) {
        poll_fn(|_| if self.now() < deadline { Poll::Pending } else { Poll::Ready(()) }).await;
    }

    fn spawn(&self, task: Task) -> Subscription {
        let is_canceled = Arc::new(AtomicBool::new(false));
        locked(&self.runtime.tasks).push((task, is_canceled.clone()));
        Subscription::new(move || is_canceled.store(true, Ordering::Relaxed))
    }
}

/// A recovering client and its current session.
struct Rig {
    runtime: Arc<Runtime>,
    session: Arc<ScriptedSession>,
    client: Arc<RecoveringSession>,
}

impl Rig {
    /// Creates a client that has room for exactly one waiting call.
    fn new() -> Self {
        Rig::with_room_for(1)
    }

    fn with_room_for(waiting_calls: usize) -> Self {
        let runtime = Arc::default();
        let session = ScriptedSession::open(&runtime);
        let policy = RecoveryPolicy {
            ignores_guards: false,
            calls: Some(LIMIT),
            waiting_bytes: waiting_calls * waiting_size(CALL_BYTES),
        };
        Rig { runtime, client: RecoveringSession::with_policy(session.clone(), policy), session }
    }

    fn call(&self, kind: CallKind) -> Caller<Completion> {
        let client = Arc::downgrade(&self.client);
        Caller::new(self.client.submit_across_sessions(kind, CALL_BYTES, move || {
            client.upgrade().expect("the client exists").current().submit(Bytes::new(), &mut |_| ())
        }))
    }

    /// Ends the current session before it sent any of its calls.
    fn expire(&self) {
        self.session.states.send_replace(SessionState::Expired);
        self.session.complete_calls(&not_done(NotDone::SessionEnded));
    }

    /// Opens the next session. The client is reopening its resources until the returned future is polled.
    fn start_recovery(&mut self) -> impl Future<Output = ()> + use<> {
        self.session = ScriptedSession::open(&self.runtime);
        self.client.follow(self.session.clone())
    }

    fn recover(&mut self) {
        assert_eq!(Caller::new(self.start_recovery()).poll(), Some(()));
    }

    /// Returns the number of unanswered calls in the current session.
    fn submitted(&self) -> usize {
        locked(&self.session.calls).len()
    }

    /// Advances the clock, and then runs the background tasks.
    fn advance(&self, time: Duration) {
        let now = self.client.now() + time;
        *locked(&self.runtime.now) = now;
        // One task can start or wake another, so poll all of them several times.
        for _ in 0..3 {
            let mut tasks = std::mem::take(&mut *locked(&self.runtime.tasks));
            tasks.retain_mut(|(task, is_canceled)| {
                !is_canceled.load(Ordering::Relaxed)
                    && task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending()
            });
            locked(&self.runtime.tasks).extend(tasks);
        }
    }
}

/// The application's task that awaits a future. Like a real task, it only runs again after it was woken.
struct Caller<F> {
    future: Pin<Box<F>>,
    wakeups: Arc<Wakeups>,
}

struct Wakeups(AtomicUsize);

impl Wake for Wakeups {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl<F: Future> Caller<F> {
    fn new(future: F) -> Self {
        Caller { future: Box::pin(future), wakeups: Arc::new(Wakeups(AtomicUsize::new(1))) }
    }

    /// Returns the future's output, or `None` if it is still pending.
    fn poll(&mut self) -> Option<F::Output> {
        if self.wakeups.0.swap(0, Ordering::Relaxed) == 0 {
            return None;
        }
        match self.future.as_mut().poll(&mut Context::from_waker(&self.wakeups.clone().into())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }
}

fn not_done(reason: NotDone) -> CallResult {
    Err(SessionError::NotDone(reason))
}

fn outcome() -> Outcome {
    Outcome { index: atomix_protocol::Index(7), body: Bytes::new() }
}
