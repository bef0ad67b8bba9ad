//! The client side of fenced commands (L16).
//!
//! A fenced command is encoded in a form that asks the servers to check its token against the lock. The
//! servers perform that check only after an *announcement*, which the client submits ahead of the command.

use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use atomix_protocol::ClusterId;
use atomix_session::{Completion, Session};
use bytes::Bytes;

use crate::wire::fencing::{self as wire, FencingToken};
use crate::wire::marks::marked_operation;

/// A value that carries a fencing token, such as a lock guard.
pub trait Fencing {
    /// Returns the fencing token, together with the ID of the lock that issued it.
    ///
    /// To let another process write on the holder's behalf, send it this value. The value is serializable,
    /// and `fenced` accepts it in place of a guard.
    fn fencing_token(&self) -> FencingToken;

    /// Returns the cluster that issued the token, if it is known. A guard knows its cluster, but a bare token
    /// doesn't.
    ///
    /// A guard whose session has ended returns `None`. A restore gives the cluster a new ID, and a guard from
    /// before the restore must be rejected like any other stale guard, not reported as a mistake.
    #[doc(hidden)]
    fn issuing_cluster(&self) -> Option<ClusterId> {
        None
    }
}

/// The reason why the client declines a write whose guard is [foreign](is_foreign).
pub(crate) const FOREIGN_GUARD: &str =
    "the guard belongs to a different cluster; a lock can only fence writes to its own cluster";

/// Returns `true` if a guard from `issuing_cluster` is known to come from a different cluster than `session`.
///
/// Only the client can detect this mistake. A token consists of two entry numbers, so the servers would
/// accept it if one of their own locks happened to issue the same numbers.
pub(crate) fn is_foreign(issuing_cluster: Option<ClusterId>, session: &dyn Session) -> bool {
    issuing_cluster.is_some_and(|issuer| session.cluster().is_some_and(|own| own != issuer))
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

/// How a command asks the servers to check its fencing token against the lock.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Form {
    /// The command is a [`Fenced`](crate::fencing::Fenced) operation that already contains its token. The
    /// client only adds a *mark*, which is a one-bit flag that older servers ignore.
    Marked,
    /// The command has no token of its own, so it is wrapped in an operation that carries this one.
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

/// Tracks whether the servers have accepted an instance's fencing [announcement](wire::announcement).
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
    /// Submits the announcement, unless it was already accepted or is in flight.
    ///
    /// Call this method before each fenced command. The command doesn't have to wait for the reply, because
    /// it follows the announcement in the log.
    ///
    /// The announcement uses reserved capacity so that the client doesn't give up on it when a server is busy
    /// or full. Otherwise, the command could be accepted a moment later, and the servers would apply it
    /// without checking its token against the lock.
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
