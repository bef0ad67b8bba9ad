//! Tests closures that forget `within`, and the calls that a closure may make outside its transaction.

use std::time::Duration;

use atomix::queue::TaskOptions;
use atomix::{Error, QueueSettings, Rate, Transaction};
use atomix_sim::Result;

use super::tally::{DistributedTally, Tally};
use super::{Numbers, Rival, refusal, two_handles};

const HOUR: Duration = Duration::from_secs(3_600);

/// Checks that `write` is rejected and fails its transaction, both before and after the first `within`.
async fn assert_rejected(map: &Numbers, name: &str, write: impl AsyncFn() -> Option<Error>) {
    for is_first in [true, false] {
        let result = Transaction::run(async |txn| {
            if !is_first {
                map.within(&txn).put("done", &1);
            }
            let error = write().await.unwrap_or_else(|| panic!("{name} escapes"));
            assert!(error.is_not_done() && error.to_string().contains("`within`"), "{name}: {error}");
            map.within(&txn).put("done", &1);
            Ok(())
        });
        assert!(refusal(result.await).contains("`within`"), "{name}");
    }
}

#[tokio::test]
async fn m8_a_write_without_within_is_rejected_and_fails_the_transaction() -> Result {
    let cluster = atomix_sim::cluster(1).registry(|registry| registry.with::<Tally>()).await?;
    let (atomix, map, _) = two_handles(&cluster).await?;
    let (set, multimap) = (atomix.set::<u8>("/set").await?, atomix.multimap::<u8, u8>("/multimap").await?);
    let (value, long) = (atomix.value::<u8>("/value").await?, atomix.long("/long").await?);
    let (queue, topic) = (atomix.queue::<u8>("/queue").await?, atomix.topic::<u8>("/topic").await?);
    let tasks = atomix.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    let tally = atomix.get::<DistributedTally>("/tally").await?;
    let guard = atomix.lock("/lock").await?.lock().await?;
    map.put("a", &1).await?;
    queue.push(&1).await?;
    let task = tasks.submit_with(&1, TaskOptions::new()).await?.id;
    macro_rules! check {
        ($($write:expr,)*) => {$(
            let write = async || $write.await.err().map(Error::from);
            Box::pin(assert_rejected(&map, stringify!($write), write)).await;
        )*};
    }
    check! {
        map.put("a", &2), map.put_for("a", &2, HOUR), map.put_if_absent("b", &2), map.remove("a"),
        map.update("a", |_| Some(2)), map.remove_range("a".."z"), map.clear(),
        map.fenced(&guard).put("a", &2), set.add(&1),
        multimap.put(&1, &1), value.set(&1), value.update(|_| Some(1)),
        long.add_and_get(1), long.fenced(&guard).set(1), queue.push(&2), queue.pop(), topic.publish(&1),
        tasks.submit(&2), tasks.submit_and_wait(&2), tasks.submit_and_wait_with(&2, TaskOptions::new()),
        tasks.cancel(task), tally.raise(),
        Transaction::run(async |inner| Ok(long.within(&inner).add(1))),
    }
    assert_eq!(map.entries().await?, [("a".into(), 1)]);
    assert_eq!((set.len().await?, value.get().await?, long.get().await?), (0, None, 0));
    assert_eq!((queue.len().await?, tally.count().await?), (1, 0));
    assert!(tasks.cancel(task).await?);
    Ok(())
}

#[tokio::test]
async fn a_write_that_nobody_awaits_fails_the_transaction() -> Result {
    let map: Numbers = atomix_sim::atomix().await.map("/map").await?;
    let plain = Transaction::run(async |_| {
        drop(map.put("a", &1));
        Ok(())
    });
    assert_eq!(
        refusal(plain.await),
        "not done: this write to /map is inside a transaction's closure but isn't part of that transaction, \
         so it would take effect even if the transaction failed; use `within`, or move the write out of the \
         closure; a write through a different client is allowed after the first `within`"
    );
    let nested = Transaction::run(|txn| {
        map.within(&txn).put("b", &1);
        let inner = Transaction::new();
        map.within(&inner).put("a", &1);
        drop(inner.commit());
        async { Ok(()) }
    });
    assert!(refusal(nested.await).contains("(`put` of \"a\" at /map) belongs to a nested transaction"));
    assert_eq!(map.entries().await?, []);
    Ok(())
}

#[tokio::test]
async fn calls_that_a_transaction_cannot_make_are_not_rejected() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (atomix, map, other) = two_handles(&cluster).await?;
    let queue = atomix.queue::<u8>("/queue").await?;
    queue.push(&1).await?;
    let result = Transaction::try_run(async |txn| {
        let own = map.within(&txn);
        map.get("a").await?;
        drop(map.watch().await?);
        Transaction::run(async |inner| map.within(&inner).len().await).await?;
        atomix.ids("/ids").await?.next_id().await?;
        atomix.lock("/lock").await?.lock().await?.unlock().await?;
        assert!(
            atomix
                .rate_limiter("/limit", Rate::per_hour(1))
                .await?
                .try_acquire("key", 1)
                .await?
                .is_permitted()
        );
        atomix.task_queue::<u8>("/tasks", QueueSettings::default().attempts(2)).await?;
        drop(queue.take().await?);
        other.put("other", &1).await?;
        own.put("own", &1);
        Ok::<_, Error>(())
    });
    result.await?;
    assert_eq!((map.len().await?, queue.pop().await?), (2, Some(1)));
    Ok(())
}

#[tokio::test]
async fn code_that_shares_a_task_with_a_closure_may_write() -> Result {
    let map: Numbers = atomix_sim::atomix().await.map("/map").await?;
    let rival = Rival::default();
    let transaction = Transaction::run(async |txn| {
        map.within(&txn).put("inside", &1);
        rival.interfere().await;
        Ok(map.clone())
    });
    let clone = rival.beside(transaction, async || map.put("beside", &1).await).await?;
    clone.put("after", &1).await?;
    assert_eq!(map.len().await?, 3);
    Ok(())
}
