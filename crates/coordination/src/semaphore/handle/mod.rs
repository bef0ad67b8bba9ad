//! Runs on clients: the handle of a semaphore.

mod opening;

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::{Consistency, Handle, ResourceError, ResourceHandle, Session, Sharing, open};

use self::opening::{AsIs, open_compared};
use super::op::{Acquire, Inspect, Inspection, SetPermits};
use super::state::Semaphore;
use crate::error::LockError;
use crate::guard::Permit;
use crate::guard::contender::{Contender, PendingGuard};
use crate::guard::wait_limit::{WaitLimit, attempt};

/// Marks the number of a handle that accepts any other. Such a handle recovers differently from one that
/// compares the numbers.
const AS_IS: u64 = 1 << 32;

/// A semaphore: a number of permits for the whole cluster.
///
/// `atomix.semaphore(path, permits)` returns this handle. The [module](crate::semaphore) has the guarantees
/// and an example.
///
/// Clones are cheap and share the open semaphore. Each method submits its request when it is called. Dropping
/// a future ends its request, or gives the permits back.
#[derive(Clone, Debug)]
pub struct DistributedSemaphore(Arc<Contender<Semaphore>>);

/// # Acquiring permits
impl DistributedSemaphore {
    /// Waits for a number of permits, behind earlier requests. A request for zero permits succeeds when it
    /// reaches the head of the queue, and protects nothing.
    ///
    /// The call gives back lost permits of its own task, as
    /// [`DistributedLock::lock`](crate::DistributedLock::lock) does.
    ///
    /// # Errors
    /// - [`LockError::TooMany`] if the semaphore has fewer permits in all, also if its number is lowered
    ///   during the wait.
    /// - [`LockError::QueueFull`] if too many requests wait already.
    /// - [`LockError::Deleted`] if the semaphore was deleted.
    /// - [`LockError::Resource`] if the request fails, for example because the session ends during the wait.
    ///
    /// A retry is safe after any error. If the servers had already granted the permits, they are released.
    #[track_caller]
    pub fn acquire(&self, permits: u32) -> impl Future<Output = Result<Permit, LockError>> + Send + use<> {
        let request = self.request(permits, WaitLimit::FOREVER);
        async move { Ok(Permit(request.await?)) }
    }

    /// Takes permits that are free. Returns `None` if there are not enough, or if another request waits.
    ///
    /// # Errors
    /// The same as for [`DistributedSemaphore::acquire`].
    #[track_caller]
    pub fn try_acquire(
        &self,
        permits: u32,
    ) -> impl Future<Output = Result<Option<Permit>, LockError>> + Send + use<> {
        let request = attempt(self.request(permits, WaitLimit::NONE));
        async move { Ok(request.await?.map(Permit)) }
    }

    /// Waits at most this long, from this call on. Returns `None` if the time was up. A limit of zero is
    /// [`DistributedSemaphore::try_acquire`].
    ///
    /// # Errors
    /// The same as for [`DistributedSemaphore::acquire`].
    #[track_caller]
    pub fn try_acquire_for(
        &self,
        permits: u32,
        limit: Duration,
    ) -> impl Future<Output = Result<Option<Permit>, LockError>> + Send + use<> {
        let wait_limit = WaitLimit::of(limit, &**self.0.handle().session());
        let request = attempt(self.request(permits, wait_limit));
        async move { Ok(request.await?.map(Permit)) }
    }
}

