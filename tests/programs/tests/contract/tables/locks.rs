//! Contract rows for locks, semaphores, barriers, latches and elections.

use std::cell::Cell;
use std::future::pending;
use std::rc::Rc;

use atomix::{
    DistributedBarrier, DistributedCountDownLatch, DistributedLeaderElection, DistributedLock,
    DistributedReadWriteLock, DistributedSemaphore, Leadership,
};

use crate::contract::frame::{Input, Step, Table, TableOf, burst, user_code};

pub(super) fn lock() -> Table {
    let table = TableOf::new(async |x| x.atomix.lock(&x.path).await)
        .claims(async |lock, _| Ok(u64::from(lock.holder().await?.is_some()) + lock.queue_len().await?))
        .order(async |lock, _| {
            burst(&**lock, async |lock: &DistributedLock, _| Ok(lock.lock().await?.token().into())).await
        });
    rows!(table, |lock, x| {
        DistributedLock {
            calls lock: lock.lock().await?;
            waits lock: { let _held = lock.lock().await?; lock.lock().await? };
            // A line can't drop a call before its first poll, so some rows do that themselves.
            calls lock: { drop((lock.lock(), lock.try_lock(), lock.try_lock_for(x.time()))); lock.lock().await? };
            calls try_lock: lock.try_lock().await?;
            calls try_lock: { let _held = lock.lock().await?; lock.try_lock().await? };
            calls try_lock_for: assert!(lock.try_lock_for(x.time()).await?.is_some());
            waits try_lock_for: { let _held = lock.lock().await?; lock.try_lock_for(x.time()).await? };
            calls holder: lock.holder().await?;
            calls queue_len: lock.queue_len().await?;
        }
        LockGuard {
            calls unlock: lock.lock().await?.unlock().await?;
            calls unlock: { drop(lock.lock().await?.unlock()); lock.lock().await? };
            calls run: run_after_cancelled_waits(lock).await?;
            calls run: lock.lock().await?.run(async { user_code("a future") }).await?;
            waits run: lock.lock().await?.run(pending::<()>()).await?;
            waits lost: lock.lock().await?.lost().await;
        }
    })
}

/// Cancelling a wait on a guard must leave the guard valid.
async fn run_after_cancelled_waits(lock: &DistributedLock) -> Step {
    let guard = lock.lock().await?;
    tokio::select! {
        biased;
        _ = guard.lost() => {}
        _ = guard.run(pending::<()>()) => {}
        () = async {} => {}
    }
    Ok(guard.run(async {}).await?)
}

pub(super) fn read_write_lock() -> Table {
    let table = TableOf::new(async |x| x.atomix.read_write_lock(&x.path).await)
        .claims(async |lock, _| Ok(lock.try_write().await?.is_none().into()))
        .order(async |lock, _| {
            burst(&**lock, async |lock: &DistributedReadWriteLock, _| Ok(lock.write().await?.token().into()))
                .await
        });
    rows!(table, |lock, x| {
        DistributedReadWriteLock {
            calls read: lock.read().await?;
            waits read: { let _held = lock.write().await?; lock.read().await? };
            calls try_read: lock.try_read().await?;
            calls try_read_for: assert!(lock.try_read_for(x.time()).await?.is_some());
            waits try_read_for: { let _held = lock.write().await?; lock.try_read_for(x.time()).await? };
            calls write: lock.write().await?;
            waits write: { let _held = lock.read().await?; lock.write().await? };
            calls try_write: lock.try_write().await?;
            calls try_write_for: assert!(lock.try_write_for(x.time()).await?.is_some());
            waits try_write_for: { let _held = lock.read().await?; lock.try_write_for(x.time()).await? };
            calls readers: lock.readers().await?;
        }
        ReadGuard {
            calls unlock: lock.read().await?.unlock().await?;
            calls run: lock.read().await?.run(async { user_code("a future") }).await?;
            waits lost: lock.read().await?.lost().await;
        }
    })
}

