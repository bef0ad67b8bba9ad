//! Tests waits that are canceled, have extreme timeouts, or go through a second handle.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use atomix::LockError;
use atomix_sim::Result;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// Drops a future after it was polled this many times, with time for a reply after each poll.
async fn cancel_after(polls: u32, future: impl Future) {
    let mut future = pin!(future);
    for _ in 0..polls {
        if poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx).is_ready())).await {
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn cancelled_calls_for_the_next_leadership_keep_one_candidacy() -> Result {
    let atomix = atomix_sim::atomix().await;
    let election = atomix.election("/scheduler").await?;
    let mut elections = election.on_election().await?;
    let first = elections.next().await?;
    for polls in 0..4 {
        cancel_after(polls, elections.next()).await;
    }
    assert_eq!(election.inspect().await?.candidates.len(), 1);
    assert!(election.is_leader(first.epoch()).await?, "a valid leadership was given up");
    drop(elections);
    assert_eq!(election.inspect().await?.candidates.len(), 0);
    Ok(())
}

#[tokio::test]
async fn the_longest_limit_waits_and_the_shortest_asks_once() -> Result {
    let atomix = atomix_sim::atomix().await;
    let lock = atomix.read_write_lock("/file").await?;
    let semaphore = atomix.semaphore("/slots", 1).await?;
    let latch = atomix.latch("/ready", 1).await?;
    let barrier = atomix.barrier("/step", 2).await?;
    let writer = lock.try_write_for(Duration::ZERO).await?.ok_or("the lock is free")?;
    let permit = semaphore.try_acquire_for(1, Duration::ZERO).await?.ok_or("the permit is free")?;
    assert!(lock.try_read_for(Duration::ZERO).await?.is_none());
    assert!(!latch.wait_for(Duration::ZERO).await? && barrier.wait_for(Duration::ZERO).await?.is_none());
    let mut waits = pin!(async {
        tokio::try_join!(
            lock.try_read_for(Duration::MAX),
            semaphore.try_acquire_for(1, Duration::MAX),
            latch.wait_for(Duration::MAX),
            barrier.wait_for(Duration::MAX),
        )
    });
    assert!(timeout(30 * SECOND, &mut waits).await.is_err());
    drop((writer, permit));
    latch.count_down(1).await?;
    assert!(barrier.wait_for(Duration::ZERO).await?.is_some());
    assert!(matches!(waits.await?, (Some(_), Some(_), true, Some(_))));
    Ok(())
}

#[tokio::test]
async fn two_handles_agree() -> Result {
    let atomix = atomix_sim::atomix().await;
    let (one, other) = (atomix.election("/scheduler").await?, atomix.election("/scheduler").await?);
    let leadership = one.on_election().await?.next().await?;
    drop(one);
    assert!(other.is_leader(leadership.epoch()).await? && other.evict(leadership.epoch()).await?);
    timeout(SECOND, leadership.lost()).await?;

    let lock = atomix.lock("/file").await?;
    let shared = atomix.read_write_lock("/file").await?;
    let guard = lock.lock().await?;
    let reader = shared.read();
    drop((lock, guard));
    let _share = timeout(SECOND, reader).await??;
    Ok(())
}

#[tokio::test]
async fn a_handle_of_a_deleted_resource_shares_nothing_with_a_new_one() -> Result {
    let atomix = atomix_sim::atomix().await;
    let old = atomix.semaphore("/slots", 1).await?;
    atomix.delete("/slots").await?;
    let new = atomix.semaphore("/slots", 1).await?;
    assert_eq!(old.acquire(1).await.err(), Some(LockError::Deleted));
    new.acquire(1).await?.release().await?;
    Ok(())
}
