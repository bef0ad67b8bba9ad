//! Locks, elections, semaphores, barriers, latches and groups.

use std::time::Duration;

use atomix::coordination::election::{Elections, Leader};
use atomix::coordination::group::{MemberChange, Members, Status, Task, Tasks};
use atomix::coordination::{Fence, FenceError, Permit, ReadGuard, Token};
use atomix::{
    Deleted, DistributedBarrier, DistributedCountDownLatch, DistributedLeaderElection, DistributedLock,
    DistributedMembershipGroup, DistributedReadWriteLock, DistributedSemaphore, Error, FenceRefusal, Fencing,
    GroupMember, Leadership, LockError, LockGuard, MapError, ResourceError, ValueError,
};
use serde::{Deserialize, Serialize};

use crate::{HOUR, MS, Result, dev, until};

pub async fn grants() -> Result {
    let cluster = dev(3).await?;
    let (ada, bob) = (cluster.client().await?, cluster.client().await?);

    let (lock, theirs): (DistributedLock, DistributedLock) = (ada.lock("/lock").await?, bob.create("/lock").await?);
    let guard: LockGuard = lock.lock().await?;
    assert!(guard.valid_for() > Duration::ZERO);
    assert_eq!(guard.run(async { 1 }).await?, 1);
    assert!(theirs.try_lock().await?.is_none() && theirs.try_lock_for(20 * MS).await?.is_none());
    let holder = theirs.holder().await?.ok_or("a holder")?;
    assert_eq!((holder.session, holder.token), (ada.session().await?.id(), guard.token()));
    let waiting = theirs.lock();
    until(async || lock.queue_len().await == Ok(1)).await;
    assert!(matches!(bob.delete("/lock").await, Err(Error::Resource(ResourceError::InUse(_)))));

    let (map, value) = (ada.map::<String, u32>("/map").await?, ada.value::<u32>("/value").await?);
    let (early, early_token): (Token, _) = (guard.token(), guard.fencing_token());
    map.fenced(&guard).put("a", &1).await?;
    guard.unlock().await?;
    let guard = waiting.await?;
    assert!(u64::from(guard.token()) > u64::from(early));
    map.fenced(&guard).put("a", &2).await?;
    value.fenced(&guard).set(&2).await?;
    let refused = map.fenced(&early_token).put("a", &3).await;
    assert!(matches!(refused, Err(MapError::Fenced(FenceRefusal::OutOfDate { .. }))));
    assert!(matches!(value.fenced(&early_token).set(&3).await, Err(ValueError::Fenced(_))));

    let folder = tempfile::tempdir()?;
    Fence::in_memory().check(early)?;
    Fence::in_file(folder.path().join("fence"))?.check(guard.token())?;
    let mut fence = Fence::in_file(folder.path().join("fence"))?;
    assert_eq!(fence.greatest(), Some(guard.token()));
    assert!(matches!(fence.check(early), Err(FenceError::Stale { .. })));

    assert_eq!(ada.delete_forced("/lock").await?, Deleted::Revoking);
    guard.lost().await;
    assert!(guard.valid_for().is_zero() && guard.run(async {}).await.is_err());
    drop(guard);

    let shared: DistributedReadWriteLock = ada.read_write_lock("/shared").await?;
    let theirs = bob.read_write_lock("/shared").await?;
    let (one, two): (ReadGuard, _) = (shared.read().await?, theirs.try_read().await?.ok_or("a share")?);
    assert_eq!(shared.readers().await?, 2);
    assert!(theirs.try_write().await?.is_none() && theirs.try_write_for(20 * MS).await?.is_none());
    one.unlock().await?;
    drop(two);
    let writer: LockGuard = theirs.write().await?;
    assert!(shared.try_read_for(20 * MS).await?.is_none());
    writer.unlock().await?;

    let semaphore: DistributedSemaphore = ada.semaphore("/semaphore", 3).await?;
    let permit: Permit = semaphore.acquire(2).await?;
    assert_eq!((semaphore.available().await?, semaphore.inspect().await?.permits), (1, 3));
    assert!(semaphore.try_acquire(2).await?.is_none());
    assert!(matches!(semaphore.acquire(4).await, Err(LockError::TooMany)));
    permit.release().await?;
    assert!(bob.semaphore("/semaphore", 3).await?.try_acquire_for(3, HOUR).await?.is_some());

    let barrier: DistributedBarrier = ada.barrier("/barrier", 2).await?;
    let theirs = bob.barrier("/barrier", 2).await?;
    let (one, two) = tokio::try_join!(barrier.wait(), theirs.wait())?;
    assert!(one.round == two.round && one.is_last != two.is_last);
    assert!(barrier.wait_for(20 * MS).await?.is_none());
    assert_eq!(barrier.inspect().await?.parties, 2);

    let latch: DistributedCountDownLatch = ada.latch("/latch", 3).await?;
    let open = bob.latch("/latch", 3).await?.wait();
    assert_eq!((latch.count_down(1).await?, latch.count().await?), (2, 2));
    assert!(!latch.wait_for(20 * MS).await?);
    latch.count_down(2).await?;
    open.await?;
    assert_eq!(latch.inspect().await?.left, 0);

    let election: DistributedLeaderElection = ada.election("/election").await?;
    let theirs = bob.election("/election").await?;
    let mut leaders = theirs.watch().await?;
    assert_eq!(leaders.next().await?, None);
    let mut first: Elections = election.on_election().await?;
    let mut second = theirs.on_election().await?;
    let leadership: Leadership = first.next().await?;
    let leader: Leader = leaders.next().await?.ok_or("a leader")?;
    assert_eq!((leader.session, leader.epoch), (ada.session().await?.id(), leadership.epoch()));
    assert!(election.is_leader(leadership.epoch()).await?);
    map.fenced(&leadership).put("b", &1).await?;
    let candidates = election.inspect().await?.candidates;
    assert_eq!(candidates, [bob.session().await?.id()]);
    assert!(election.promote(candidates[0]).await?);
    leadership.resign().await?;
    let leadership = second.next().await?;
    assert!(leadership.epoch() > leader.epoch && election.evict(leadership.epoch()).await?);
    assert!(leadership.run(std::future::pending::<()>()).await.is_err());
    drop(leadership);
    first.next().await?.resign().await?;
    Ok(cluster.shutdown().await?)
}

