//! Contract rows for the client's own methods, which open, list and delete resources.

use atomix::collections::queue::QueueSettings;
use atomix::resource::Sharing;
use atomix::*;

use super::journal::retention;
use crate::contract::frame::{Input, Item, Table, TableOf, burst};

/// Each row opens a resource and drops it unwritten. So the resource itself counts as a claim.
pub(super) fn openings() -> Table {
    let table = TableOf::new(async |x| Ok(x.atomix.clone()))
        .claims(async |atomix, x| Ok(atomix.keys(&x.path).await?.len() as u64))
        .order(async |atomix, x| {
            let path = x.path.clone();
            burst(&**atomix, async move |atomix: &Atomix, n| {
                atomix.map::<Item, Item>(&format!("{path}/{n}")).await?.len().await?;
                Ok(n)
            })
            .await
        });
    rows!(table, |atomix, x| {
        Atomix {
            calls map: atomix.map::<Item, Item>(&x.path).await?;
            calls set: atomix.set::<Item>(&x.path).await?;
            calls multimap: atomix.multimap::<Item, Item>(&x.path).await?;
            calls queue: atomix.queue::<Item>(&x.path).await?;
            calls task_queue: atomix.task_queue::<Item>(&x.path, QueueSettings::default()).await?;
            calls value: atomix.value::<Item>(&x.path).await?;
            calls long: atomix.long(&x.path).await?;
            calls ids: atomix.ids(&x.path).await?;
            calls lock: atomix.lock(&x.path).await?;
            calls read_write_lock: atomix.read_write_lock(&x.path).await?;
            calls semaphore: atomix.semaphore(&x.path, 1).await?;
            calls semaphore_as_is: atomix.semaphore_as_is(&x.path, 1).await?;
            calls rate_limiter: atomix.rate_limiter(&x.path, Rate::per_second(1)).await?;
            calls barrier: atomix.barrier(&x.path, 1).await?;
            calls election: atomix.election(&x.path).await?;
            calls shards: atomix.shards::<Item>(&lasting(x), 1).await?;
            calls group: atomix.group::<Item>(&x.path).await?;
            calls topic: atomix.topic::<Item>(&x.path).await?;
            calls journal: atomix.journal::<Item>(&lasting(x), retention()).await?;
            calls bus: atomix.bus(&x.path).await?;
            calls latch: atomix.latch(&lasting(x), 1).await?;
            calls permissions: atomix.permissions().await?;
            calls get: atomix.get::<DistributedLock>(&x.path).await?;
            calls create: atomix.create::<DistributedLock>(&x.path).await?;
            calls open: atomix.open::<DistributedSemaphore>(&x.path, &Some(1), Sharing::Own).await?;
            calls session: atomix.session().await?;
        }
        DistributedMap { calls open: DistributedMap::<Item, Item>::open(&atomix.session().await?, &x.path).await?; }
        DistributedSet { calls open: DistributedSet::<Item>::open(&atomix.session().await?, &x.path).await?; }
        DistributedMultiMap { calls open: DistributedMultiMap::<Item, Item>::open(&atomix.session().await?, &x.path).await?; }
        DistributedQueue { calls open: DistributedQueue::<Item>::open(&atomix.session().await?, &x.path).await?; }
        DistributedTaskQueue { calls open: DistributedTaskQueue::<Item>::open(&atomix.session().await?, &x.path, QueueSettings::default()).await?; }
        DistributedValue { calls open: DistributedValue::<Item>::open(&atomix.session().await?, &x.path).await?; }
        DistributedLong { calls open: DistributedLong::open(&atomix.session().await?, &x.path).await?; }
        DistributedIdGenerator { calls open: DistributedIdGenerator::open(&atomix.session().await?, &x.path).await?; }
        DistributedLock { calls open: DistributedLock::open(&atomix.session().await?, &x.path).await?; }
        DistributedReadWriteLock { calls open: DistributedReadWriteLock::open(&atomix.session().await?, &x.path).await?; }
        DistributedSemaphore {
            calls open: DistributedSemaphore::open(&atomix.session().await?, &x.path, 1).await?;
            calls open_as_is: DistributedSemaphore::open_as_is(&atomix.session().await?, &x.path, 1).await?;
        }
        DistributedRateLimiter { calls open: DistributedRateLimiter::open(&atomix.session().await?, &x.path, Rate::per_second(1)).await?; }
        DistributedBarrier { calls open: DistributedBarrier::open(&atomix.session().await?, &x.path, 1).await?; }
        DistributedCountDownLatch { calls open: DistributedCountDownLatch::open(&atomix.session().await?, &lasting(x), 1).await?; }
        DistributedLeaderElection { calls open: DistributedLeaderElection::open(&atomix.session().await?, &x.path).await?; }
        DistributedShards { calls open: DistributedShards::<Item>::open(&atomix.session().await?, &lasting(x), 1).await?; }
        DistributedMembershipGroup { calls open: DistributedMembershipGroup::<Item>::open(&atomix.session().await?, &x.path).await?; }
        DistributedTopic { calls open: DistributedTopic::<Item>::open(&atomix.session().await?, &x.path).await?; }
        DistributedJournal { calls open: DistributedJournal::<Item>::open(&atomix.session().await?, &lasting(x), retention()).await?; }
        DistributedPermissions { calls open: DistributedPermissions::open(&atomix.session().await?).await?; }
    })
}

/// Returns a path that does not count as a claim. Creating a latch stores its count, so the latch stays.
fn lasting(x: &Input) -> String {
    format!("{}-lasting", x.path)
}

pub(super) fn management() -> Table {
    let table = TableOf::new(async |x| Ok(x.atomix.clone()))
        .reset(async |atomix, x| atomix.latch(&x.path, 1).await)
        .contents(async |atomix, x| atomix.exists(&x.path).await);
    rows!(table, |atomix, x| {
        Atomix {
            writes delete: atomix.delete(&x.path).await?;
            writes delete_forced: atomix.delete_forced(&x.path).await?;
            calls resume: atomix.resume(&x.path).await?;
            calls revoke: atomix.revoke(&format!("{}-free", x.path), Revocation::new()).await?;
            calls end_session: atomix.end_session(SessionId(u64::MAX)).await?;
            calls exists: atomix.exists(&x.path).await?;
            calls keys: atomix.keys(&x.path).await?;
            calls sizes: atomix.sizes(&x.path).await?;
            calls sessions: atomix.sessions().await?;
            calls sees_all_sessions: atomix.sees_all_sessions().await?;
            calls session_details: atomix.session_details(atomix.session().await?.id()).await?;
            calls participants: atomix.participants(&x.path).await?;
            calls participants_at: atomix.participants_at(&x.path).await?;
            calls wait_at: atomix.wait_at(&x.path).await?;
            calls late_watchers: atomix.late_watchers(&x.path).await?;
            calls keys_of: atomix.keys_of::<DistributedCountDownLatch>(&x.path).await?;
        }
    })
}
