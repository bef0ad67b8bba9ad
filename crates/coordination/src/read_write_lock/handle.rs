//! The client-side handle to a read-write lock.

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::grant::{Denied, Wait};
use atomix_resource::{Consistency, Handle, ResourceError, ResourceHandle, Session, Sharing, open};
use futures_util::TryFutureExt as _;

use crate::error::LockError;
use crate::guard::contender::{Contender, attempt};
use crate::guard::inner::GuardInner;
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
/// A request starts when you first poll its future, and continues if the client recovers from a lost session.
/// Dropping the future cancels the request, and releases the lock if it was already acquired.
///
/// The handle is cheap to clone, and all clones refer to the same lock.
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
        self.share(Wait::Forever).map_ok(ReadGuard).err_into()
    }

    /// Acquires the lock for writing, waiting behind any earlier requests.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedReadWriteLock::read`].
    #[track_caller]
    pub fn write(&self) -> impl Future<Output = Result<LockGuard, LockError>> + Send + use<> {
        self.acquire(Wait::Forever).map_ok(LockGuard).err_into()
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
        attempt(self.share(Wait::No).map_ok(ReadGuard))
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
        attempt(self.acquire(Wait::No).map_ok(LockGuard))
    }

    /// Acquires the lock for reading, waiting at most `limit`. Returns `None` on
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
        attempt(self.share(limit.into()).map_ok(ReadGuard))
    }

    /// Acquires the lock for writing, waiting at most `limit`. Returns `None` on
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
        attempt(self.acquire(limit.into()).map_ok(LockGuard))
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
    #[track_caller]
    fn share(&self, wait: Wait) -> impl Future<Output = Result<GuardInner, Denied>> + Send + use<> {
        self.0.request(wait, |wait| Share { wait })
    }

    #[track_caller]
    fn acquire(&self, wait: Wait) -> impl Future<Output = Result<GuardInner, Denied>> + Send + use<> {
        self.0.request(wait, |wait| Acquire { wait })
    }
}

impl ResourceHandle for DistributedReadWriteLock {
    type State = Lock;

    fn from_handle(handle: Handle<Lock>) -> Self {
        DistributedReadWriteLock(Contender::of(&handle))
    }
}
