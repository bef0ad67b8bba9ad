//! A workload for locks, in which clients acquire and release a lock in various ways.

use std::time::Duration;

use atomix_coordination::{DistributedLock, LockGuard};
use atomix_resource::fencing::Fencing;
use atomix_resource::{Handle, Sharing};

use super::{LOCK, Pass, User, before};
use crate::sim::checks::Invariant;
use crate::sim::workload::kinds::Kinds;
use crate::sim::workload::operation::SharedResource;

/// Number of acquisitions before a client opens the lock again.
const ROUNDS: usize = 8;

impl User {
    /// Uses a lock that all users share.
    pub(super) async fn contend_shared(&mut self, place: SharedResource) -> Pass {
        if self.settings.kinds() == Kinds::Current {
            let lock = DistributedLock::open(&self.session, &place.path()).await?;
            self.take(&lock).await;
            return Ok(());
        }
        let handle = Handle::open(&self.session, &place.path(), &(), Sharing::Shared).await?;
        let resource = handle.resource();
        self.take(&DistributedLock::from_legacy(&handle)).await;
        let now = handle.resource();
        Ok(check!(
            Invariant::ClientRecovery,
            now == resource,
            "a handle of {resource} reached {now} at {place:?}"
        )?)
    }

    /// Uses a lock.
    pub(super) async fn contend(&mut self) -> Pass {
        let lock = DistributedLock::open(&self.session, LOCK).await?;
        self.take(&lock).await;
        // Another client may hold it.
        self.delete(LOCK).await
    }

    async fn take(&mut self, lock: &DistributedLock) {
        for _ in 0..ROUNDS {
            let Ok(()) = self.think().await else { return };
            match self.acquire(lock).await {
                Some(guard) if guard.valid_for().is_zero() => {}
                Some(guard) => self.hold(guard).await,
                None if matches!(lock.holder().await, Ok(None)) => {}
                None => return,
            }
        }
    }

    async fn acquire(&mut self, lock: &DistributedLock) -> Option<LockGuard> {
        let limit = Duration::from_micros(self.random.below(self.settings.demand.wait));
        // A dropped request is cancelled.
        let patience = self.patience();
        match self.random.below(4) {
            0 => before(lock.try_lock(), self.sleep(patience)).await?.ok()?,
            1 => before(lock.try_lock_for(limit), self.sleep(patience)).await?.ok()?,
            _ => before(lock.lock(), self.sleep(patience)).await?.ok(),
        }
    }

    async fn hold(&mut self, guard: LockGuard) {
        self.count_on(guard.fencing_token(), guard.lost(), || guard.loss()).await;
        if self.random.chance(0.5) {
            self.work_until(guard.unlock()).await;
        }
    }
}
