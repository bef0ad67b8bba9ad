//! Runs on clients: the handle of a lock.

mod backend;

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::{ResourceError, Session, Sharing, open};

use self::backend::LockBackend;
use crate::error::LockError;
use crate::guard::LockGuard;
use crate::guard::wait_limit::{WaitLimit, attempt};
use crate::token::Holder;

/// A lock: one holder at a time.
///
/// `atomix.lock(path)` returns this handle. The [module](crate::lock) has the guarantees and an example.
///
/// Clones are cheap and share the open lock. Each method submits its request when it is called, not when its
/// future is polled. So requests queue in the order of calls. The lock is not reentrant: a second call of the
/// same program waits like any other.
#[derive(Clone, Debug)]
pub struct DistributedLock(LockBackend);

/// `None` if another request has the lock.
type Attempt = Result<Option<LockGuard>, LockError>;

/// # Locking
impl DistributedLock {
    /// Waits for the lock, behind earlier requests. Dropping the future ends the request, or gives the lock
    /// back.
    #[doc = example!(r#"
let guard = lock.lock().await?;
guard.run(async { /* work that only one client may do at a time, with guard.token() */ }).await?;
guard.unlock().await?;
"#)]
    /// A task may ask again while it keeps a lost guard, as in `guard = lock.lock().await?`. The call then
    /// gives the old grant back, if this task has learned of the loss from the guard, and no other task has
    /// used the guard. Otherwise the call waits until the guard is dropped, and the log names it. After the
    /// end of a session, every guard holds up the client's recovery until it is dropped.
    ///
    /// # Errors
    /// - [`LockError::QueueFull`] if too many requests wait already.
    /// - [`LockError::Deleted`] if the lock was deleted.
    /// - [`LockError::Resource`] if the request fails, for example because the session ends during the wait.
    ///
    /// A retry is safe after any error. If the servers had already granted the lock, it is released.
    #[track_caller]
    pub fn lock(&self) -> impl Future<Output = Result<LockGuard, LockError>> + Send + use<> {
        let request = self.0.request(WaitLimit::FOREVER);
        async move { Ok(LockGuard(request.await?)) }
    }

    /// Takes the lock if it is free. Returns `None` if another request has it.
    #[doc = example!(r#"
let guard = lock.try_lock().await?.expect("the lock is free");
assert!(lock.try_lock().await?.is_none());
"#)]
    /// # Errors
    /// The same as for [`DistributedLock::lock`].
    #[track_caller]
    pub fn try_lock(&self) -> impl Future<Output = Attempt> + Send + use<> {
        self.request(WaitLimit::NONE)
    }

    /// Waits for the lock at most this long, from this call on. Returns `None` if the time was up. Both the
    /// cluster and this client measure the time, so the call also ends if the cluster can't be reached. A
    /// limit of zero is [`DistributedLock::try_lock`], which waits for the cluster's answer.
    #[doc = example!(r#"
let guard = lock.lock().await?;
let waiting = lock.try_lock_for(Duration::from_secs(2));
loopback.advance(Duration::from_secs(2));
assert!(waiting.await?.is_none());
"#)]
    /// # Errors
    /// The same as for [`DistributedLock::lock`].
    #[track_caller]
    pub fn try_lock_for(&self, limit: Duration) -> impl Future<Output = Attempt> + Send + use<> {
        self.request(WaitLimit::of(limit, &**self.0.session()))
    }
}

/// # Inspecting
impl DistributedLock {
    /// Returns the holder of the lock. Linearizable, but the holder can change before the program sees the
    /// answer.
    #[doc = example!(r#"
let guard = lock.lock().await?;
let holder = lock.holder().await?.expect("the lock is held");
assert_eq!((holder.session, holder.token), (session.id(), guard.token()));
"#)]
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn holder(&self) -> impl Future<Output = Result<Option<Holder>, LockError>> + Send + use<> {
        let inspect = self.0.inspect();
        async move {
            let holder = inspect.await?.1.holder;
            Ok(holder.map(|(session, token)| Holder { session, token: token.into() }))
        }
    }

    /// Returns the number of requests that wait for the lock. As [`DistributedLock::holder`].
    #[doc = example!(r#"
let guard = lock.lock().await?;
let waiting = (lock.lock(), lock.lock());
assert_eq!(lock.queue_len().await?, 2);
"#)]
    /// # Errors
    /// The same as for [`DistributedLock::holder`].
    pub fn queue_len(&self) -> impl Future<Output = Result<u64, LockError>> + Send + use<> {
        let inspect = self.0.inspect();
        async move { Ok(inspect.await?.1.waiting) }
    }
}

/// # Path and opening
impl DistributedLock {
    /// Returns the path of the lock.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.path()
    }

    /// Prefer `atomix.lock(path)`, unless you have only a [`Session`], as in a test without a cluster.
    ///
    /// Opens the lock at a path, and creates it if there is none. Handles of one session share the open lock.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        open(session, path, &(), Sharing::Shared)
    }
}

impl DistributedLock {
    /// Submits a request immediately.
    #[track_caller]
    fn request(&self, wait_limit: WaitLimit) -> impl Future<Output = Attempt> + Send + use<> {
        let request = attempt(self.0.request(wait_limit));
        async move { Ok(request.await?.map(LockGuard)) }
    }
}
