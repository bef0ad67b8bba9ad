//! The client-side handle to a latch.

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::grant::{Denied, Wait};
use atomix_resource::{
    Consistency, Handle, ResourceError, ResourceHandle, Session, Sharing, open, open_configured,
};
use futures_util::TryFutureExt as _;

use super::op::{Await, CountDown, Inspect, Inspection};
use super::state::Latch;
use crate::error::LockError;
use crate::guard::contender::{Contender, attempt};

/// A handle to a countdown latch, which opens permanently when its count reaches zero.
///
/// You get this handle from `atomix.latch(path, count)`. See the [module documentation](crate::latch) for the
/// guarantees and an example.
///
/// The handle is cheap to clone, and all clones refer to the same latch.
#[derive(Clone, Debug)]
pub struct DistributedCountDownLatch(Arc<Contender<Latch>>);

/// # Counting down and waiting
impl DistributedCountDownLatch {
    /// Decreases the count by `by` and returns the remaining count.
    ///
    /// The count never goes below zero. When it reaches zero, the latch opens permanently. If the call fails
    /// with an unknown outcome, retrying it may count the step twice.
    ///
    /// # Errors
    /// Returns [`LockError::Deleted`] if the latch was deleted.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn count_down(&self, by: u64) -> impl Future<Output = Result<u64, LockError>> + Send + use<> {
        self.0.handle().command(&CountDown { by }).reply()
    }

    /// Waits until the count reaches zero and the latch opens.
    ///
    /// The wait starts when you first poll the future, and continues if the client recovers from a lost
    /// session.
    ///
    /// # Errors
    /// - [`LockError::QueueFull`] if too many requests are already waiting.
    /// - [`LockError::Deleted`] if the latch was deleted.
    /// - [`LockError::Resource`] if the request fails, for example because the client ends.
    ///
    /// Waiting doesn't change the count, so it is safe to retry the call or to drop its future.
    pub fn wait(&self) -> impl Future<Output = Result<(), LockError>> + Send + use<> {
        let latch = self.0.clone();
        let waiting = async move {
            let attempt = |wait, until| {
                let requests = &latch.requests;
                async move {
                    // Check the count first, so that waiting on an open latch doesn't write to the log.
                    if requests.handle().query(&Inspect {}, Consistency::Linearizable).await?.1.left > 0 {
                        requests.pass(&Await { wait }, until).await?;
                    }
                    Ok::<(), Denied>(())
                }
            };
            latch.requests.keep_waiting(Wait::Forever, attempt).await
        };
        waiting.err_into()
    }

    /// Waits for the latch to open, for at most `limit`. Returns `true` if the
    /// latch opened and the client found out in time, and `false` otherwise.
    ///
    /// With a `limit` of zero, the call checks the latch once and waits for the cluster's response.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedCountDownLatch::wait`].
    pub fn wait_for(&self, limit: Duration) -> impl Future<Output = Result<bool, LockError>> + Send + use<> {
        let requests = self.0.requests.clone();
        let waiting = async move {
            requests.keep_waiting(limit.into(), |wait, until| requests.pass(&Await { wait }, until)).await
        };
        attempt(waiting).map_ok(|passed| passed.is_some())
    }

    /// Returns the remaining count, which is zero if the latch is open.
    ///
    /// The read is linearizable, but the result can be out of date by the time you use it.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn count(&self) -> impl Future<Output = Result<u64, LockError>> + Send + use<> {
        let inspection = self.inspect();
        async move { Ok(inspection.await?.left) }
    }

    /// Returns the initial count, the remaining count and the number of waiting requests.
    ///
    /// The read is linearizable, but the result can be out of date by the time you use it.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedCountDownLatch::count`].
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

    /// Returns a handle to the latch at `path`, creating the latch with the given count if it doesn't exist.
    ///
    /// This method is for code that has only a [`Session`], such as a test without a cluster. Applications
    /// should normally call `atomix.latch(path, count)` instead.
    ///
    /// # Errors
    /// Returns [`ResourceError::OtherConfiguration`] if the latch was created with a different count.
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
