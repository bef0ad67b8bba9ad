//! A workload that opens a resource, uses it briefly and usually deletes it, to produce many types of events
//! in a short time.
//!
//! The other workloads produce these events too rarely for them to coincide with faults. The events are
//! checked against the reference copy.

use std::time::Duration;

use crate::loopback::started;
use atomix_collections::{DistributedMap, DistributedQueue};
use atomix_coordination::{
    DistributedCountDownLatch, DistributedLeaderElection, DistributedLock, DistributedSemaphore,
};
use atomix_resource::management;
use atomix_variables::DistributedValue;

use super::{Pass, User};

impl User {
    /// Uses one resource, and deletes it while it is in use.
    pub(super) async fn end_resource(&mut self) -> Pass {
        match self.random.below(7) {
            0 => self.end_map("/sim/ending/map").await,
            1 => self.end_value("/sim/ending/value").await,
            2 => self.end_lock("/sim/ending/lock").await,
            3 => self.end_semaphore("/sim/ending/semaphore").await,
            4 => self.end_election("/sim/ending/election").await,
            5 => self.empty_queue("/sim/ending/queue").await,
            _ => self.end_latch("/sim/ending/latch").await,
        }
    }

    async fn end_map(&mut self, path: &str) -> Pass {
        let map = DistributedMap::<u64, u64>::open(&self.session, path).await?;
        let _changes = map.watch().await?;
        let _first = map.put(&1, &1);
        let _second = map.put(&2, &2);
        let _removed = map.remove(&1);
        map.clear().await?;
        self.delete_by_force(path).await
    }

    async fn end_value(&mut self, path: &str) -> Pass {
        let value = DistributedValue::<u64>::open(&self.session, path).await?;
        let _values = value.watch().await?;
        value.set(&self.random.next()).await?;
        self.delete_by_force(path).await
    }

    async fn end_lock(&mut self, path: &str) -> Pass {
        let lock = DistributedLock::open(&self.session, path).await?;
        let _guard = self.briefly(lock.lock()).await;
        self.delete_by_force(path).await
    }

    async fn end_semaphore(&mut self, path: &str) -> Pass {
        let semaphore = DistributedSemaphore::open(&self.session, path, 1).await?;
        let first = self.briefly(semaphore.acquire(1)).await;
        let waiting = started(semaphore.acquire(1));
        drop(first);
        let _second = self.briefly(waiting).await;
        self.delete_by_force(path).await
    }

    async fn end_election(&mut self, path: &str) -> Pass {
        let election = DistributedLeaderElection::open(&self.session, path).await?;
        let _leaders = election.watch().await?;
        let mut elections = election.on_election().await?;
        let _leadership = self.briefly(elections.next()).await;
        self.delete_by_force(path).await
    }

    async fn end_latch(&mut self, path: &str) -> Pass {
        let latch = DistributedCountDownLatch::open(&self.session, path, 1).await?;
        let waiting = started(latch.wait_for(Duration::from_micros(self.settings.demand.wait)));
        latch.count_down(1).await?;
        self.briefly(waiting).await;
        self.delete_by_force(path).await
    }

    async fn empty_queue(&mut self, path: &str) -> Pass {
        let queue = DistributedQueue::<u64>::open(&self.session, path).await?;
        let _changes = queue.watch().await?;
        queue.push(&self.random.next()).await?;
        queue.pop().await?;
        Ok(())
    }

    async fn delete_by_force(&self, path: &str) -> Pass {
        management::delete(&self.session, path, true).await?;
        Ok(())
    }
}
