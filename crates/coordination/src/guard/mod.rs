//! The client-side guards that represent a held lock, read lock, permit or leadership.

pub(crate) mod contender;
pub(crate) mod inner;

use std::fmt;
use std::time::Duration;

use atomix_resource::fencing::{Fencing, FencingToken};
use atomix_resource::transaction::{Held, Proof};
use atomix_resource::{ClusterId, Joinable};

pub use atomix_resource::grant::{Loss, Lost};

use self::inner::GuardInner;
use crate::error::LockError;
use crate::token::Token;

/// A guard that represents a held lock. Dropping the guard releases the lock, even outside an async runtime.
///
/// Holding a guard doesn't stop your code when the lock is lost. You should run the protected work inside
/// [`LockGuard::run`], which cancels it for you.
///
/// # Losing the lock
///
/// A lost guard never becomes valid again. Once [`LockGuard::valid_for`] returns zero or [`LockGuard::lost`]
/// resolves, the guard remains lost, even if the session recovers and no other client acquired the lock in
/// the meantime.
///
/// You should drop a lost guard promptly. If the session is still alive, the cluster considers the lock held
/// until you do. A task can also reacquire the lock with `guard = lock.lock().await?`, under the conditions
/// described for [`DistributedLock::lock`](crate::DistributedLock::lock).
///
/// If someone force-deletes the lock, the guard is lost as soon as the client is notified. The cluster gives
/// you time to stop your work: it deletes the lock only after you drop the guard or your session ends.
///
/// If an operator [revokes](atomix_resource::revocation) the lock, the guard is also lost as soon as the
/// client is notified. If you then keep the guard beyond a grace period, the cluster ends your session.
#[must_use = "dropping this guard releases the lock"]
pub struct LockGuard(pub(crate) GuardInner);

impl LockGuard {
    /// Returns this holder's fencing token. Every later holder of the same lock gets a higher token.
    #[doc = example!(r#"
let first = lock.lock().await?;
let token = first.token();
first.unlock().await?;
assert!(lock.lock().await?.token() > token);
"#)]
    #[must_use]
    #[doc(alias = "fencing_token")]
    pub fn token(&self) -> Token {
        self.0.used().index().into()
    }

    /// Releases the lock and waits for the cluster to confirm the release.
    ///
    /// The guard stops being valid as soon as you call this method. The lock is released even if you drop the
    /// returned future.
    #[doc = example!(r#"
lock.lock().await?.unlock().await?;
assert_eq!(lock.holder().await?, None);
"#)]
    /// # Errors
    /// Fails if the cluster didn't confirm the release, for example because the session ended. You don't need
    /// to retry: the lock is released as soon as the cluster is reachable, or when the session ends.
    pub fn unlock(self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let release = self.0.release();
        async move { Ok(release.await?) }
    }
}

/// A guard that represents this client's period as the leader of an election.
///
/// Dropping the guard resigns the leadership, even outside an async runtime. The guard's
/// [`epoch`](Leadership::epoch) is the leader's fencing token.
///
/// A lost leadership never becomes valid again. If the leader is evicted, the next candidate is elected only
/// after this guard is dropped or its session ends. Asking for the [next](crate::Elections::next) leadership
/// after the loss has the same effect as dropping the guard, unless another task was the last to use the
/// guard.
#[must_use = "dropping this guard gives up the leadership"]
pub struct Leadership(pub(crate) GuardInner);

impl Leadership {
    /// Returns the epoch, which is the leader's fencing token. Every later leader gets a higher epoch.
    ///
    /// A leader that was paused may not know that it has been replaced. You should therefore send the epoch
    /// with each request to an external store. The store must reject any epoch lower than the highest it has
    /// seen, as a [`Fence`](crate::Fence) does. For data in Atomix, write through `map.fenced(&leadership)`.
    #[must_use]
    #[doc(alias = "token", alias = "fencing_token", alias = "term")]
    pub fn epoch(&self) -> Token {
        self.0.used().index().into()
    }

    /// Gives up the leadership and waits for the cluster to confirm the resignation.
    ///
    /// # Errors
    /// Fails if the cluster didn't confirm the resignation, for example because the session ended. You don't
    /// need to retry: the leadership ends as soon as the cluster is reachable, or when the session ends.
    pub fn resign(self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let release = self.0.release();
        async move { Ok(release.await?) }
    }
}

/// A guard that represents shared read access to a read-write lock. Dropping the guard releases that access,
/// even outside an async runtime.
///
/// A read guard has no fencing token. Several readers can hold the lock at the same time, and a fence would
/// reject all but the most recent one.
#[must_use = "dropping this guard releases the shared lock"]
pub struct ReadGuard(pub(crate) GuardInner);

impl ReadGuard {
    /// Releases this reader's hold on the lock and waits for the cluster to confirm the release.
    ///
    /// # Errors
    /// Fails if the cluster didn't confirm the release. As with [`LockGuard::unlock`], you don't need to
    /// retry.
    pub fn unlock(self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let release = self.0.release();
        async move { Ok(release.await?) }
    }
}

/// A guard that represents one or more permits acquired from a semaphore. Dropping the guard releases the
/// permits, even outside an async runtime.
///
/// Like a [`ReadGuard`], a permit has no fencing token. Several clients can hold permits at the same time,
/// and a fence would reject all but the most recent one.
#[must_use = "dropping this guard releases the permits"]
pub struct Permit(pub(crate) GuardInner);

