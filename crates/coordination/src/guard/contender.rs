//! What all handles of one resource share in one client, and the request for a guard.

use std::fmt;
use std::panic::Location;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use atomix_resource::grant::{Denied, Granting, Pending, Requests, Verdict, WeakHold};
use atomix_resource::{Apply, Handle, LocalTime, Operation};

use super::inner::{GuardInner, LostGuards};

/// The requests and the lost guards of one client at one resource.
///
/// Handles share it. So each event is decoded once, however many handles the program has opened.
pub(crate) struct Contender<S: Granting> {
    pub(crate) requests: Arc<Requests<S>>,
    pub(crate) lost: LostGuards,
    /// The permits, parties or count with which the handles were opened.
    configuration: Option<u64>,
}

impl<S: Granting> Contender<S> {
    /// Returns the contender for a handle that was opened without a configuration.
    pub(crate) fn of(handle: &Handle<S>) -> Arc<Self> {
        Self::configured(handle, None)
    }

    /// Returns the contender for a handle. After a recovery, it opens the resource with the same
    /// configuration.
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
    /// Immediately submits a request for a lock or for permits. The request does not wait for a guard that
    /// its own task has lost.
    #[track_caller]
    pub(crate) fn request<O>(self: &Arc<Self>, command: &O, until: Option<LocalTime>) -> PendingGuard
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<()>> + Send> + 'static,
    {
        self.lost.end_own(WeakHold::give_back_if_lapsed);
        self.guarded(self.requests.request(command, until), Location::caller())
    }

    /// Makes a guard of the grant for which `pending` waits. `location` is the program's line that asked for
    /// it.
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

/// A request until its grant. Dropping it ends the request, or gives the grant back.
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
