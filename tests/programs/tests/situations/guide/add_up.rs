use atomix::queue::Attempt;
use atomix::{DistributedLong, DistributedTaskQueue, QueueError, Transaction};

pub(crate) async fn add_up(
    amounts: &DistributedTaskQueue<i64>,
    total: &DistributedLong,
    stop: impl Future,
) -> Result<(), QueueError> {
    let total = total.clone();
    let handler = move |amount, attempt: Attempt| async move {
        let txn = Transaction::new();
        total.within(&txn).add(amount);
        attempt.within(&txn).done();
        txn.commit().await?;
        Ok(())
    };
    amounts.worker().concurrency(16).run_spawned_until(stop, handler).await
}
