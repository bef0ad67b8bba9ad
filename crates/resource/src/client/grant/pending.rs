//! The values that a caller holds while it waits for a grant.
//!
//! [`Pending`] is a future for the grant itself, and [`Queued`] represents a request that the resource has
//! accepted.

use std::fmt;
use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll};

use atomix_protocol::Sequence;

use super::hold::Hold;
use super::request::Request;
use super::requests::Denied;
use super::waiters::Decision;
use crate::wire::grant::Wait;

/// A future that resolves when a request for a lock, permit or other grant is granted or denied.
///
/// Dropping the future cancels the request. If the request was already granted, the grant is released.
#[must_use = "you must await this future to get the grant"]
pub struct Pending<G>(pub(super) Pin<Box<dyn Future<Output = GrantResult<G>> + Send>>);

/// The result of a request: the hold on the grant, and the data that the resource returned with it.
pub(super) type GrantResult<G> = Result<(Hold, G), Denied>;

impl<G> Future for Pending<G> {
    type Output = GrantResult<G>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx)
    }
}

impl<G> fmt::Debug for Pending<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pending")
    }
}

/// The decision in the reply to a request. `None` means that the request was queued, and that the decision
/// will arrive in an event.
pub(super) type Reply<G> = Option<Decision<G>>;

/// A request for a grant that the resource has accepted into its queue.
///
/// Dropping this value cancels the request. If the request was already granted, the grant is released.
#[must_use = "dropping this value cancels the request"]
pub struct Queued<G> {
    pub(super) request: Request<G>,
    pub(super) reply: Reply<G>,
}

impl<G: Send + 'static> Queued<G> {
    /// Waits until the request is granted.
    ///
    /// # Errors
    /// - Returns [`Denied::Refused`] if the resource rejects the request, for example because the resource is
    ///   deleted while the request is waiting.
    /// - Returns [`Denied::Resource`] if the request fails, for example because the session ends.
    pub fn granted(self) -> Pending<G> {
        Pending(Box::pin(self.request.grant(ready(self.reply), Wait::Forever, None)))
    }

    /// Waits for a grant that doesn't need to be released, such as permission to pass a barrier.
    ///
    /// See [`Requests::pass`](crate::grant::Requests::pass) for more about these grants.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Queued::granted`].
    pub fn passed(self) -> impl Future<Output = Decision<G>> + Send + use<G> {
        self.request.pass(ready(self.reply), None)
    }
}

impl<G> Queued<G> {
    /// Returns the sequence number of the command that made the request.
    #[must_use]
    pub fn request(&self) -> Option<Sequence> {
        self.request.request
    }

    /// Returns the grant's data if the request was granted immediately, or `None` otherwise.
    #[must_use]
    pub fn decided(&self) -> Option<&G> {
        self.reply.as_ref()?.as_ref().ok().map(|(_, grant)| grant)
    }

    /// Drops this value without canceling the request. The request stays in the queue, and its outcome is
    /// ignored.
    pub fn detach(mut self) {
        self.request.decided();
    }
}

impl<G> fmt::Debug for Queued<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queued").field("request", &self.request.request).finish_non_exhaustive()
    }
}
