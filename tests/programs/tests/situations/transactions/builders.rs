//! Checks that a transaction built from conditions and effects applies either all of its effects or none.

use std::time::Duration;

use atomix::{Delivery, MapChange, QueueSettings, Transaction, TransactionError, Ttl, Version};
use atomix_sim::Result;
use atomix_testkit::loopback::started;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{refusal, two_handles};

const SECOND: Duration = Duration::from_secs(1);

type AddPart<'a> = &'a dyn Fn(&Transaction);

#[tokio::test]
async fn m7_effects_on_all_kinds_happen_together_or_not_at_all() -> Result {
    let atomix = atomix_sim::atomix().await;
    let map = atomix.map::<u8, u8>("/map").await?;
    let set = atomix.set::<u8>("/set").await?;
    let pairs = atomix.multimap::<u8, u8>("/pairs").await?;
    let value = atomix.value::<u8>("/value").await?;
    let queue = atomix.queue::<u8>("/queue").await?;
    let topic = atomix.topic::<u8>("/topic").await?.with(Delivery::Atomic);
    let long = atomix.long("/long").await?;
    let mut messages = topic.on_message().await?;
    map.put_for(&0, &0, 5 * SECOND).await?;
    long.set(1).await?;

    let attempt = |mark: u8, delta| {
        let txn = Transaction::new();
        map.within(&txn).remove(&0).put_for(&1, &mark, SECOND);
        set.within(&txn).add(&mark);
        pairs.within(&txn).put(&1, &mark);
        value.within(&txn).set(&mark);
        queue.within(&txn).push(&mark).push(&(mark + 1));
        let subscribers = topic.within(&txn).publish(&mark);
        let sum = long.within(&txn).add(delta);
        (txn.commit(), subscribers, sum)
    };
    let (commit, subscribers, _) = attempt(10, i64::MAX);
    assert_eq!(
        refusal(commit.await),
        "not done: part 9 (`add` at /long) was refused: the result would overflow the 64-bit counter"
    );
    assert!(subscribers.get().is_err());
    assert_eq!((map.entries().await?, value.get().await?), (vec![(0, 0)], None));
    assert!(set.is_empty().await? && pairs.is_empty().await? && queue.is_empty().await?);
    // The undone removal had cancelled the entry's timer.
    sleep(6 * SECOND).await;
    assert!(map.is_empty().await?);

    let (commit, subscribers, sum) = attempt(20, 2);
    commit.await?;
    assert_eq!((subscribers.get()?, sum.get()?, messages.next().await?), (1, 3, 20));
    assert_eq!((map.entries().await?, value.get().await?), (vec![(1, 20)], Some(20)));
    assert!(set.contains(&20).await? && pairs.contains(&1, &20).await?);
    assert_eq!([queue.pop().await?, queue.pop().await?, queue.pop().await?], [Some(20), Some(21), None]);
    assert!(matches!(map.ttl(&1).await?, Ttl::Remaining(_)));
    Ok(())
}

