//! Client-side state for requesting locks, permits and leaderships, and the future that resolves to a guard.

use std::fmt;
use std::panic::Location;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use atomix_resource::grant::{
    Denied, Granting, Pending, Refusal, Requests, Verdict, Wait, WeakHold, in_one_session,
};
use atomix_resource::{Apply, Handle, Operation};
use futures_util::FutureExt as _;

use super::inner::{GuardInner, LostGuards};
use crate::error::LockError;

/// The state that a client keeps while it competes for a lock or a similar resource: its pending requests,
/// and the guards that it lost but hasn't dropped yet.
///
/// The client's handles to the resource share this value, so each event is decoded only once, no matter how
/// many handles the application opened.
pub(crate) struct Contender<S: Granting> {
    pub(crate) requests: Arc<Requests<S>>,
    pub(crate) lost: LostGuards,
    /// The number that the application passed when it opened the resource: a semaphore's permits, a barrier's
    /// parties or a latch's initial count.
    configuration: Option<u64>,
}

impl<S: Granting> Contender<S> {
    /// Returns the `Contender` that `handle` should use, for a resource that was opened without a
    /// configuration.
    pub(crate) fn of(handle: &Handle<S>) -> Arc<Self> {
        Self::configured(handle, None)
    }

    /// Returns the `Contender` that `handle` should use, for a resource that was opened with `configuration`.
    ///
    /// Handles normally share one `Contender`, which reopens the resource with its original configuration
    /// after a session recovery. A handle with a different configuration therefore needs a separate one.
    pub(crate) fn configured(handle: &Handle<S>, configuration: Option<u64>) -> Arc<Self> {
        let create = || {
            let lost = LostGuards::new(handle.path());
            Arc::new(Contender { requests: Requests::new(handle.clone()), lost, configuration })
        };
        let shared = handle.shared(Self::handle, create);
        if shared.configuration == configuration { shared } else { create() }
    }

    pub(crate) fn handle(&self) -> &Handle<S> {
        self.requests.handle()
    }
}

impl<S: Granting<Grant = ()>> Contender<S> {
    /// Returns a future that requests a lock or permits when it is first polled. `command` builds the request
    /// from the time that it may still wait.
    ///
    /// Lost guards that only the current task has used are released first, so that the request doesn't wait
    /// behind them. A guard that was lost to a forced deletion is left alone.
    #[track_caller]
    pub(crate) fn request<O, C>(
        self: &Arc<Self>,
        wait: Wait,
        command: C,
    ) -> impl Future<Output = Result<GuardInner, Denied>> + Send + use<S, O, C>
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<()>> + Send> + 'static,
        C: Fn(Wait) -> O + Send + Sync,
    {
        let (contender, location) = (self.clone(), Location::caller());
        async move {
            let has_lost_guard = contender.lost.end_own(WeakHold::give_back_if_lapsed);
            let requests = &contender.requests;
            let attempt = |wait, until| requests.request_with_wait(location, &command(wait), wait, until);
            let (hold, ()) = if has_lost_guard {
                // This task's own guard would block the next session, so don't wait for that session.
                Box::pin(in_one_session(requests.keep_waiting(wait, attempt))).await?
            } else {
                requests.keep_waiting(wait, attempt).await?
            };
            Ok(GuardInner::new(hold, contender, location))
        }
    }

    /// Wraps `pending` in a future that resolves to a guard. `location` is the place in the application's
    /// code that made the request.
    pub(crate) fn guarded(
        self: &Arc<Self>,
        pending: Pending<()>,
        location: &'static Location<'static>,
    ) -> PendingGuard {
        PendingGuard { pending, contender: self.clone(), location }
    }
}

impl<S: Granting> AsRef<LostGuards> for Contender<S> {
    fn as_ref(&self) -> &LostGuards {
        &self.lost
    }
}

impl<S: Granting> fmt::Debug for Contender<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.requests.fmt(f)
    }
}

/// A future that resolves to a guard when its request is granted. Dropping the future cancels the request, or
/// releases the lock, permits or leadership if the request already succeeded.
pub(crate) struct PendingGuard {
    pending: Pending<()>,
    contender: Arc<dyn AsRef<LostGuards> + Send + Sync>,
    location: &'static Location<'static>,
}

impl Future for PendingGuard {
    type Output = Result<GuardInner, Denied>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let (hold, ()) = ready!(Pin::new(&mut self.pending).poll(cx))?;
        Poll::Ready(Ok(GuardInner::new(hold, self.contender.clone(), self.location)))
    }
}

/// Awaits `request`. Returns `None` if the request timed out, or if it was a non-blocking request that
/// couldn't be granted immediately.
pub(crate) fn attempt<T>(
    request: impl Future<Output = Result<T, Denied>>,
) -> impl Future<Output = Result<Option<T>, LockError>> {
    request.map(|result| match result {
        Ok(granted) => Ok(Some(granted)),
        Err(Denied::Refused(Refusal::Held | Refusal::TimedOut)) => Ok(None),
        Err(denied) => Err(denied.into()),
    })
}
