//! Tests transactions and overwrites while the state is at its quota.

use atomix::{Limit, NotDone, ResourceError, Transaction, TransactionError};
use atomix_sim::Result;

#[tokio::test]
async fn m16_at_the_quota_a_transaction_passes_if_it_removes_as_much_as_it_stores() -> Result {
    let cluster =
        atomix_sim::cluster(1).configure(|_, server| server.limit(Limit::StateBytes, 20_000)).await?;
    let atomix = cluster.client().await?;
    let map = atomix.map::<u32, String>("/map").await?;
    let tasks = atomix.task_queue::<String>("/tasks", Default::default()).await?;
    let text = |bytes| "x".repeat(bytes);
    tasks.submit(&text(1_000)).await?;
    map.put(&0, &text(1_000)).await?;
    map.put(&1, &text(1_000)).await?;
    map.put(&9, &text(30_000)).await?;
    let passes = async |parts: &dyn Fn(&Transaction)| {
        let txn = Transaction::new();
        parts(&txn);
        match txn.commit().await {
            Err(TransactionError::Failed(_, ResourceError::NotDone(NotDone::OverQuota))) => false,
            committed => committed.map(|_| true).expect("only the quota refuses"),
        }
    };
    assert!(map.put(&0, &text(1_000)).await.is_ok() && map.put(&0, &text(1_001)).await.is_err());
    assert!(!passes(&|txn| _ = map.within(txn).remove(&0).put(&2, &text(1_100))).await);
    assert!(!passes(&|txn| _ = map.within(txn).remove(&7).put(&2, &text(1))).await, "nothing is removed");
    assert!(passes(&|txn| _ = map.within(txn).remove(&0).put(&2, &text(900))).await);

    // Transactions that are in progress together can't count the same data.
    let move_to = async |key| passes(&|txn| _ = map.within(txn).remove(&1).put(&key, &text(900))).await;
    assert_eq!(tokio::join!(move_to(10), move_to(11), move_to(12)), (true, false, false));

    // Neither can an overwrite, nor the writes after a `clear`.
    let archive = |txn: &Transaction| _ = map.within(txn).remove(&2).put(&13, &text(900));
    let (archived, overwritten) = tokio::join!(passes(&archive), async { map.put(&2, &text(900)).await });
    assert!(archived && overwritten.is_err());
    let refill = |txn: &Transaction| _ = map.within(txn).clear().put(&9, &text(30_000)).put(&8, &text(9_000));
    assert!(!passes(&refill).await);

    let task = tasks.take().await?;
    for (bytes, fits) in [(1_100, false), (900, true)] {
        let record = |txn: &Transaction| {
            map.within(txn).put(&3, &text(bytes));
            task.within(txn).done();
        };
        assert_eq!(passes(&record).await, fits);
    }
    Ok(())
}
