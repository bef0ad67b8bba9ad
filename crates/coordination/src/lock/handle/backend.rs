//! The open resource behind a lock: the current kind, or that of the first release.

use std::sync::Arc;

use atomix_resource::{
    Call, Consistency, CurrentOrLegacy, Handle, ResourceError, ResourceHandle, Session, Sharing,
};

use super::DistributedLock;
use crate::guard::contender::{Contender, PendingGuard};
use crate::guard::wait_limit::WaitLimit;
use crate::legacy::lock::{LockState, op};

use crate::lock::operations::{Acquire, Inspect, Inspection};
use crate::lock::state::Lock;

/// The open resource behind a lock.
#[derive(Clone, Debug)]
pub(super) enum LockBackend {
    Current(Arc<Contender<Lock>>),
    /// A lock that the first release created.
    Legacy(Arc<Contender<LockState>>),
}

impl LockBackend {
    pub(super) fn path(&self) -> &str {
        match self {
            LockBackend::Current(lock) => lock.handle().path(),
            LockBackend::Legacy(lock) => lock.handle().path(),
        }
    }

    pub(super) fn session(&self) -> &Arc<dyn Session> {
        match self {
            LockBackend::Current(lock) => lock.handle().session(),
            LockBackend::Legacy(lock) => lock.handle().session(),
        }
    }

    pub(super) fn inspect(&self) -> Call<Inspection> {
        match self {
            LockBackend::Current(lock) => lock.handle().query(&Inspect {}, Consistency::Linearizable),
            LockBackend::Legacy(lock) => lock.handle().query(&op::Inspect, Consistency::Linearizable),
        }
    }

    /// Submits a request immediately.
    #[track_caller]
    pub(super) fn request(&self, WaitLimit { wait, until }: WaitLimit) -> PendingGuard {
        match self {
            LockBackend::Current(lock) => lock.request(&Acquire { wait }, until),
            LockBackend::Legacy(lock) => lock.request(&op::Acquire { wait }, until),
        }
    }
}

impl ResourceHandle for DistributedLock {
    type State = LockState;

    fn from_handle(handle: Handle<LockState>) -> Self {
        DistributedLock(LockBackend::Legacy(Contender::of(&handle)))
    }

    fn open_at(
        session: &Arc<dyn Session>,
        path: &str,
        (): &(),
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        let opening = CurrentOrLegacy::open(session, path, sharing);
        async move {
            Ok(DistributedLock(match opening.await? {
                CurrentOrLegacy::Current(lock) => LockBackend::Current(Contender::of(&lock)),
                CurrentOrLegacy::Legacy(lock) => LockBackend::Legacy(Contender::of(&lock)),
            }))
        }
    }
}
