//! Checks that Atomix doesn't repeat transaction bugs found in other systems.
//! `crates/raft/tests/known_bugs/README.md` lists the original reports.

use std::cell::Cell;
use std::time::Duration;

use atomix::{
    Atomix, Cluster, DistributedMap, Index, MapChange, ResourceError, Transaction, TransactionError, Version,
};
use tokio::task::JoinSet;

use super::rival::Rival;
use super::{Test, until};

type Map = DistributedMap<u32, i64>;

/// Starts a cluster whose map has the entry 1: 10.
async fn start() -> Test<(Cluster, Atomix, Map)> {
    let cluster = Cluster::dev(1).await?;
    let client = cluster.client().await?;
    let map = client.map("/map").await?;
    map.put(&1, &10).await?;
    Ok((cluster, client, map))
}

/// Runs a closure that reads and then writes the key 100. `interfere` runs once, before the first commit.
/// Returns what each attempt has read.
async fn attempts<T>(
    map: &Map,
    read: impl AsyncFn(&Transaction) -> Result<T, TransactionError>,
    interfere: impl AsyncFn() -> Test,
) -> Result<Vec<T>, TransactionError> {
    let seen = Cell::new(Vec::new());
    let rival = Rival::default();
    let run = Transaction::run(async |txn| {
        let result = read(&txn).await?;
        let mut all = seen.take();
        if all.is_empty() {
            rival.interfere().await;
        }
        all.push(result);
        seen.set(all);
        map.within(&txn).put(&100, &0);
        Ok(())
    });
    rival.beside(run, interfere).await?;
    Ok(seen.take())
}

