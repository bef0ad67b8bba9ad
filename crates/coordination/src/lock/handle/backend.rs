//! Lets `DistributedLock` work with both the current lock type and the legacy type from Atomix 0.1.0.

use std::sync::Arc;

use atomix_resource::grant::{Denied, Wait};
use atomix_resource::{
    Call, Consistency, CurrentOrLegacy, Handle, ResourceError, ResourceHandle, Session, Sharing,
};
use futures_util::future::Either;

use super::DistributedLock;
use crate::guard::contender::Contender;
use crate::guard::inner::GuardInner;
use crate::legacy::lock::{LockState, op};

use crate::lock::operations::{Acquire, Inspect, Inspection};
use crate::lock::state::Lock;

/// The open resource that a `DistributedLock` sends its requests to.
#[derive(Clone, Debug)]
pub(super) enum LockBackend {
    Current(Arc<Contender<Lock>>),
    /// A lock with the resource type of Atomix 0.1.0.
    Legacy(Arc<Contender<LockState>>),
}

impl LockBackend {
    pub(super) fn path(&self) -> &str {
        match self {
            LockBackend::Current(lock) => lock.handle().path(),
            LockBackend::Legacy(lock) => lock.handle().path(),
        }
    }

    pub(super) fn inspect(&self) -> Call<Inspection> {
        match self {
            LockBackend::Current(lock) => lock.handle().query(&Inspect {}, Consistency::Linearizable),
            LockBackend::Legacy(lock) => lock.handle().query(&op::Inspect, Consistency::Linearizable),
        }
    }

    #[track_caller]
    pub(super) fn request(
        &self,
        wait: Wait,
    ) -> impl Future<Output = Result<GuardInner, Denied>> + Send + use<> {
        match self {
            LockBackend::Current(lock) => Either::Left(lock.request(wait, |wait| Acquire { wait })),
            LockBackend::Legacy(lock) => Either::Right(lock.request(wait, |wait| op::Acquire { wait })),
        }
    }
}

impl DistributedLock {
    /// Wraps a lock that was created by Atomix 0.1.0.
    #[doc(hidden)]
    #[must_use]
    pub fn from_legacy(handle: &Handle<LockState>) -> Self {
        DistributedLock(LockBackend::Legacy(Contender::of(handle)))
    }
}

impl ResourceHandle for DistributedLock {
    type State = Lock;

    fn from_handle(handle: Handle<Lock>) -> Self {
        DistributedLock(LockBackend::Current(Contender::of(&handle)))
    }

    fn open_at(
        session: &Arc<dyn Session>,
        path: &str,
        (): &(),
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        let opening = CurrentOrLegacy::open(session, path, sharing);
        async move {
            Ok(match opening.await? {
                CurrentOrLegacy::Current(lock) => Self::from_handle(lock),
                CurrentOrLegacy::Legacy(lock) => Self::from_legacy(&lock),
            })
        }
    }
}
