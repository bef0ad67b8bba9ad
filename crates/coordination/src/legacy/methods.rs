//! The first release's names for the methods of a lock and its guard.

use std::time::Duration;

use crate::{DistributedLock, LockError, LockGuard};

impl DistributedLock {
    /// See [`DistributedLock::lock`].
    ///
    /// # Errors
    /// As [`DistributedLock::lock`].
    #[doc(hidden)]
    #[deprecated(note = "use `lock`")]
    #[track_caller]
    pub fn acquire(&self) -> impl Future<Output = Result<LockGuard, LockError>> + Send + use<> {
        self.lock()
    }

    /// See [`DistributedLock::try_lock`].
    ///
    /// # Errors
    /// As [`DistributedLock::lock`].
    #[doc(hidden)]
    #[deprecated(note = "use `try_lock`")]
    #[track_caller]
    pub fn try_acquire(&self) -> impl Future<Output = Result<Option<LockGuard>, LockError>> + Send + use<> {
        self.try_lock()
    }

    /// See [`DistributedLock::try_lock_for`].
    ///
    /// # Errors
    /// As [`DistributedLock::lock`].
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
    /// See [`LockGuard::unlock`].
    ///
    /// # Errors
    /// As [`LockGuard::unlock`].
    #[doc(hidden)]
    #[deprecated(note = "use `unlock`")]
    pub fn release(self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        self.unlock()
    }
}
