//! An open lock of either kind, and the names of the first release.

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::{Call, Consistency, Handle, Replaced, ResourceError, ResourceHandle, Session, Sharing};

use crate::error::LockError;
use crate::guard::LockGuard;
use crate::guard::contender::{Contender, Requested};
use crate::guard::wait_limit::Patience;
use crate::legacy::lock::{LockState, op};
use crate::lock::handle::{Attempt, DistributedLock};
use crate::lock::operations::{Acquire, Inspect};
use crate::lock::state::Lock;

/// The open resource behind a lock.
#[derive(Clone, Debug)]
pub(crate) enum Opened {
    Current(Arc<Contender<Lock>>),
    /// A lock that the first release created.
    Earlier(Arc<Contender<LockState>>),
}

impl Opened {
    pub(crate) fn path(&self) -> &str {
        match self {
            Opened::Current(lock) => lock.handle().path(),
            Opened::Earlier(lock) => lock.handle().path(),
        }
    }

    pub(crate) fn session(&self) -> &Arc<dyn Session> {
        match self {
            Opened::Current(lock) => lock.handle().session(),
            Opened::Earlier(lock) => lock.handle().session(),
        }
    }

    pub(crate) fn inspect(&self) -> Call<op::Inspection> {
        match self {
            Opened::Current(lock) => lock.handle().query(&Inspect {}, Consistency::Linearizable),
            Opened::Earlier(lock) => lock.handle().query(&op::Inspect, Consistency::Linearizable),
        }
    }

    /// Submits a request immediately.
    #[track_caller]
    pub(crate) fn request(&self, Patience { wait, until }: Patience) -> Requested {
        match self {
            Opened::Current(lock) => lock.request(&Acquire { wait }, until),
            Opened::Earlier(lock) => lock.request(&op::Acquire { wait }, until),
        }
    }
}

impl ResourceHandle for DistributedLock {
    type State = LockState;

    fn from_handle(handle: Handle<LockState>) -> Self {
        DistributedLock(Opened::Earlier(Contender::of(&handle)))
    }

    fn open_at(
        session: &Arc<dyn Session>,
        path: &str,
        (): &(),
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        let opening = Replaced::open(session, path, sharing);
        async move {
            Ok(DistributedLock(match opening.await? {
                Replaced::Current(lock) => Opened::Current(Contender::of(&lock)),
                Replaced::Earlier(lock) => Opened::Earlier(Contender::of(&lock)),
            }))
        }
    }
}

impl DistributedLock {
    /// See [`DistributedLock::lock`].
    ///
    /// # Errors
    /// As [`DistributedLock::lock`].
    #[deprecated(note = "use `lock`")]
    #[track_caller]
    pub fn acquire(&self) -> impl Future<Output = Result<LockGuard, LockError>> + Send + use<> {
        self.lock()
    }

    /// See [`DistributedLock::try_lock`].
    ///
    /// # Errors
    /// As [`DistributedLock::lock`].
    #[deprecated(note = "use `try_lock`")]
    #[track_caller]
    pub fn try_acquire(&self) -> impl Future<Output = Attempt> + Send + use<> {
        self.try_lock()
    }

    /// See [`DistributedLock::try_lock_for`].
    ///
    /// # Errors
    /// As [`DistributedLock::lock`].
    #[deprecated(note = "use `try_lock_for`")]
    #[track_caller]
    pub fn try_acquire_for(&self, limit: Duration) -> impl Future<Output = Attempt> + Send + use<> {
        self.try_lock_for(limit)
    }
}
