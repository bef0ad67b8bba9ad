//! The client-side handle to a semaphore.

mod opening;

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::grant::{Denied, Wait};
use atomix_resource::{Consistency, Handle, ResourceError, ResourceHandle, Session, Sharing, open};
use futures_util::TryFutureExt as _;

use self::opening::{AsIs, open_compared};
use super::op::{Acquire, Inspect, Inspection, SetPermits};
use super::state::Semaphore;
use crate::error::LockError;
use crate::guard::Permit;
use crate::guard::contender::{Contender, attempt};
use crate::guard::inner::GuardInner;

/// A bit that is set in `Contender::configuration` to mark a handle that was opened with `open_as_is`.
///
/// Such a handle accepts any number of permits when it reopens the semaphore after a session recovery. It
/// therefore can't share a `Contender` with handles that check the number.
const AS_IS: u64 = 1 << 32;

/// A handle to a distributed semaphore, which limits concurrency across the cluster to a number of permits.
///
/// You get this handle from `atomix.semaphore(path, permits)`. See the [module
/// documentation](crate::semaphore) for the guarantees and an example.
///
/// A request starts when you first poll its future, and continues if the client recovers from a lost session.
/// Dropping the future cancels the request, and releases any permits that it already acquired.
///
/// The handle is cheap to clone, and all clones refer to the same semaphore.
#[derive(Clone, Debug)]
pub struct DistributedSemaphore(Arc<Contender<Semaphore>>);

/// # Acquiring permits
impl DistributedSemaphore {
    /// Acquires the given number of permits, waiting behind any earlier requests.
    ///
    /// A request for zero permits succeeds when it reaches the front of the queue, and the resulting guard
    /// protects nothing.
    ///
    /// If the calling task still has a lost [`Permit`] of this semaphore, the call releases it, under the
    /// conditions described for [`DistributedLock::lock`](crate::DistributedLock::lock).
    ///
    /// # Errors
    /// - [`LockError::TooMany`] if `permits` exceeds the semaphore's total, including when the total is
    ///   lowered while the request is waiting.
    /// - [`LockError::QueueFull`] if too many requests are already waiting.
    /// - [`LockError::Deleted`] if the semaphore was deleted.
    /// - [`LockError::Resource`] if the request fails, for example because the client ends while waiting.
    ///
    /// It is safe to retry after any error. If the failed request did acquire the permits, they are released.
    #[track_caller]
    pub fn acquire(&self, permits: u32) -> impl Future<Output = Result<Permit, LockError>> + Send + use<> {
        self.request(permits, Wait::Forever).map_ok(Permit).err_into()
    }

    /// Acquires the given number of permits if that is possible without waiting. Returns `None` if too few
    /// permits are available, or if another request is already waiting.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedSemaphore::acquire`], except that it never returns
    /// [`LockError::QueueFull`].
    ///
    /// Like [`DistributedLock::try_lock`](crate::DistributedLock::try_lock), this method fails if the cluster
    /// is unreachable for longer than the operation timeout.
    #[track_caller]
    pub fn try_acquire(
        &self,
        permits: u32,
    ) -> impl Future<Output = Result<Option<Permit>, LockError>> + Send + use<> {
        attempt(self.request(permits, Wait::No).map_ok(Permit))
    }

    /// Acquires the given number of permits, waiting at most `limit`. Returns
    /// `None` on timeout.
    ///
    /// A `limit` of zero behaves like [`DistributedSemaphore::try_acquire`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedSemaphore::acquire`].
    #[track_caller]
    pub fn try_acquire_for(
        &self,
        permits: u32,
        limit: Duration,
    ) -> impl Future<Output = Result<Option<Permit>, LockError>> + Send + use<> {
        attempt(self.request(permits, limit.into()).map_ok(Permit))
    }
}

/// # Inspecting and resizing
impl DistributedSemaphore {
    /// Returns the number of permits that are currently available.
    ///
    /// The read is linearizable, but the result can be out of date by the time you use it.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn available(&self) -> impl Future<Output = Result<u32, LockError>> + Send + use<> {
        let inspection = self.inspect();
        async move { Ok(inspection.await?.available) }
    }

    /// Returns the total and available permits, the sessions that hold permits, and the number of waiting
    /// requests.
    ///
    /// The read is linearizable, but the result can be out of date by the time you use it.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedSemaphore::available`].
    pub fn inspect(&self) -> impl Future<Output = Result<Inspection, LockError>> + Send + use<> {
        self.0.handle().query(&Inspect {}, Consistency::Linearizable).reply()
    }

    /// Changes the total number of permits for all clients, and returns the previous number.
    ///
    /// The change affects holders and waiters as follows:
    ///
    /// - If you raise the number, waiting requests can acquire the additional permits immediately.
    /// - If you lower the number, current holders keep their permits. A request succeeds only once its
    ///   permits and those already held fit within the new total.
    /// - A waiting request for more permits than the new total fails with [`LockError::TooMany`]. Setting the
    ///   number to zero therefore rejects requests rather than pausing them.
    ///
    /// After this call, the cluster keeps the semaphore and its number until you delete it, even if no client
    /// has it open. Clients can then open the semaphore with any number.
    ///
    /// Like `acquire`, this method requires the `own` permission.
    ///
    #[doc = example!(r#"
let old = DistributedSemaphore::open(&session, "/downloads", 3).await?;
let _permit = old.acquire(3).await?;

// A new version of the service starts while the old one is still running, and raises the limit.
let new = DistributedSemaphore::open_as_is(&session, "/downloads", 5).await?;
assert_eq!(new.set_permits(5).await?, 3);
assert_eq!(old.available().await?, 2);
"#)]
    ///
    /// # Errors
    /// - [`LockError::Deleted`] if the semaphore was deleted.
    /// - [`ResourceError::NotUnderstood`] if an unfinished upgrade keeps this method disabled.
    ///
    /// Setting the same number twice is harmless.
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

    /// Opens the semaphore at `path`, creating it with the given number of permits if it doesn't exist.
    ///
    /// This method is for code that has only a [`Session`], such as a test without a cluster. Applications
    /// should normally call `atomix.semaphore(path, permits)` instead.
    ///
    /// # Errors
    /// Returns [`ResourceError::OtherConfiguration`] if the semaphore was created with a different number of
    /// permits. This check no longer applies once the number has been
    /// [set](DistributedSemaphore::set_permits).
    ///
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
        permits: u32,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        open(session, path, &Some(permits), Sharing::Shared)
    }

    /// Opens the semaphore at `path` with however many permits it already has. The `permits` argument is used
    /// only if the semaphore doesn't exist and has to be created.
    ///
    /// Unlike [`DistributedSemaphore::open`], this method doesn't fail if the numbers differ. Use it, for
    /// example, when a new version of your application is about to call [`set_permits`](Self::set_permits).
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
    fn request(
        &self,
        permits: u32,
        wait: Wait,
    ) -> impl Future<Output = Result<GuardInner, Denied>> + Send + use<> {
        self.0.request(wait, move |wait| Acquire { permits, wait })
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