#[tokio::test]
async fn each_condition_holds_exactly_when_it_should() -> Result {
    let atomix = atomix_sim::atomix().await;
    let map = atomix.map::<String, u32>("/map").await?;
    let value = atomix.value::<u32>("/value").await?;
    let empty = atomix.value::<u32>("/empty").await?;
    let long = atomix.long("/long").await?;
    let count = atomix.long("/count").await?;
    let txn = Transaction::new();
    map.within(&txn).put("a", &1);
    value.within(&txn).set(&1);
    let index = txn.commit().await?;
    let (now, other) = (Version::from(index), Version::from(index.plus(1)));

    let conditions: [(bool, AddPart<'_>); 18] = [
        (true, &|txn| _ = map.within(txn).require_present("a")),
        (false, &|txn| _ = map.within(txn).require_present("b")),
        (true, &|txn| _ = map.within(txn).require_absent("b")),
        (false, &|txn| _ = map.within(txn).require_absent("a")),
        (true, &|txn| _ = map.within(txn).require_value("a", &1)),
        (false, &|txn| _ = map.within(txn).require_value("a", &2)),
        (false, &|txn| _ = map.within(txn).require_value("b", &1)),
        (true, &|txn| _ = map.within(txn).require_version("a", now)),
        (false, &|txn| _ = map.within(txn).require_version("a", other)),
        (false, &|txn| _ = map.within(txn).require_version("b", now)),
        (true, &|txn| _ = value.within(txn).require_value(&1)),
        (false, &|txn| _ = value.within(txn).require_value(&2)),
        (true, &|txn| _ = value.within(txn).require_version(now)),
        (false, &|txn| _ = value.within(txn).require_version(other)),
        (false, &|txn| _ = value.within(txn).require_absent()),
        (true, &|txn| _ = empty.within(txn).require_absent()),
        (true, &|txn| _ = long.within(txn).require_value(0)),
        (false, &|txn| _ = long.within(txn).require_value(1)),
    ];
    // Without an effect, the commit is a query.
    for has_effect in [false, true] {
        for (row, (holds, require)) in conditions.iter().enumerate() {
            let txn = Transaction::new();
            require(&txn);
            if has_effect {
                count.within(&txn).add(1);
            }
            match txn.commit().await {
                Ok(_) => assert!(holds, "row {row}"),
                Err(TransactionError::Unmet(part)) => assert!(!holds && part.number() == 1, "row {row}"),
                Err(error) => panic!("row {row}: {error}"),
            }
        }
    }
    assert_eq!(count.get().await?, 8);
    Ok(())
}

#[tokio::test]
async fn a_value_of_an_earlier_type_is_compared_as_the_present_one() -> Result {
    #[derive(Serialize, Deserialize)]
    struct Earlier {
        name: u8,
    }
    #[derive(Serialize, Deserialize)]
    struct Present {
        name: u8,
        #[serde(default)]
        age: u8,
    }
    let atomix = atomix_sim::atomix().await;
    atomix.map::<u8, Earlier>("/map").await?.put(&1, &Earlier { name: 7 }).await?;
    let map = atomix.map::<u8, Present>("/map").await?;
    let remove_if = |age| {
        let txn = Transaction::new();
        map.within(&txn).require_value(&1, &Present { name: 7, age }).remove(&1);
        txn.commit()
    };
    assert_eq!(refusal(remove_if(1).await), "not done: part 1 (`require_value` of 1 at /map) does not hold");
    remove_if(0).await?;
    assert!(map.is_empty().await?);
    Ok(())
}

#[tokio::test]
async fn a_guard_counts_only_while_it_is_held() -> Result {
    let atomix = atomix_sim::atomix().await;
    let map = atomix.map::<u8, u8>("/map").await?;
    let long = atomix.long("/long").await?;
    let lock = atomix.lock("/lock").await?;
    let guard = lock.lock().await?;
    let token = atomix::Fencing::fencing_token(&guard);
    let (fenced_map, fenced_long) = (map.fenced(&guard), long.fenced(&guard));
    let parts: [AddPart<'_>; 3] = [
        &|txn| _ = long.within(txn.require_held(&token)).add(1),
        &|txn| _ = fenced_long.within(txn).add(1),
        &|txn| _ = fenced_map.within(txn).put(&1, &1).clear().put(&2, &2),
    ];
    let commit = |add: AddPart<'_>| {
        let txn = Transaction::new();
        add(&txn);
        txn.commit()
    };
    for add in parts {
        commit(add).await?;
    }
    guard.unlock().await?;
    for add in parts {
        assert!(refusal(commit(add).await).ends_with("does not hold"));
    }
    assert_eq!((long.get().await?, map.entries().await?), (2, vec![(2, 2)]));
    Ok(())
}

#[tokio::test]
async fn watchers_get_one_version_and_nothing_of_a_refused_transaction() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let (atomix, own, other) = two_handles(&cluster).await?;
    let full = atomix.task_queue::<u8>("/full", QueueSettings::default().capacity(1)).await?;
    let mut changes = other.watch().await?;
    let attempt = |number, tasks| {
        let txn = Transaction::new();
        own.within(&txn).put("a", &number).put("b", &number);
        (0..tasks).for_each(|task| _ = full.within(&txn).submit(&task));
        txn.commit()
    };
    assert_eq!(
        refusal(attempt(1, 2).await),
        "not done: part 4 (`submit` at /full) was refused: a batch of 2 can never fit, because the queue's \
         capacity is 1; submit fewer at a time, or raise the capacity"
    );
    let version = Version::from(attempt(2, 1).await?);
    for _ in 0..2 {
        let MapChange::Added { entry, .. } = changes.next().await? else { panic!("a key is added") };
        assert_eq!((entry.value, entry.version), (2, version));
    }
    Ok(())
}