#[derive(Serialize, Deserialize)]
struct Double(u32);

impl Task for Double {
    const NAME: &'static str = "double";
    type Output = u32;
}

pub async fn groups() -> Result {
    let cluster = dev(1).await?;
    let (ada, bob) = (cluster.client().await?, cluster.client().await?);

    let group: DistributedMembershipGroup<u16> = ada.group("/group").await?;
    let me: GroupMember<u16> = group.join().await?;
    let view: Members<u16> = group.view().await?;
    let (mut joined, mut left) = (group.on_join().await?, group.on_leave().await?);
    let (mut statuses, mut changes) = (group.on_status().await?, group.on_change().await?);

    let theirs = bob.group::<u16>("/group").await?.forget_after(HOUR);
    _ = theirs.join_as("bob", &80).await?;
    let member = view.get("bob")?.ok_or("the others know when a join completes")?;
    assert_eq!((member.id(), member.data()?, member.status()), ("bob", 80, Status::Alive));
    assert_eq!(joined.next().await?.id(), "bob");
    assert!(matches!(changes.next().await?, MemberChange::Joined(_)));
    theirs.set_data(&443).await?;
    assert!(
        matches!(changes.next().await?, MemberChange::Changed { before, now } if (before.data()?, now.data()?) == (80, 443))
    );

    tokio::spawn(theirs.serve(Tasks::new().on(async |Double(n)| 2 * n)));
    until(async || member.execute(&Double(4)).await == Ok(8)).await;
    assert_eq!(member.schedule(20 * MS, &Double(5)).await?.result().await?, 10);
    assert!(member.schedule(HOUR, &Double(6)).await?.cancel().await?);

    bob.close().await?;
    assert_eq!(statuses.next().await?.status(), Status::Dead);
    view.refresh().await?;
    assert!(view.is_confirmed());
    assert_eq!((view.all()?.len(), group.members().await?.len()), (2, 2));
    assert!(group.remove("bob").await?);
    assert_eq!(left.next().await?.id(), "bob");
    assert!(group.leave().await?);
    group.left().await;
    assert_eq!(left.next().await?.id(), me.id());
    assert_eq!(group.join_with(&7).await?.data()?, 7);
    Ok(cluster.shutdown().await?)
}
