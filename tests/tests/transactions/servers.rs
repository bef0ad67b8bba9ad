//! Tests that servers reject transactions at their quota and during an upgrade.

use atomix::{Cluster, Limit, NotDone, ResourceError, Transaction, TransactionError};
use atomix_tests::ClusterExt as _;
use tokio::sync::watch;

use super::{Test, until};

#[tokio::test(start_paused = true)]
async fn at_the_quota_a_transaction_may_not_store_more_than_it_removes() -> Test {
    let cluster = Cluster::dev(1).configure(|_, server| server.limit(Limit::StateBytes, 100_000)).await?;
    let replica = cluster.running(0);
    let map = replica.atomix().map::<u32, String>("/map").await?;
    let set = replica.atomix().set::<u32>("/set").await?;
    set.add(&1).await?;
    map.put(&1, &"x".repeat(200_000)).await?;
    until(async || Ok(map.put(&2, "small").await.is_err())).await?;

    let txn = Transaction::new();
    map.within(&txn).require_present(&1).remove(&1).put(&3, &"x".repeat(200_100));
    let refused = txn.commit().await.expect_err("it stores");
    let TransactionError::Failed(part, ResourceError::NotDone(NotDone::OverQuota)) = &refused else {
        panic!("{refused}")
    };
    assert_eq!(part.to_string(), "part 3 (`put` of 3 at /map)");

    Transaction::run(async |txn| {
        assert!(map.within(&txn).contains_key(&1).await?, "the refused transaction has removed the key");
        map.within(&txn).remove(&1);
        set.within(&txn).require_present(&1).remove(&1);
        Ok(())
    })
    .await?;
    assert_eq!((map.contains_key(&1).await?, set.len().await?), (false, 0));
    until(async || {
        let txn = Transaction::new();
        map.within(&txn).put(&3, "small");
        Ok(txn.commit().await.is_ok())
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn transactions_begin_when_the_last_server_is_upgraded() -> Test {
    let (upgrade, is_upgraded) = watch::channel(false);
    let builder = Cluster::dev(3).configure(move |_, server| {
        if *is_upgraded.borrow() {
            server
        } else {
            server.registry(|registry| registry.as_of("(transactions)", 0))
        }
    });
    let mut cluster = builder.await?;
    upgrade.send_replace(true);
    let client = cluster.client().await?;
    let (plain, counted) = (client.long("/plain").await?, client.long("/counted").await?);
    let add = || {
        let txn = Transaction::new();
        counted.within(&txn).add(1);
        txn.commit()
    };
    let read = || Transaction::run(async |txn| counted.within(&txn).get().await);
    let mut writes = 0;
    for server in 0..3 {
        // An upgraded leader is restarted once, so that another server can decide too.
        for restarts_leader in [true, false] {
            for refused in [add().await.expect_err("too early"), read().await.expect_err("too early")] {
                assert!(refused.is_not_done() && refused.to_string().contains("upgrade"), "{refused}");
            }
            writes += 1;
            assert_eq!(plain.increment_and_get().await?, writes);
            let leader = cluster.leader().await.expect("a leader");
            if restarts_leader && leader < server {
                cluster.stop(leader).await.expect("the server had not failed");
                cluster.start_stopped().await;
            }
        }
        cluster.stop(server).await.expect("the server had not failed");
        cluster.start_stopped().await;
    }
    until(async || Ok(add().await.is_ok())).await?;
    assert_eq!(read().await?, 1);
    Ok(())
}
