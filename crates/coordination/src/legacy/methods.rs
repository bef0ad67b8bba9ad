//! The deprecated names that the methods of a lock and its guard had in Atomix 0.1.0.

use std::time::Duration;

use crate::{DistributedLock, LockError, LockGuard};

impl DistributedLock {
    /// Acquires the lock, waiting behind any earlier requests. This is a deprecated name for
    /// [`DistributedLock::lock`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedLock::lock`].
    #[doc(hidden)]
    #[deprecated(note = "use `lock`")]
    #[track_caller]
    pub fn acquire(&self) -> impl Future<Output = Result<LockGuard, LockError>> + Send + use<> {
        self.lock()
    }

    /// Acquires the lock if it is free. This is a deprecated name for [`DistributedLock::try_lock`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedLock::lock`].
    #[doc(hidden)]
    #[deprecated(note = "use `try_lock`")]
    #[track_caller]
    pub fn try_acquire(&self) -> impl Future<Output = Result<Option<LockGuard>, LockError>> + Send + use<> {
        self.try_lock()
    }

    /// Acquires the lock, waiting at most `limit`. This is a deprecated name for
    /// [`DistributedLock::try_lock_for`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedLock::lock`].
    #[doc(hidden)]
    #[deprecated(note = "use `try_lock_for`")]
    #[track_caller]
    pub fn try_acquire_for(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<Option<LockGuard>, LockError>> + Send + use<> {
        self.try_lock_for(limit)
    }
}

impl LockGuard {
    /// Releases the lock. This is a deprecated name for [`LockGuard::unlock`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`LockGuard::unlock`].
    #[doc(hidden)]
    #[deprecated(note = "use `unlock`")]
    pub fn release(self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        self.unlock()
    }
}
