//! The handle of a read-write lock.

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::{Consistency, Handle, ResourceError, ResourceHandle, Session, Sharing, open};

use crate::error::LockError;
use crate::guard::contender::{Contender, PendingGuard};
use crate::guard::wait_limit::{WaitLimit, attempt};
use crate::guard::{LockGuard, ReadGuard};
use crate::lock::Lock;
use crate::lock::operations::{Acquire, Share, Shares};

/// A read-write lock: many readers or one writer.
///
/// `atomix.read_write_lock(path)` returns this handle. The [module](crate::read_write_lock) has the
/// guarantees and an example.
///
/// Clones are cheap and share the open lock. Each method submits its request when it is called. Dropping a
/// future ends its request, or gives back what it got. The lock is not reentrant: a reader that also wants to
/// write waits for itself. A request gives back the lost guards of its own task, as
/// [`DistributedLock::lock`](crate::DistributedLock::lock) does.
#[derive(Clone, Debug)]
pub struct DistributedReadWriteLock(Arc<Contender<Lock>>);

/// # Locking
impl DistributedReadWriteLock {
    /// Waits until this client can read, behind earlier requests.
    ///
    /// # Errors
    /// The same as for [`DistributedLock::lock`](crate::DistributedLock::lock).
    #[track_caller]
    pub fn read(&self) -> impl Future<Output = Result<ReadGuard, LockError>> + Send + use<> {
        let request = self.share(WaitLimit::FOREVER);
        async move { Ok(ReadGuard(request.await?)) }
    }

    /// Waits until this client can write, behind earlier requests.
    ///
    /// # Errors
    /// The same as for [`DistributedReadWriteLock::read`].
    #[track_caller]
    pub fn write(&self) -> impl Future<Output = Result<LockGuard, LockError>> + Send + use<> {
        let request = self.acquire(WaitLimit::FOREVER);
        async move { Ok(LockGuard(request.await?)) }
    }

    /// Takes the lock for reading, without waiting. Returns `None` if another client writes, or waits to
    /// write.
    ///
    /// # Errors
    /// The same as for [`DistributedReadWriteLock::read`].
    #[track_caller]
    pub fn try_read(&self) -> impl Future<Output = Result<Option<ReadGuard>, LockError>> + Send + use<> {
        let request = attempt(self.share(WaitLimit::NONE));
        async move { Ok(request.await?.map(ReadGuard)) }
    }

    /// Takes the lock for writing, without waiting. Returns `None` if another client reads or writes.
    ///
    /// # Errors
    /// The same as for [`DistributedReadWriteLock::read`].
    #[track_caller]
    pub fn try_write(&self) -> impl Future<Output = Result<Option<LockGuard>, LockError>> + Send + use<> {
        let request = attempt(self.acquire(WaitLimit::NONE));
        async move { Ok(request.await?.map(LockGuard)) }
    }

    /// Waits at most this long, from this call on. Returns `None` if the time was up. A limit of zero is
    /// [`DistributedReadWriteLock::try_read`].
    ///
    /// # Errors
    /// The same as for [`DistributedReadWriteLock::read`].
    #[track_caller]
    pub fn try_read_for(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<Option<ReadGuard>, LockError>> + Send + use<> {
        let request = attempt(self.share(self.wait_limit(limit)));
        async move { Ok(request.await?.map(ReadGuard)) }
    }

    /// Waits at most this long, from this call on. Returns `None` if the time was up. A limit of zero is
    /// [`DistributedReadWriteLock::try_write`].
    ///
    /// # Errors
    /// The same as for [`DistributedReadWriteLock::read`].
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
    /// Returns the number of readers. Linearizable, but it can change before the program sees the answer.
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

    /// Prefer `atomix.read_write_lock(path)`, unless you have only a [`Session`], as in a test without a
    /// cluster.
    ///
    /// Opens the lock at a path, and creates it if there is none.
    ///
    /// # Errors
    /// A lock that Atomix 0.1.0 has created counts as another kind of resource.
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
    fn share(&self, WaitLimit { wait, until }: WaitLimit) -> PendingGuard {
        self.0.request(&Share { wait }, until)
    }

    #[track_caller]
    fn acquire(&self, WaitLimit { wait, until }: WaitLimit) -> PendingGuard {
        self.0.request(&Acquire { wait }, until)
    }
}

impl ResourceHandle for DistributedReadWriteLock {
    type State = Lock;

    fn from_handle(handle: Handle<Lock>) -> Self {
        DistributedReadWriteLock(Contender::of(&handle))
    }
}
