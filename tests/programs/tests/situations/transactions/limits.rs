//! Checks that a transaction that exceeds a limit is rejected, that the error identifies the responsible
//! part, and that no session is affected.

use atomix::transaction::MOST_PARTS;
use atomix::{QueueSettings, Transaction};
use atomix_sim::Result;
use atomix_testkit::loopback::started;

use super::refusal;

fn large() -> String {
    "x".repeat(900_000)
}

#[tokio::test]
async fn the_most_parts_pass_and_one_more_does_not() -> Result {
    let long = atomix_sim::atomix().await.long("/long").await?;
    let add = |parts| {
        let txn = Transaction::new();
        (0..parts).for_each(|_| _ = long.within(&txn).add(1));
        txn.commit()
    };
    add(MOST_PARTS).await?;
    assert_eq!(
        refusal(add(MOST_PARTS + 1).await),
        "not done: part 4097 (`add` at /long): a transaction has at most 4096 parts; split it"
    );
    assert_eq!(long.get().await?, 4_096);
    Ok(())
}

#[tokio::test]
async fn too_many_bytes_name_the_part_that_exceeds_them() -> Result {
    let atomix = atomix_sim::atomix().await;
    let map = atomix.map::<u8, String>("/map").await?;
    let txn = Transaction::new();
    map.within(&txn).put(&1, &large()).put(&2, &large());
    assert_eq!(refusal(txn.commit().await), "not done: part 2 (`put` of 2 at /map): too large");

    let queue = atomix.queue::<String>("/queue").await?;
    for _ in 0..4 {
        queue.push(&large()).await?;
    }
    let txn = Transaction::new();
    let items = [(); 4].map(|()| queue.within(&txn).pop());
    assert!(
        refusal(txn.commit().await)
            .starts_with("not done: part 4 (`pop` at /queue): a single request can return")
    );
    assert!(!items[0].is_ready());
    // Results that the program has dropped don't count.
    let txn = Transaction::new();
    (0..4).for_each(|_| _ = queue.within(&txn).pop());
    txn.commit().await?;
    assert!(queue.is_empty().await?);
    Ok(())
}

#[tokio::test]
async fn conditions_read_at_most_their_limit() -> Result {
    let map = atomix_sim::atomix().await.map::<u8, String>("/map").await?;
    map.put(&1, &large()).await?;
    let version = map.get_versioned(&1).await?.expect("it is there").version;
    let txn = Transaction::new();
    (0..19).for_each(|_| _ = map.within(&txn).require_version(&1, version));
    map.within(&txn).remove(&1);
    assert!(
        refusal(txn.commit().await)
            .contains("part 19 (`require_version` of 1 at /map): a transaction can read")
    );
    Ok(())
}

#[tokio::test]
async fn events_that_would_end_a_session_refuse_the_transaction() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (writer, worker) = (cluster.client().await?, cluster.client().await?);
    let map = writer.map::<u8, String>("/map").await?;
    let tasks = writer.task_queue::<String>("/tasks", QueueSettings::default()).await?;
    for key in 0..4 {
        map.put(&key, &large()).await?;
    }
    let _changes = worker.map::<u8, String>("/map").await?.watch().await?;
    let waiting = worker.task_queue::<String>("/tasks", QueueSettings::default()).await?;
    let taken = started(waiting.take());
    waiting.counts().await?;

    let txn = Transaction::new();
    (0..4).for_each(|key| _ = map.within(&txn).remove(&key));
    tasks.within(&txn).submit(&large());
    assert!(
        refusal(txn.commit().await)
            .starts_with("not done: part 5 (`submit` at /tasks): the transaction would produce more events")
    );
    tasks.submit("small").await?;
    assert_eq!((taken.await?.as_str(), map.len().await?), ("small", 4));
    Ok(())
}

#[tokio::test]
async fn an_empty_transaction_passes_and_a_guard_alone_does_not() -> Result {
    Transaction::new().commit().await?;
    let guard = atomix_sim::atomix().await.lock("/lock").await?.lock().await?;
    let txn = Transaction::new();
    txn.require_held(&guard);
    assert!(refusal(txn.commit().await).contains("only guards"));
    Ok(())
}
