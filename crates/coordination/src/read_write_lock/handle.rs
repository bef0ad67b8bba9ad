//! The client-side handle to a read-write lock.

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::{Consistency, Handle, ResourceError, ResourceHandle, Session, Sharing, open};

use crate::error::LockError;
use crate::guard::contender::{Contender, PendingGuard};
use crate::guard::wait_limit::{WaitLimit, attempt};
use crate::guard::{LockGuard, ReadGuard};
use crate::lock::Lock;
use crate::lock::operations::{Acquire, Share, Shares};

/// A handle to a distributed read-write lock, which either many readers or one writer can hold.
///
/// You get this handle from `atomix.read_write_lock(path)`. See the [module
/// documentation](crate::read_write_lock) for the guarantees and an example.
///
/// The lock is not reentrant. A task that requests write access while it holds a read guard waits for itself.
/// A task can, however, reacquire the lock while it still has a lost guard, under the conditions described
/// for [`DistributedLock::lock`](crate::DistributedLock::lock).
///
/// Each method normally submits its request when you call it, not when you first poll the future.
/// [`DistributedLock`](crate::DistributedLock) describes the exception. Dropping the future cancels the
/// request, and releases the lock if it was already acquired. The handle is cheap to clone, and all clones
/// refer to the same lock.
#[derive(Clone, Debug)]
pub struct DistributedReadWriteLock(Arc<Contender<Lock>>);

/// # Locking
impl DistributedReadWriteLock {
    /// Acquires the lock for reading, waiting behind any earlier requests.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedLock::lock`](crate::DistributedLock::lock).
    #[track_caller]
    pub fn read(&self) -> impl Future<Output = Result<ReadGuard, LockError>> + Send + use<> {
        let request = self.share(WaitLimit::FOREVER);
        async move { Ok(ReadGuard(request.await?)) }
    }

    /// Acquires the lock for writing, waiting behind any earlier requests.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedReadWriteLock::read`].
    #[track_caller]
    pub fn write(&self) -> impl Future<Output = Result<LockGuard, LockError>> + Send + use<> {
        let request = self.acquire(WaitLimit::FOREVER);
        async move { Ok(LockGuard(request.await?)) }
    }

    /// Acquires the lock for reading if that is possible without waiting. Returns `None` if a writer holds
    /// the lock or is waiting for it.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedReadWriteLock::read`], except that it never returns
    /// [`LockError::QueueFull`].
    ///
    /// Like [`DistributedLock::try_lock`](crate::DistributedLock::try_lock), this method fails if the cluster
    /// is unreachable for longer than the operation timeout.
    #[track_caller]
    pub fn try_read(&self) -> impl Future<Output = Result<Option<ReadGuard>, LockError>> + Send + use<> {
        let request = attempt(self.share(WaitLimit::NONE));
        async move { Ok(request.await?.map(ReadGuard)) }
    }

    /// Acquires the lock for writing if that is possible without waiting. Returns `None` if a reader or a
    /// writer holds the lock.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedReadWriteLock::read`], except that it never returns
    /// [`LockError::QueueFull`].
    ///
    /// Like [`DistributedLock::try_lock`](crate::DistributedLock::try_lock), this method fails if the cluster
    /// is unreachable for longer than the operation timeout.
    #[track_caller]
    pub fn try_write(&self) -> impl Future<Output = Result<Option<LockGuard>, LockError>> + Send + use<> {
        let request = attempt(self.acquire(WaitLimit::NONE));
        async move { Ok(request.await?.map(LockGuard)) }
    }

    /// Acquires the lock for reading, waiting at most `limit` from the time of the call. Returns `None` on
    /// timeout.
    ///
    /// A `limit` of zero behaves like [`DistributedReadWriteLock::try_read`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedReadWriteLock::read`].
    #[track_caller]
    pub fn try_read_for(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<Option<ReadGuard>, LockError>> + Send + use<> {
        let request = attempt(self.share(self.wait_limit(limit)));
        async move { Ok(request.await?.map(ReadGuard)) }
    }

    /// Acquires the lock for writing, waiting at most `limit` from the time of the call. Returns `None` on
    /// timeout.
    ///
    /// A `limit` of zero behaves like [`DistributedReadWriteLock::try_write`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedReadWriteLock::read`].
    #[track_caller]
    pub fn try_write_for(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<Option<LockGuard>, LockError>> + Send + use<> {
        let request = attempt(self.acquire(self.wait_limit(limit)));
        async move { Ok(request.await?.map(LockGuard)) }
    }
}

/// # Inspecting
impl DistributedReadWriteLock {
    /// Returns the number of readers that currently hold the lock.
    ///
    /// While the lock is being force-deleted, the result is zero even if readers still have their guards.
    ///
    /// The read is linearizable, but the result can be out of date by the time you use it.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn readers(&self) -> impl Future<Output = Result<u32, LockError>> + Send + use<> {
        self.0.handle().query(&Shares {}, Consistency::Linearizable).reply()
    }
}

/// # Path and opening
impl DistributedReadWriteLock {
    /// Returns the path of the lock.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.handle().path()
    }

    /// Opens the read-write lock at `path`, creating it if it doesn't exist. This doesn't acquire the lock.
    ///
    /// This method is for code that has only a [`Session`], such as a test without a cluster. Applications
    /// should normally call `atomix.read_write_lock(path)` instead.
    ///
    /// # Errors
    /// A lock that was created by Atomix 0.1.0 has a different resource type, so you can't open it as a
    /// read-write lock.
    ///
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        open(session, path, &(), Sharing::Shared)
    }
}

impl DistributedReadWriteLock {
    fn wait_limit(&self, limit: Duration) -> WaitLimit {
        WaitLimit::of(limit, &**self.0.handle().session())
    }

    #[track_caller]
    fn share(&self, limit: WaitLimit) -> PendingGuard {
        self.0.request(&Share { wait: limit.wait }, limit)
    }

    #[track_caller]
    fn acquire(&self, limit: WaitLimit) -> PendingGuard {
        self.0.request(&Acquire { wait: limit.wait }, limit)
    }
}

impl ResourceHandle for DistributedReadWriteLock {
    type State = Lock;

    fn from_handle(handle: Handle<Lock>) -> Self {
        DistributedReadWriteLock(Contender::of(&handle))
    }
}