pub(super) fn semaphore() -> Table {
    const PERMITS: u32 = 8;
    let table = TableOf::new(async |x| x.atomix.semaphore(&x.path, PERMITS).await)
        .claims(async |semaphore, _| {
            Ok(semaphore.inspect().await.map(|found| u64::from(PERMITS - found.available) + found.waiting)?)
        })
        .order(async |semaphore, _| {
            let turn = Rc::new(Cell::new(0));
            burst(&**semaphore, async move |semaphore: &DistributedSemaphore, _| {
                let _permit = semaphore.acquire(1).await?;
                Ok(turn.replace(turn.get() + 1))
            })
            .await
        });
    rows!(table, |semaphore, x| {
        DistributedSemaphore {
            calls acquire: semaphore.acquire(PERMITS).await?;
            waits acquire: { let _held = semaphore.acquire(1).await?; semaphore.acquire(PERMITS).await? };
            calls try_acquire: semaphore.try_acquire(1).await?;
            calls try_acquire_for: assert!(semaphore.try_acquire_for(1, x.time()).await?.is_some());
            waits try_acquire_for: { let _held = semaphore.acquire(1).await?; semaphore.try_acquire_for(PERMITS, x.time()).await? };
            calls set_permits: semaphore.set_permits(PERMITS).await?;
            calls available: semaphore.available().await?;
            calls inspect: semaphore.inspect().await?;
        }
        Permit {
            calls release: semaphore.acquire(1).await?.release().await?;
            calls run: semaphore.acquire(1).await?.run(async { user_code("a future") }).await?;
            waits lost: semaphore.acquire(1).await?.lost().await;
        }
    })
}

pub(super) fn barrier() -> Table {
    let table = TableOf::new(async |x| x.atomix.barrier(&x.path, 2).await)
        .claims(async |barrier, x| {
            Ok((barrier.inspect().await?.waiting + lonely(x).await?.inspect().await?.waiting).into())
        })
        .order(async |barrier, _| {
            burst(&**barrier, async |barrier: &DistributedBarrier, n| Ok(barrier.wait().await.map(|_| n)?))
                .await
        });
    rows!(table, |barrier, x| {
        DistributedBarrier {
            calls wait: tokio::try_join!(barrier.wait(), barrier.wait())?;
            calls wait_for: assert!(tokio::try_join!(barrier.wait_for(x.time()), barrier.wait())?.0.is_some());
            waits wait: lonely(x).await?.wait().await?;
            waits wait_for: lonely(x).await?.wait_for(x.time()).await?;
            calls inspect: barrier.inspect().await?;
        }
    })
}

/// Opens a barrier at which no other call arrives.
async fn lonely(x: &Input) -> Step<DistributedBarrier> {
    x.atomix.barrier(&format!("{}-{}", x.path, x.number), 2).await
}

pub(super) fn latch() -> Table {
    const COUNT: u64 = 1 << 40;
    let table = TableOf::new(async |x| x.atomix.latch(&x.path, COUNT).await)
        .contents(async |latch, _| Ok(latch.count().await?))
        .claims(async |latch, _| Ok(latch.inspect().await?.waiting))
        .order(async |latch, _| {
            burst(&**latch, async |latch: &DistributedCountDownLatch, _| {
                Ok(COUNT - latch.count_down(1).await?)
            })
            .await
        });
    rows!(table, |latch, x| {
        DistributedCountDownLatch {
            writes count_down: latch.count_down(1).await?;
            calls wait: tokio::try_join!(latch.wait(), latch.count_down(u64::MAX))?;
            waits wait: latch.wait().await?;
            calls wait_for: assert!(tokio::try_join!(latch.wait_for(x.time()), latch.count_down(u64::MAX))?.0);
            waits wait_for: latch.wait_for(x.time()).await?;
            calls count: latch.count().await?;
            calls inspect: latch.inspect().await?;
        }
    })
}

pub(super) fn election() -> Table {
    let table = TableOf::new(async |x| x.atomix.election(&x.path).await)
        .claims(async |election, _| {
            Ok(election
                .inspect()
                .await
                .map(|found| u64::from(found.leader.is_some()) + found.candidates.len() as u64)?)
        })
        .order(async |election, _| {
            burst(&**election, async |election: &DistributedLeaderElection, _| {
                Ok(lead(election).await?.epoch().into())
            })
            .await
        });
    rows!(table, |election, x| {
        DistributedLeaderElection {
            calls on_election: election.on_election().await?;
            calls is_leader: { let leadership = lead(election).await?; election.is_leader(leadership.epoch()).await? };
            calls evict: { let leadership = lead(election).await?; election.evict(leadership.epoch()).await? };
            calls promote: { let _candidate = election.on_election().await?; election.promote(x.atomix.session().await?.id()).await? };
            calls inspect: election.inspect().await?;
            calls watch: election.watch().await?.next().await?;
        }
        Elections {
            calls next: { let mut elections = election.on_election().await?; drop(elections.next().await?); elections.next().await? };
            waits next: { let first = lead(election).await?; first.run(lead(election)).await?? };
        }
        Leadership {
            calls resign: lead(election).await?.resign().await?;
            calls run: lead(election).await?.run(async { user_code("a future") }).await?;
            waits lost: lead(election).await?.lost().await;
        }
    })
}

async fn lead(election: &DistributedLeaderElection) -> Step<Leadership> {
    Ok(election.on_election().await?.next().await?)
}
