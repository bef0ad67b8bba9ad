//! Runs on clients: the forms of a fenced command, and the announcement that precedes it.

use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use atomix_session::{Completion, Session};
use bytes::Bytes;

use crate::wire::fencing::{self as wire, FencingToken};
use crate::wire::marks::marked_operation;

/// A value that carries a fencing token, such as a lock guard.
pub trait Fencing {
    /// Returns the fencing token, together with the ID of the lock that issued it.
    fn fencing_token(&self) -> FencingToken;
}

/// Lets you use a token without its guard, for example after sending the token to another process.
impl Fencing for FencingToken {
    fn fencing_token(&self) -> FencingToken {
        *self
    }
}

/// A handle whose commands can carry a fencing token.
///
/// The [`#[resource]`](crate::resource) attribute implements this trait for the handle that it generates.
pub trait FencedHandle {
    /// Returns a handle to the same resource whose commands carry the fencing token of `guard`.
    ///
    /// The servers reject these commands once the lock has a newer holder. See
    /// [`Handle::fenced`](crate::Handle::fenced) for details.
    #[must_use]
    fn fenced(&self, guard: &impl Fencing) -> Self;
}

/// The form in which a command asks the lock.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Form {
    /// The command is a [`Fenced`](crate::fencing::Fenced) operation, which has its token.
    Marked,
    /// The command is any other.
    Wrapped(FencingToken),
}

impl Form {
    /// Converts an encoded command to this form.
    pub(crate) fn of(self, command: Bytes) -> Bytes {
        match self {
            Form::Marked => marked_operation(command),
            Form::Wrapped(token) => wire::wrap(token, &command),
        }
    }
}

/// Whether the servers have accepted the [announcement](wire::announcement) of an open resource.
#[derive(Default)]
pub(crate) struct Announcement(Mutex<Progress>);

#[derive(Default)]
enum Progress {
    #[default]
    Due,
    Sent(Completion),
    Accepted,
}

impl Announcement {
    /// Submits the announcement, unless it was accepted or is in progress. Call this before each fenced
    /// command. The command need not wait for the reply, because it follows the announcement in the log.
    ///
    /// So the client must not give the announcement up when a server is busy or full: the command behind it
    /// could pass a moment later, and the servers would apply it without asking the lock.
    pub(crate) fn submit(&self, session: &dyn Session, path: &str) {
        let mut progress = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Progress::Sent(reply) = &mut *progress {
            *progress = match Pin::new(reply).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Pending => return,
                Poll::Ready(Ok(outcome)) if outcome.body == wire::accepted() => Progress::Accepted,
                Poll::Ready(_) => Progress::Due,
            };
        }
        if let Progress::Due = *progress {
            *progress = Progress::Sent(session.submit_reserved(wire::announcement(path), &mut |_| ()));
        }
    }
}
