//! Tests bursts in which thousands of tasks that share one client each make one call.

use std::time::Duration;

use atomix::Error;
use atomix_sim::Result;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Returns the number of tasks. It exceeds a client's window of 1,024 commands, and fills whole rounds of the barrier.
fn task_count() -> usize {
    test_sizes::pick(2_000, 5_000)
}

/// Makes all calls, and then awaits each in a task of its own.
async fn burst<F>(call: impl FnMut(usize) -> F) -> Result
where
    F: Future<Output = std::result::Result<(), Error>> + Send + 'static,
{
    let tasks: JoinSet<_> = (0..task_count()).map(call).collect();
    for ended in timeout(Duration::from_secs(600), tasks.join_all()).await? {
        ended?;
    }
    Ok(())
}

#[tokio::test]
async fn all_tasks_get_a_permit_through_handles_of_their_own() -> Result {
    let atomix = atomix_sim::atomix().await;
    let semaphore = atomix.semaphore("/slots", 500).await?;
    burst(|_| {
        let atomix = atomix.clone();
        async move { Ok(atomix.semaphore("/slots", 500).await?.acquire(1).await.map(drop)?) }
    })
    .await?;
    assert_eq!(semaphore.available().await?, 500);
    Ok(())
}

#[tokio::test]
async fn all_tasks_pass_a_latch_and_a_barrier() -> Result {
    let atomix = atomix_sim::atomix().await;
    let latch = atomix.latch("/ready", task_count() as u64).await?;
    let barrier = atomix.barrier("/step", 1_000).await?;
    let waiting = burst(|_| {
        let open = latch.wait();
        let barrier = barrier.clone();
        async move {
            open.await?;
            Ok(barrier.wait().await.map(drop)?)
        }
    });
    let counting = async {
        sleep(Duration::from_secs(2)).await;
        burst(|_| {
            let counted = latch.count_down(1);
            async { Ok(counted.await.map(drop)?) }
        })
        .await
    };
    tokio::try_join!(waiting, counting).map(drop)
}

#[tokio::test]
async fn a_candidate_stands_again_behind_a_burst() -> Result {
    let atomix = atomix_sim::atomix().await;
    let latch = atomix.latch("/ready", 1).await?;
    let election = atomix.election("/scheduler").await?;
    let mut elections = election.on_election().await?;
    let first = elections.next().await?;
    let _calls: Vec<_> = (0..task_count()).map(|_| latch.count_down(0)).collect();
    let epoch = first.epoch();
    drop(first);
    assert!(elections.next().await?.epoch() > epoch);
    Ok(())
}
