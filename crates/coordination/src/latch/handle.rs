//! The handle of a latch.

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::{
    Consistency, Handle, ResourceError, ResourceHandle, Session, Sharing, open, open_configured,
};

use super::op::{Await, CountDown, Inspect, Inspection};
use super::state::Latch;
use crate::error::LockError;
use crate::guard::contender::Contender;
use crate::guard::wait_limit::{WaitLimit, attempt};

/// A latch: opens for ever when it was counted down to zero.
///
/// `atomix.latch(path, count)` returns this handle. The [module](crate::latch) has the guarantees and an
/// example.
///
/// Clones are cheap and share the open latch.
#[derive(Clone, Debug)]
pub struct DistributedCountDownLatch(Arc<Contender<Latch>>);

/// # Counting down and waiting
impl DistributedCountDownLatch {
    /// Counts down, never below zero. Returns what is left. At zero the latch opens for ever.
    ///
    /// # Errors
    /// [`LockError::Deleted`] if the resource was deleted.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn count_down(&self, by: u64) -> impl Future<Output = Result<u64, LockError>> + Send + use<> {
        self.0.handle().command(&CountDown { by }).reply()
    }

    /// Waits until the latch is open.
    ///
    /// # Errors
    /// - [`LockError::QueueFull`] if too many requests wait already.
    /// - [`LockError::Deleted`] if the latch was deleted.
    /// - [`LockError::Resource`] if the request fails, for example because the session ends and the client's
    ///   calls don't wait for a recovery.
    ///
    /// Waiting does not change the count, so it is safe to retry the call, or to drop its future.
    pub fn wait(&self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let latch = self.0.clone();
        let left = self.count();
        async move {
            // An open latch costs no entry of the log.
            if left.await? > 0 {
                let WaitLimit { wait, until } = WaitLimit::FOREVER;
                latch.requests.wait(&Await { wait }, until).await?;
            }
            Ok(())
        }
    }

    /// Waits at most this long, from this call on. Returns whether this client has learned meanwhile that the
    /// latch is open. With a limit of zero, it waits for the cluster's answer.
    ///
    /// # Errors
    /// The same as for [`DistributedCountDownLatch::wait`].
    pub fn wait_for(&self, limit: Duration) -> impl Future<Output = Result<bool, LockError>> + Send + use<> {
        let WaitLimit { wait, until } = WaitLimit::of(limit, &**self.0.handle().session());
        let passed = attempt(self.0.requests.wait(&Await { wait }, until));
        async move { Ok(passed.await?.is_some()) }
    }

    /// Returns what is left of the count. Linearizable, but it can change before the program sees the answer.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn count(&self) -> impl Future<Output = Result<u64, LockError>> + Send + use<> {
        let inspection = self.inspect();
        async move { Ok(inspection.await?.left) }
    }

    /// Returns the count, and how many requests wait. As [`DistributedCountDownLatch::count`].
    ///
    /// # Errors
    /// The same as for [`DistributedCountDownLatch::count`].
    pub fn inspect(&self) -> impl Future<Output = Result<Inspection, LockError>> + Send + use<> {
        self.0.handle().query(&Inspect {}, Consistency::Linearizable).reply()
    }
}

/// # Path and opening
impl DistributedCountDownLatch {
    /// Returns the path of the latch.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.handle().path()
    }

    /// Prefer `atomix.latch(path, count)`, unless you have only a [`Session`], as in a test without a
    /// cluster.
    ///
    /// Opens the latch at a path, and creates it with this count if there is none.
    ///
    /// # Errors
    /// [`ResourceError::OtherConfiguration`] if the latch was created with another count.
    ///
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
        count: u64,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        open(session, path, &Some(count), Sharing::Shared)
    }
}

impl ResourceHandle for DistributedCountDownLatch {
    type State = Latch;

    fn from_handle(handle: Handle<Latch>) -> Self {
        DistributedCountDownLatch(Contender::of(&handle))
    }

    fn open_at(
        session: &Arc<dyn Session>,
        path: &str,
        count: &Option<u64>,
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        let opening = open_configured(session, path, count, sharing, Inspect {}, |found| found.count);
        let count = *count;
        async move { Ok(Self(Contender::configured(&opening.await?, count))) }
    }
}