impl Permit {
    /// Releases the permits and waits for the cluster to confirm the release.
    ///
    /// # Errors
    /// Fails if the cluster didn't confirm the release. As with [`LockGuard::unlock`], you don't need to
    /// retry.
    pub fn release(self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let release = self.0.release();
        async move { Ok(release.await?) }
    }
}

/// Implements the methods that all guards have in common.
macro_rules! guard {
    ($guard:ident) => {
        impl $guard {
            /// Returns how much longer the guard remains valid if the client hears nothing more from the
            /// cluster. Returns zero once the guard is lost.
            ///
            /// The guard can be lost sooner than that, for example if an operator revokes it or you close the
            /// client.
            ///
            /// The time is measured on the session's clock. The [`lock`](crate::lock#clocks) module explains
            /// what this assumes about clocks.
            #[doc = example!(r#"
let guard = lock.lock().await?;
assert!(guard.valid_for() > Duration::from_secs(4)); // The session timeout is 5 seconds.
// ... the session expires ...
# loopback.expire(session.id());
assert_eq!(guard.valid_for(), Duration::ZERO);
"#)]
            #[must_use]
            pub fn valid_for(&self) -> Duration {
                self.0.valid_for()
            }

            /// Waits until the guard is lost, which happens when the session ends, when the guard is revoked,
            /// or when `valid_for` reaches zero.
            ///
            /// Several tasks can wait at the same time. The future resolves on time even if the client's
            /// runtime is stalled, as long as the thread that polls the future is still running.
            #[doc = example!(r#"
let guard = lock.lock().await?;
// ... the session expires ...
# loopback.expire(session.id());
guard.lost().await;
"#)]
            pub fn lost(&self) -> Joinable<impl Future<Output = ()> + Send> {
                Joinable::new(self.0.lost())
            }

            /// Returns the reason why the guard was lost, or `None` if it is still valid.
            #[doc = example!(r#"
# use atomix_coordination::Loss;
let guard = lock.lock().await?;
assert_eq!(guard.loss(), None);
// ... the session expires ...
# loopback.expire(session.id());
assert!(matches!(guard.loss(), Some(Loss::SessionEnded(_))));
"#)]
            #[must_use]
            pub fn loss(&self) -> Option<Loss> {
                self.0.loss()
            }

            /// Runs `work` for as long as the guard is valid, and cancels it if the guard is lost.
            ///
            /// The guard is checked before each poll of `work`. If the guard is lost, `work` is dropped
            /// before this call returns.
            ///
            /// Cancellation can happen at any `.await`, so the work may be left half done. A request that the
            /// work already sent can also arrive after the loss. You should therefore send the fencing token
            /// with each request and have the receiver check it. The fencing token is `token()` for a lock
            /// and `epoch()` for a leadership.
            ///
            /// # Spawned tasks
            /// A loss doesn't cancel the tasks that `work` spawned. Instead, a handle that `work` clones
            /// *belongs* to this guard, and so do its clones. Once the guard is lost, their writes fail as
            /// not done, even after the client has recovered. If you release the guard normally, they keep
            /// working.
            ///
            /// This applies to every handle that has `within`, including the copy that an option such as
            /// `with_ttl` returns. If `work` clones the client, it also applies to the handles that a spawned
            /// task opens through that clone. It doesn't apply to handles that `work` itself opens, that you
            /// cloned earlier, or that you share through an `Arc`. A fenced write is checked by the servers
            /// instead.
            ///
            /// # Examples
            #[doc = example!(r#"
let guard = lock.lock().await?;
assert_eq!(guard.run(async { 6 * 7 }).await, Ok(42));
// ... the session expires ...
# loopback.expire(session.id());
assert_eq!(guard.run(std::future::pending::<()>()).await, Err(Lost));
"#)]
            /// # Errors
            /// Returns [`Lost`] if the guard is lost. This includes a loss during the last poll of `work`, so
            /// the work may have finished. If the guard was already lost before the call, `work` is never
            /// polled.
            pub async fn run<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
                // Box `work`, because each nested future would otherwise reserve space for its own copy.
                self.0.run(Box::pin(work)).await
            }
        }

        impl fmt::Debug for $guard {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($guard))
                    .field("index", &self.0.used().index())
                    .field("session", &self.0.used().session().id())
                    .finish_non_exhaustive()
            }
        }
    };
}

guard!(LockGuard);
guard!(Leadership);
guard!(ReadGuard);
guard!(Permit);

impl Fencing for LockGuard {
    fn fencing_token(&self) -> FencingToken {
        self.0.used().fencing_token()
    }

    fn issuing_cluster(&self) -> Option<ClusterId> {
        self.0.used().issuing_cluster()
    }
}

impl Held for ReadGuard {
    fn proof(&self) -> Proof {
        Proof::of_shared(self.0.used())
    }
}

impl Held for Permit {
    fn proof(&self) -> Proof {
        Proof::of_shared(self.0.used())
    }
}

impl Fencing for Leadership {
    fn fencing_token(&self) -> FencingToken {
        self.0.used().fencing_token()
    }

    fn issuing_cluster(&self) -> Option<ClusterId> {
        self.0.used().issuing_cluster()
    }
}