#[tokio::test(start_paused = true)]
async fn the_removal_of_a_key_that_was_read_is_a_conflict() -> Test {
    let (_cluster, _, map) = start().await?;
    let seen = attempts(
        &map,
        async |txn| map.within(txn).get(&1).await,
        async || Ok(map.remove(&1).await.map(drop)?),
    );
    assert_eq!(seen.await?, [Some(10), None]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_expiry_of_a_key_that_was_read_is_a_conflict() -> Test {
    let (_cluster, _, map) = start().await?;
    // On a slow machine, the key can expire before its read.
    for ttl in (0..).map(|doublings| Duration::from_millis(100 << doublings)) {
        map.put_for(&2, &20, ttl).await?;
        let expire = async || until(async || Ok(map.get(&2).await?.is_none())).await;
        let seen = attempts(&map, async |txn| map.within(txn).get(&2).await, expire).await?;
        if seen != [None] {
            assert_eq!(seen, [Some(20), None]);
            break;
        }
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_map_that_was_replaced_after_a_read_gets_no_write() -> Test {
    let (cluster, _, map) = start().await?;
    let other = cluster.client().await?;
    let replace = async || {
        other.delete("/map").await?;
        Ok(other.map::<u32, i64>("/map").await?.put(&1, &10).await.map(drop)?)
    };
    let refused = attempts(&map, async |txn| map.within(txn).get(&1).await, replace).await;
    assert!(matches!(refused, Err(TransactionError::Failed(_, ResourceError::Deleted))), "{refused:?}");
    assert_eq!(other.map::<u32, i64>("/map").await?.entries().await?, [(1, 10)]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn only_a_change_within_a_range_that_was_read_is_a_conflict() -> Test {
    let (_cluster, _, map) = start().await?;
    for (key, lengths) in [(5, &[1][..]), (0, &[1]), (4, &[1, 2])] {
        let read = async |txn: &Transaction| Ok(map.within(txn).range(1..5_u32).await?.len());
        let seen = attempts(&map, read, async || Ok(map.put(&key, &0).await.map(drop)?)).await?;
        assert_eq!(seen, lengths, "key {key}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_read_after_an_own_addition_still_has_conflicts() -> Test {
    let (_cluster, client, map) = start().await?;
    let counter = client.long("/counter").await?;
    let read = async |txn: &Transaction| {
        counter.within(txn).add(1);
        counter.within(txn).get().await
    };
    let seen = attempts(&map, read, async || Ok(counter.add_and_get(10).await.map(drop)?)).await?;
    assert_eq!((seen, counter.get().await?), (vec![1, 11], 11));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_closure_never_sees_half_of_another_transaction() -> Test {
    let (_cluster, _, map) = start().await?;
    let runs = Cell::new(0);
    let rival = Rival::default();
    let seen = Transaction::run(async |txn| {
        let first = map.within(&txn).get(&1).await?;
        if runs.replace(runs.get() + 1) == 0 {
            rival.interfere().await;
        }
        let second = map.within(&txn).get(&2).await?;
        assert_ne!(first, second, "the item is at both keys, or at none");
        Ok((first, second))
    });
    let move_item = async || {
        let other = Transaction::new();
        map.within(&other).remove(&1).put(&2, &10);
        other.commit().await
    };
    assert_eq!((rival.beside(seen, move_item).await?, runs.get()), ((None, Some(10)), 2));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn several_writes_of_one_key_happen_in_order() -> Test {
    let (_cluster, _, map) = start().await?;
    let (view, mut changes) = (map.view().await?, map.watch().await?);
    let txn = Transaction::new();
    map.within(&txn).remove(&1).remove(&1).put(&2, &20);
    let first = Version::from(txn.commit().await?);
    let txn = Transaction::new();
    map.within(&txn).clear().put(&3, &30);
    let second = Version::from(txn.commit().await?);
    assert!(matches!(changes.next().await?, MapChange::Removed { key: 1, version, .. } if version == first));
    assert!(matches!(changes.next().await?, MapChange::Added { key: 2, entry } if entry.version == first));
    assert_eq!(changes.next().await?, MapChange::Cleared { version: second });
    assert!(matches!(changes.next().await?, MapChange::Added { key: 3, entry } if entry.version == second));

    let txn = Transaction::new();
    map.within(&txn).put(&4, &1).clear().put(&5, &1).put(&5, &2).put(&6, &1).remove(&6);
    txn.commit().await?;
    assert_eq!((map.entries().await?, view.entries()?), (vec![(5, 2)], vec![(5, 2)]));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_absent_key_has_no_value_and_no_version() -> Test {
    let (_cluster, client, _) = start().await?;
    let map = client.map::<u32, Option<u8>>("/options").await?;
    let check = |require: &dyn Fn(&Transaction)| {
        let txn = Transaction::new();
        require(&txn);
        map.within(&txn).put(&1, &None);
        txn.commit()
    };
    let of_value = check(&|txn| _ = map.within(txn).require_value(&1, &None)).await;
    let of_version = check(&|txn| _ = map.within(txn).require_version(&1, Index::ZERO.into())).await;
    assert!(matches!(
        [of_value, of_version],
        [Err(TransactionError::Unmet(_)), Err(TransactionError::Unmet(_))]
    ));
    check(&|txn| _ = map.within(txn).require_absent(&1)).await?;
    check(&|txn| _ = map.within(txn).require_value(&1, &None)).await?;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_commit_returns_the_version_of_a_write_that_keeps_its_value() -> Test {
    let (_cluster, _, map) = start().await?;
    let before = map.get_versioned(&1).await?.expect("present").version;
    let txn = Transaction::new();
    map.within(&txn).require_version(&1, before).put(&1, &10);
    let index = txn.commit().await?;
    assert_eq!(map.get_versioned(&1).await?.map(|entry| entry.version.index()), Some(index));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_refused_transaction_names_its_part_and_sends_no_event() -> Test {
    let (_cluster, client, map) = start().await?;
    let (topic, full) = (client.topic::<String>("/topic").await?, client.long("/full").await?);
    full.set(i64::MAX).await?;
    let (mut changes, mut messages) = (map.watch().await?, topic.on_message().await?);
    let txn = Transaction::new();
    map.within(&txn).put(&2, &20).remove(&1);
    topic.within(&txn).publish("undone");
    full.within(&txn).add(1);
    let refused = txn.commit().await.expect_err("an overflow").to_string();
    assert!(refused.starts_with("not done: part 4 (`add` at /full) was refused"), "{refused}");

    map.put(&3, &30).await?;
    topic.publish("later").await?;
    assert!(matches!(changes.next().await?, MapChange::Added { key: 3, .. }));
    assert_eq!((messages.next().await?, map.entries().await?), ("later".into(), vec![(1, 10), (3, 30)]));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_failed_read_that_is_not_awaited_stops_the_commit() -> Test {
    let (_cluster, client, map) = start().await?;
    let queue = client.queue::<u8>("/queue").await?;
    let refused = Transaction::run(async |txn| {
        map.within(&txn).remove(&1);
        // A read of a queue can't follow its effects.
        drop(queue.within(&txn).push(&1).peek());
        Ok(())
    });
    assert_eq!(refused.await.expect_err("a late read").part().map(|part| part.method()), Some("peek"));
    assert_eq!((map.get(&1).await?, queue.len().await?), (Some(10), 0));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn closures_that_contend_for_one_key_all_commit() -> Test {
    let (_cluster, _, map) = start().await?;
    let mut closures = JoinSet::new();
    for map in std::iter::repeat_n(map.clone(), 50) {
        closures.spawn(async move {
            let map = &map;
            Transaction::run(async |txn| {
                let number = map.within(&txn).get(&1).await?.unwrap_or(0);
                map.within(&txn).put(&1, &(number + 1));
                Ok(())
            })
            .await
        });
    }
    closures.join_all().await.into_iter().collect::<Result<(), _>>()?;
    assert_eq!(map.get(&1).await?, Some(60));
    Ok(())
}