#[tokio::test]
async fn m7_a_view_whose_events_end_within_a_transaction_shows_none_of_it() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let map = cluster.client().await?.map::<u8, String>("/map").await?;
    for key in 0..6 {
        map.put(&key, &"x".repeat(900_000)).await?;
    }
    let view = cluster.client().await?.map::<u8, String>("/map").await?.view().await?;
    // Each event has the old value, so only three fit into the entry.
    let txn = Transaction::new();
    (0..6).for_each(|key| _ = map.within(&txn).remove(&key));
    let commit = txn.commit();
    view.changed().await?;
    assert_eq!(view.len()?, 0);
    commit.await?;
    Ok(())
}

#[tokio::test]
async fn an_undone_first_write_leaves_no_resource() -> Result {
    let atomix = atomix_sim::atomix().await;
    let (map, long) = (atomix.map::<u8, u8>("/map").await?, atomix.long("/long").await?);
    let txn = Transaction::new();
    map.within(&txn).put(&1, &1);
    long.within(&txn).set(i64::MAX).add(1);
    refusal(txn.commit().await);
    drop((map, long));
    assert_eq!((atomix.exists("/map").await?, atomix.exists("/long").await?), (None, None));
    Ok(())
}

#[tokio::test]
async fn a_deleted_resource_is_named() -> Result {
    let atomix = atomix_sim::atomix().await;
    let (map, long) = (atomix.map::<u8, u8>("/map").await?, atomix.long("/long").await?);
    atomix.delete("/map").await?;
    let txn = Transaction::new();
    long.within(&txn).add(1);
    map.within(&txn).put(&1, &1);
    assert_eq!(
        refusal(txn.commit().await),
        "not done: part 2 (`put` of 1 at /map): the resource was deleted"
    );
    let read = map.within(&Transaction::new()).get(&1);
    assert_eq!(refusal(read.await), "not done: part 1 (`get` of 1 at /map): the resource was deleted");
    assert_eq!(long.get().await?, 0);
    Ok(())
}

#[tokio::test]
async fn a_permit_counts_only_while_it_is_held_itself() -> Result {
    let atomix = atomix_sim::atomix().await;
    let long = atomix.long("/long").await?;
    let semaphore = atomix.semaphore("/semaphore", 2).await?;
    // One entry grants both permits, so they have the same token.
    let all = semaphore.acquire(2).await?;
    let (first, second) = (started(semaphore.acquire(1)), started(semaphore.acquire(1)));
    drop(all);
    let (first, second) = (first.await?, second.await?);
    let [with_first, with_second] = [&first, &second].map(|permit| {
        let txn = Transaction::new();
        long.within(txn.require_held(permit)).add(1);
        txn
    });
    drop(first);
    assert_eq!(refusal(with_first.commit().await), "not done: part 1 (`require_held`) does not hold");
    with_second.commit().await?;
    Ok(())
}

#[tokio::test]
async fn two_writes_of_a_key_are_one_change_with_the_deadline_that_both_would_leave() -> Result {
    let atomix = atomix_sim::atomix().await;
    let map = atomix.map::<u8, u8>("/map").await?;
    let value = atomix.value::<u8>("/value").await?;
    let (keeping_map, keeping_value) = (map.keeping_ttl(), value.keeping_ttl());
    map.put_for(&2, &0, 9 * SECOND).await?;
    let (mut changes, mut values) = (map.watch().await?, value.watch().await?);
    let txn = Transaction::new();
    map.within(&txn).put_for(&1, &1, 9 * SECOND).remove(&2).put_for(&3, &1, 9 * SECOND).put(&3, &2);
    keeping_map.within(&txn).put(&1, &2).put(&2, &2);
    value.within(&txn).set_for(&1, 9 * SECOND);
    keeping_value.within(&txn).set(&2);
    txn.commit().await?;
    for _ in 0..3 {
        let (MapChange::Added { entry, .. } | MapChange::Updated { new: entry, .. }) = changes.next().await?
        else {
            panic!("a key is written")
        };
        assert_eq!(entry.value, 2);
    }
    assert_eq!([values.next().await?, values.next().await?], [None, Some(2)]);
    let ttls = [map.ttl(&1).await?, map.ttl(&2).await?, map.ttl(&3).await?, value.ttl().await?];
    assert_eq!(ttls.map(|ttl| ttl.remaining().is_some()), [true, false, false, true]);
    Ok(())
}
