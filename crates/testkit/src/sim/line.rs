//! The session of a client's real handles. It records their commands and answers for the checks.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use async_trait::async_trait;
use atomix_protocol::client::Consistency;
use atomix_protocol::{InstanceId, LocalTime, Sequence, SessionId};
use atomix_session::{
    Clock, Completion, CoreSession, EventSink, Outcome, Session, SessionEnd, SessionError, SessionState,
    SharedCore, Subscription,
};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

/// The time that a client reads. The simulator sets it before the client steps.
#[derive(Debug, Default)]
pub(super) struct Shown(AtomicU64);

impl Shown {
    pub(super) fn set(&self, now: LocalTime) {
        self.0.store(now.0, Ordering::Relaxed);
    }
}

#[async_trait]
impl Clock for Shown {
    fn now(&self) -> LocalTime {
        LocalTime(self.0.load(Ordering::Relaxed))
    }

    async fn sleep_until(&self, deadline: LocalTime) {
        poll_fn(|_| if self.now() >= deadline { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}

/// An open session that records commands and answers.
#[derive(Debug)]
pub(super) struct Line {
    session: CoreSession,
    /// Commands that the checks have not taken yet.
    pub(super) submitted: Mutex<Vec<(Sequence, Bytes)>>,
    asked: Mutex<Vec<Asked>>,
}

/// A query whose answer is recorded before its handle gets it.
#[derive(Debug)]
struct Asked {
    query: Bytes,
    answer: Completion,
    handle: oneshot::Sender<Result<Outcome, SessionError>>,
}

impl Line {
    pub(super) fn new(id: SessionId, shared: Arc<SharedCore>) -> Arc<Self> {
        let session = CoreSession::new(id, shared);
        Arc::new(Line { session, submitted: Mutex::default(), asked: Mutex::default() })
    }

    /// Gives the answers to the handles. Returns each query with its answer.
    pub(super) fn take_answered(&self) -> Vec<(Bytes, Outcome)> {
        let (mut cx, mut answered) = (Context::from_waker(Waker::noop()), Vec::new());
        let asked = std::mem::take(&mut *self.asked.lock());
        for mut asked in asked {
            let Poll::Ready(result) = Pin::new(&mut asked.answer).poll(&mut cx) else {
                self.asked.lock().push(asked);
                continue;
            };
            answered.extend(result.clone().ok().map(|outcome| (asked.query, outcome)));
            // The handle may have dropped its future.
            let _ = asked.handle.send(result);
        }
        answered
    }
}

#[async_trait]
impl Session for Line {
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
        let (now, body) = (self.now(), command.clone());
        // `CoreSession` does the same, but does not return the sequence number.
        if let Ok(sequence) = self.session.shared().with(|core| core.submit_detached(now, command)) {
            self.submitted.lock().push((sequence, body));
        }
    }

    fn query(&self, query: Bytes, consistency: Consistency) -> Completion {
        let answer = self.session.query(query.clone(), consistency);
        let (handle, completion) = Completion::new();
        self.asked.lock().push(Asked { query, answer, handle });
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
