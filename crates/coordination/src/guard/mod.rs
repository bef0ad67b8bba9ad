//! Runs on clients: guards of locks, shares, permits and leaderships.

pub(crate) mod contender;
pub(crate) mod inner;
pub(crate) mod wait_limit;

use std::fmt;
use std::time::Duration;

use atomix_resource::Joinable;
use atomix_resource::fencing::{Fencing, FencingToken};
use atomix_resource::transaction::{Held, Proof};

pub use atomix_resource::grant::{Loss, Lost};

use self::inner::GuardInner;
use crate::error::LockError;
use crate::token::Token;

/// Guard of a held lock. Dropping the guard releases the lock, also outside a runtime.
///
/// A lost lock stays lost: once [`LockGuard::valid_for`] has returned zero, or [`LockGuard::lost`] has
/// resolved, both stay so, even if the session recovers and no other client had the lock meanwhile.
///
/// If the session has survived, the cluster counts a lost guard until it is dropped. A task may still write
/// `guard = lock.lock().await?`: see [`DistributedLock::lock`](crate::DistributedLock::lock).
///
/// When the lock is deleted by force, the guard is lost at once. The server deletes the lock only after the
/// guard was dropped, or its session has ended. So the holder has the time to stop.
///
/// When an operator [revokes](atomix_resource::revocation) the lock, the guard is lost at once too. If the
/// program keeps it beyond a grace period, the cluster ends the session.
#[must_use = "dropping it gives the lock back"]
pub struct LockGuard(pub(crate) GuardInner);

impl LockGuard {
    /// Returns the fencing token. Every later holder of the same lock has a greater token.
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

    /// Gives the lock back, and returns when the cluster has it. The guard is no longer valid from this call
    /// on. Dropping the future gives the lock back all the same.
    #[doc = example!(r#"
lock.lock().await?.unlock().await?;
assert_eq!(lock.holder().await?, None);
"#)]
    /// # Errors
    /// The call fails if the cluster has not confirmed the release, for example because the session has
    /// ended. No retry is needed: the lock is released as soon as the cluster can be reached, or when the
    /// session ends.
    pub fn unlock(self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let release = self.0.release();
        async move { Ok(release.await?) }
    }
}

/// Guard of an elected leader. Its [`epoch`](Leadership::epoch) is the leader's fencing token.
///
/// Dropping the guard resigns, also outside a runtime.
///
/// A lost leadership stays lost. After an eviction, the next candidate leads only when this guard was
/// dropped, or the session has ended. Asking for the [next](crate::Elections::next) leadership after the loss
/// counts as dropping this one.
#[must_use = "dropping it resigns"]
pub struct Leadership(pub(crate) GuardInner);

impl Leadership {
    /// Returns the epoch, which is the leader's fencing token. Every later leader has a greater epoch.
    ///
    /// A leader that was paused may not know that it has been replaced. So send the epoch with each request
    /// to an external store, and let the store refuse an epoch below the greatest that it has seen, as a
    /// [`Fence`](crate::Fence) does. For data in Atomix, write through `map.fenced(&leadership)`.
    #[must_use]
    #[doc(alias = "token", alias = "fencing_token", alias = "term")]
    pub fn epoch(&self) -> Token {
        self.0.used().index().into()
    }

    /// Resigns, and returns when the cluster knows it.
    ///
    /// # Errors
    /// The call fails if the cluster has not confirmed the resignation, for example because the session has
    /// ended. No retry is needed: the leadership ends as soon as the cluster can be reached, or when the
    /// session ends.
    pub fn resign(self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let release = self.0.release();
        async move { Ok(release.await?) }
    }
}

/// Guard of a lock that is held for reading, as one share of the lock. Dropping the guard gives the share
/// back, also outside a runtime.
///
/// It has no fencing token. Several clients hold shares at once, so a fence would refuse all but the last of
/// them.
#[must_use = "dropping it gives the share back"]
pub struct ReadGuard(pub(crate) GuardInner);

impl ReadGuard {
    /// Gives the share back, and returns when the cluster has it.
    ///
    /// # Errors
    /// The same as for [`LockGuard::unlock`].
    pub fn unlock(self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let release = self.0.release();
        async move { Ok(release.await?) }
    }
}

/// Guard of acquired permits. Dropping the guard returns the permits to the semaphore, also outside a
/// runtime.
///
/// It has no fencing token, for the reason given at [`ReadGuard`].
#[must_use = "dropping it gives the permits back"]
pub struct Permit(pub(crate) GuardInner);

impl Permit {
    /// Gives the permits back, and returns when the cluster has them.
    ///
    /// # Errors
    /// The same as for [`LockGuard::unlock`].
    pub fn release(self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let release = self.0.release();
        async move { Ok(release.await?) }
    }
}

/// Implements the methods that all guards have in common.
macro_rules! guard {
    ($guard:ident) => {
        impl $guard {
            /// Returns how much longer the guard is certainly valid, on the session's clock, if the cluster
            /// sends nothing more. Returns zero after the guard is lost or given back.
            /// [The lock's page](crate::lock) describes what this assumes of clocks.
            #[doc = example!(r#"
let guard = lock.lock().await?;
assert!(guard.valid_for() > Duration::from_secs(4)); // the session's timeout is 5 seconds
// ... the session expires ...
# loopback.expire(session.id());
assert_eq!(guard.valid_for(), Duration::ZERO);
"#)]
            #[must_use]
            pub fn valid_for(&self) -> Duration {
                self.0.valid_for()
            }

            /// Resolves when the guard is lost: the session has ended, the grant was revoked, or `valid_for`
            /// has reached zero. Several tasks can wait for the loss. The future resolves on time on any
            /// thread that runs, also while the client's runtime stands still.
            #[doc = example!(r#"
let guard = lock.lock().await?;
// ... the session expires ...
# loopback.expire(session.id());
guard.lost().await;
"#)]
            pub fn lost(&self) -> Joinable<impl Future<Output = ()> + Send> {
                Joinable::new(self.0.lost())
            }

            /// Returns why the guard is lost, or `None` while it is valid.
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

            /// Runs a future while the guard is valid, and checks the guard before each poll. When the guard
            /// is lost, the future is dropped before the call resolves.
            ///
            /// The future can be dropped between two of its steps, after the first has taken effect. A
            /// request that it has sent can also arrive late. So send the fencing token with each request,
            /// and let the receiver check it. That token is a lock's `token()`, or a leader's `epoch()`.
            #[doc = example!(r#"
let guard = lock.lock().await?;
assert_eq!(guard.run(async { 6 * 7 }).await, Ok(42));
// ... the session expires ...
# loopback.expire(session.id());
assert_eq!(guard.run(std::future::pending::<()>()).await, Err(Lost));
"#)]
            /// # Errors
            /// [`Lost`] if the guard is lost, even during the last poll of `work`. If the guard was lost
            /// before the call, `work` is never polled.
            pub async fn run<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
                // Each level below would keep room for another copy of unboxed work.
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
}
