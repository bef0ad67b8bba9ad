//! The client-side handle to a lock.

mod backend;

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::grant::Wait;
use atomix_resource::{ResourceError, Session, Sharing, open};
use futures_util::TryFutureExt as _;

use self::backend::LockBackend;
use crate::error::LockError;
use crate::guard::LockGuard;
use crate::guard::contender::attempt;
use crate::token::Holder;

/// A handle to a distributed lock. The lock has at most one holder at a time across the whole cluster.
///
/// You get this handle from `atomix.lock(path)`. Opening the handle doesn't acquire the lock; call
/// [`DistributedLock::lock`] for that. See the [module documentation](crate::lock) for the guarantees and an
/// example.
///
/// The lock is not reentrant. If your application already holds it, a second request waits like any other.
///
/// As with tokio's `Mutex`, a request for the lock starts when you first poll its future, and so does its time
/// limit.
///
/// The handle is cheap to clone, and all clones refer to the same lock.
#[derive(Clone, Debug)]
pub struct DistributedLock(LockBackend);

/// The result of trying to acquire the lock, which is `None` if the lock wasn't available in time.
type Attempt = Result<Option<LockGuard>, LockError>;

/// # Locking
impl DistributedLock {
    /// Acquires the lock, waiting behind any earlier requests.
    ///
    /// Dropping the future cancels the request. If the lock was already acquired, it is released.
    #[doc = example!(r#"
let guard = lock.lock().await?;
guard.run(async { /* work that only one client may do at a time, with guard.token() */ }).await?;
guard.unlock().await?;
"#)]
    /// # Reacquiring a lost lock
    /// A task can request the lock again while it still has a lost guard, as in `guard = lock.lock().await?`.
    /// The call releases the old guard's hold on the lock if all of the following are true:
    ///
    /// - This task learned about the loss from the guard, for example through `run` or `lost`.
    /// - No other task has used the guard.
    /// - The guard wasn't lost because someone force-deleted the lock.
    ///
    /// Otherwise, the request waits until the old guard is dropped, or fails if the lock is being deleted. If
    /// another task is keeping a guard that it knows is lost, the client logs a warning that says where that
    /// guard was acquired.
    ///
    /// If the guard was lost because the session ended, the request needs a new session. The client
    /// opens one only after all of its guards are dropped, so you must drop the guard first. If
    /// the client was built with `recover_despite_guards()`, it opens the new session even if you keep the
    /// guard.
    ///
    /// # Errors
    /// - [`LockError::QueueFull`] if too many requests are already waiting.
    /// - [`LockError::Deleted`] if the lock was deleted.
    /// - [`LockError::Resource`] if the request fails, for example because the client ends while waiting.
    ///
    /// If the client recovers from a lost session, the request joins the back of the queue in the new session.
    /// It fails with [`ResourceError::RecoveryBlocked`] if a lost guard blocks that recovery for the operation
    /// timeout.
    ///
    /// It is safe to retry after any error. If the failed request did acquire the lock, the lock is released.
    #[track_caller]
    pub fn lock(&self) -> impl Future<Output = Result<LockGuard, LockError>> + Send + use<> {
        self.0.request(Wait::Forever).map_ok(LockGuard).err_into()
    }

    /// Acquires the lock if it is free, without waiting for it. Returns `None` if the lock is held.
    #[doc = example!(r#"
let guard = lock.try_lock().await?.expect("the lock is free");
assert!(lock.try_lock().await?.is_none());
"#)]
    /// # Errors
    /// Fails for the same reasons as [`DistributedLock::lock`], except that it never returns
    /// [`LockError::QueueFull`].
    ///
    /// The client returns a guard only once the cluster has confirmed that the session is valid. If the lock
    /// is acquired but that confirmation doesn't arrive within the operation timeout, the call fails with
    /// [`NotDone::TimedOut`](atomix_resource::NotDone::TimedOut). The lock is then released as soon as the
    /// cluster is reachable, or when the session ends.
    ///
    /// Right after a restore, the call fails with
    /// [`NotDone::WaitingPeriod`](atomix_resource::NotDone::WaitingPeriod).
    #[track_caller]
    pub fn try_lock(&self) -> impl Future<Output = Attempt> + Send + use<> {
        attempt(self.0.request(Wait::No).map_ok(LockGuard))
    }

    /// Acquires the lock, waiting at most `limit`. Returns `None` on timeout.
    ///
    /// Both the cluster and the client measure the time, so the call times out even if the cluster is
    /// unreachable. The exception is a `limit` of zero, which behaves like [`DistributedLock::try_lock`] and
    /// waits for the cluster's response.
    #[doc = example!(r#"
let guard = lock.lock().await?;
let two_seconds_pass = async { loopback.advance(Duration::from_secs(2)) };
let (second, ()) = tokio::join!(biased; lock.try_lock_for(Duration::from_secs(2)), two_seconds_pass);
assert!(second?.is_none());
"#)]
    /// # Errors
    /// Fails for the same reasons as [`DistributedLock::lock`]. Also fails immediately if `limit` would end
    /// during the [waiting period](atomix_resource::NotDone::WaitingPeriod) after a restore.
    #[track_caller]
    pub fn try_lock_for(&self, limit: Duration) -> impl Future<Output = Attempt> + Send + use<> {
        attempt(self.0.request(limit.into()).map_ok(LockGuard))
    }
}

/// # Inspecting
impl DistributedLock {
    /// Returns the current holder of the lock, or `None` if nobody holds it exclusively.
    ///
    /// While the lock is being force-deleted, the result is `None` even if the holder still has its guard.
    ///
    /// The read is linearizable, but the result can be out of date by the time you use it.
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

    /// Returns the number of requests that are waiting for the lock.
    ///
    /// The read is linearizable, but the result can be out of date by the time you use it.
    #[doc = example!(r#"
let guard = lock.lock().await?;
tokio::select! {
    biased;
    _ = lock.lock() => unreachable!("the lock is held"),
    waiting = async { lock.queue_len().await } => assert_eq!(waiting?, 1),
}
"#)]
    /// # Errors
    /// Fails for the same reasons as [`DistributedLock::holder`].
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

    /// Opens the lock at `path`, creating it if it doesn't exist. This doesn't acquire the lock.
    ///
    /// This method is for code that has only a [`Session`], such as a test without a cluster. Applications
    /// should normally call `atomix.lock(path)` instead. Handles that are opened through the same session
    /// share the open lock.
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
