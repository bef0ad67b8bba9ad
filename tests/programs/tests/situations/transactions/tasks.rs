//! Tests transactions that complete a task and store its result atomically.

use std::time::Duration;

use atomix::queue::{Attempt, Failure};
use atomix::{QueueSettings, Transaction};
use atomix_sim::Result;
use tokio::time::sleep;

use super::refusal;

#[tokio::test]
async fn only_the_worker_that_has_the_task_records_its_result() -> Result {
    let atomix = atomix_sim::atomix().await;
    let count = atomix.long("/count").await?;
    let settings = QueueSettings::default().patience(Duration::from_secs(1));
    let tasks = atomix.task_queue::<u8>("/tasks", settings).await?;
    tasks.submit(&1).await?;
    let (late, next) = (tasks.take().await?, tasks.take().await?);
    let complete = |attempt: &Attempt| {
        let txn = Transaction::new();
        attempt.within(&txn).done();
        // The guard is checked before the first effect has ended it.
        count.fenced(attempt).within(&txn).add(1);
        txn.commit()
    };
    refusal(complete(late.attempt()).await);
    complete(next.attempt()).await?;
    refusal(complete(next.attempt()).await);
    let txn = Transaction::new();
    late.within(&txn).done();
    assert_eq!(
        refusal(txn.commit().await),
        "not done: part 1 (`done` at /tasks) was refused: this client no longer holds the task"
    );
    assert_eq!((next.done().await?, late.done().await?, count.get().await?), (true, false, 1));
    Ok(())
}

#[tokio::test]
async fn a_handler_that_fails_after_its_commit_does_not_run_again() -> Result {
    let atomix = atomix_sim::atomix().await;
    let count = atomix.long("/count").await?;
    let tasks = atomix.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    tasks.submit(&1).await?;
    let handler = async |_, attempt: Attempt| {
        let txn = Transaction::new();
        count.within(&txn).add(1);
        attempt.within(&txn).done();
        txn.commit().await?;
        Err(Failure::new("too late"))
    };
    tasks.worker().run_until(sleep(Duration::from_secs(120)), handler).await?;
    assert_eq!((count.get().await?, tasks.counts().await?), (1, Default::default()));
    Ok(())
}

#[tokio::test]
async fn an_item_moves_from_one_queue_to_another() -> Result {
    let atomix = atomix_sim::atomix().await;
    let (from, to) = (atomix.queue::<u8>("/from").await?, atomix.queue::<u8>("/to").await?);
    from.push(&7).await?;
    let item = from.take().await?;
    let txn = Transaction::new();
    to.within(&txn).push(&*item);
    item.within(&txn).done();
    txn.commit().await?;
    drop(item);
    assert_eq!((from.pop().await?, to.pop().await?), (None, Some(7)));
    Ok(())
}