/// # Inspecting and resizing
impl DistributedSemaphore {
    /// Returns the number of free permits. Linearizable, but it can change before the program sees the
    /// answer.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn available(&self) -> impl Future<Output = Result<u32, LockError>> + Send + use<> {
        let inspection = self.inspect();
        async move { Ok(inspection.await?.available) }
    }

    /// Returns the permits, and which sessions hold them. As [`DistributedSemaphore::available`].
    ///
    /// # Errors
    /// The same as for [`DistributedSemaphore::available`].
    pub fn inspect(&self) -> impl Future<Output = Result<Inspection, LockError>> + Send + use<> {
        self.0.handle().query(&Inspect {}, Consistency::Linearizable).reply()
    }

    /// Sets the number of permits for all clients, and returns the former number. It needs the right `own`,
    /// as `acquire` does.
    ///
    /// - With more permits, waiting requests are served at once.
    /// - With fewer, holders keep theirs. A request is granted only when it fits into the new number beside
    ///   them.
    /// - A waiting request for more than the new number ends with [`LockError::TooMany`]. So zero permits
    ///   refuse requests, and don't pause them.
    ///
    /// The semaphore and its number then stay until it is deleted, also while no client has it open. Clients
    /// open it whatever number they name. Only those built with a version of Atomix that lacks this method
    /// must name the present number.
    ///
    #[doc = example!(r#"
let old = DistributedSemaphore::open(&session, "/downloads", 3).await?;
let _permit = old.acquire(3).await?;

// The next release of the service starts beside it.
let new = DistributedSemaphore::open_as_is(&session, "/downloads", 5).await?;
assert_eq!(new.set_permits(5).await?, 3);
assert_eq!(old.available().await?, 2);
"#)]
    ///
    /// # Errors
    /// - [`LockError::Deleted`] if the semaphore was deleted.
    /// - [`ResourceError::NotUnderstood`] while a server has an earlier version.
    ///
    /// Setting the same number twice does no harm.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn set_permits(&self, permits: u32) -> impl Future<Output = Result<u32, LockError>> + Send + use<> {
        self.0.handle().command(&SetPermits { permits }).reply()
    }
}

/// # Path and opening
impl DistributedSemaphore {
    /// Returns the path of the semaphore.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.handle().path()
    }

    /// Prefer `atomix.semaphore(path, permits)`, unless you have only a [`Session`], as in a test without a
    /// cluster.
    ///
    /// Opens the semaphore at a path, and creates it with this number of permits if there is none.
    ///
    /// # Errors
    /// [`ResourceError::OtherConfiguration`] if the semaphore was created with another number of permits,
    /// unless the number was [set](DistributedSemaphore::set_permits) since.
    ///
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
        permits: u32,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        open(session, path, &Some(permits), Sharing::Shared)
    }

    /// Prefer this to [`DistributedSemaphore::open`] if the semaphore may have another number of permits, for example
    /// before a new release calls [`set_permits`](Self::set_permits). Only a new semaphore gets the number
    /// `permits`.
    ///
    #[doc = example!(r#"
let _running = DistributedSemaphore::open(&session, "/downloads", 3).await?;
let downloads = DistributedSemaphore::open_as_is(&session, "/downloads", 5).await?;
assert_eq!(downloads.available().await?, 3);
"#)]
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open_as_is(
        session: &Arc<dyn Session>,
        path: &str,
        permits: u32,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        let opening = open(session, path, &Some(permits), Sharing::Shared);
        async move {
            let AsIs(handle) = opening.await?;
            Ok(Self(Contender::configured(&handle, Some(AS_IS | u64::from(permits)))))
        }
    }
}

impl DistributedSemaphore {
    #[track_caller]
    fn request(&self, permits: u32, WaitLimit { wait, until }: WaitLimit) -> PendingGuard {
        self.0.request(&Acquire { permits, wait }, until)
    }
}

impl ResourceHandle for DistributedSemaphore {
    type State = Semaphore;

    fn from_handle(handle: Handle<Semaphore>) -> Self {
        DistributedSemaphore(Contender::of(&handle))
    }

    fn open_at(
        session: &Arc<dyn Session>,
        path: &str,
        permits: &Option<u32>,
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        let opening = open_compared(session, path, *permits, sharing);
        let permits = permits.map(u64::from);
        async move { Ok(Self(Contender::configured(&opening.await?, permits))) }
    }
}
