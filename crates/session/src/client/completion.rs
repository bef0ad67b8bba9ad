//! The future that resolves to the result of a command or query.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::oneshot;

use crate::client::outcome::{NotDone, Outcome, SessionError};
use crate::client::recovery::{RecoverableCall, RecoveringSession};
use crate::client::session::Subscription;

/// A future that resolves to the result of a command or query.
///
/// Dropping the future doesn't cancel a command.
#[derive(Debug)]
pub struct Completion {
    source: Source,
    /// The client that made the call, if it supports session recovery.
    client: Option<Arc<RecoveringSession>>,
    /// Cancels a query that is still queued when this future is dropped.
    _queued: Option<Subscription>,
}

#[derive(Debug)]
enum Source {
    /// A call that was submitted in one particular session.
    Session(oneshot::Receiver<Result<Outcome, SessionError>>),
    /// A call that can move to the next session if the current one ends.
    Recoverable(RecoverableCall),
}

impl Completion {
    /// Creates a completion, along with the sender that provides its result.
    #[must_use]
    pub fn new() -> (oneshot::Sender<Result<Outcome, SessionError>>, Self) {
        let (sender, receiver) = oneshot::channel();
        (sender, Completion { source: Source::Session(receiver), client: None, _queued: None })
    }

    /// Creates a completion that resolves immediately to `result`.
    #[must_use]
    pub fn ready(result: Result<Outcome, SessionError>) -> Self {
        let (sender, completion) = Self::new();
        let _ = sender.send(result);
        completion
    }

    /// Associates the completion with the client that submitted the command.
    ///
    /// If the command fails because its session ended, the error can then tell you whether a retry in the
    /// client's next session may succeed.
    #[must_use]
    pub fn of(self, client: Option<Arc<RecoveringSession>>) -> Self {
        Completion { client, ..self }
    }

    pub(crate) fn recoverable(call: RecoverableCall) -> Self {
        Completion { source: Source::Recoverable(call), client: None, _queued: None }
    }

    /// Ties `queued` to this future, so that dropping the future also cancels a query that is still queued.
    #[doc(hidden)]
    #[must_use]
    pub fn withdrawn_by(self, queued: Subscription) -> Self {
        Completion { _queued: Some(queued), ..self }
    }

    /// Takes the result if it has arrived, without replacing the waker that an earlier poll registered.
    /// Always returns `None` for a recoverable call.
    pub(crate) fn try_take(&mut self) -> Option<Result<Outcome, SessionError>> {
        let Source::Session(receiver) = &mut self.source else { return None };
        match receiver.try_recv() {
            Ok(result) => Some(result),
            Err(oneshot::error::TryRecvError::Empty) => None,
            Err(oneshot::error::TryRecvError::Closed) => Some(Err(driver_stopped())),
        }
    }
}

fn driver_stopped() -> SessionError {
    SessionError::Unknown("the client's background task has stopped".into())
}

impl Future for Completion {
    type Output = Result<Outcome, SessionError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let result = match &mut self.source {
            Source::Session(receiver) => {
                ready!(Pin::new(receiver).poll(cx)).unwrap_or_else(|_| Err(driver_stopped()))
            }
            Source::Recoverable(call) => ready!(call.poll(cx)),
        };
        Poll::Ready(match (result, &self.client) {
            // The session only knows that it ended. Ask the client whether a new session will follow.
            (Err(SessionError::NotDone(NotDone::SessionEnded)), Some(client)) => {
                Err(SessionError::NotDone(client.refusal()))
            }
            (result, _) => result,
        })
    }
}
