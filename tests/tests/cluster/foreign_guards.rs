//! Checks what happens when a guard from one cluster is used to fence a write to another cluster.

use std::future::pending;

use atomix::{
    Atomix, Cluster, DistributedMap, Error, FenceRefusal, Fencing, LockGuard, MapError, QueueSettings,
    Transaction,
};
use tokio::sync::mpsc;

/// A cluster with a client that holds the lock `/lock`. Every site has the same history, so the guards of two
/// sites have the same fencing token.
struct Site {
    cluster: Cluster,
    client: Atomix,
    map: DistributedMap<u8, u8>,
    guard: LockGuard,
}

impl Site {
    async fn start() -> Site {
        let cluster = Cluster::dev(1).await.expect("the cluster starts");
        let client = cluster.client().await.expect("the client connects");
        let map = client.map("/map").await.expect("the map opens");
        let guard = client.lock("/lock").await.expect("the lock opens").lock().await.expect("it is free");
        Site { cluster, client, map, guard }
    }
}

async fn twins() -> (Site, Site) {
    let (here, there) = (Site::start().await, Site::start().await);
    assert_eq!(here.guard.fencing_token(), there.guard.fencing_token(), "the tokens should coincide");
    (here, there)
}

#[track_caller]
fn assert_declined<T>(result: Result<T, impl Into<Error>>) {
    let error: Error = result.err().expect("the write should fail").into();
    assert!(error.to_string().contains("the guard belongs to a different cluster"), "{error}");
    // An application that sees `is_fenced` would acquire the lock again, which can't help here.
    assert!(error.is_not_done() && !error.is_fenced(), "{error}");
}

#[tokio::test(start_paused = true)]
async fn every_fenced_handle_declines_a_foreign_guard_whose_token_coincides() {
    let (Site { client, map, cluster: _cluster, guard: _own }, there) = twins().await;
    let guard = &there.guard;
    let set = client.set::<u8>("/set").await.unwrap();
    let multimap = client.multimap::<u8, u8>("/multimap").await.unwrap();
    let value = client.value::<u8>("/value").await.unwrap();
    let long = client.long("/long").await.unwrap();
    let queue = client.queue::<u8>("/queue").await.unwrap();
    map.put(&1, &1).await.unwrap();

    let fenced = map.fenced(guard);
    assert_declined(fenced.put(&1, &2).await);
    assert_declined(fenced.set(&1, &2).await);
    assert_declined(fenced.update(&1, |_| Some(2)).await);
    assert_declined(fenced.clear().await);
    assert_declined(set.fenced(guard).add(&1).await);
    assert_declined(multimap.fenced(guard).put(&1, &1).await);
    assert_declined(value.fenced(guard).set(&1).await);
    assert_declined(long.fenced(guard).increment_and_get().await);
    assert_declined(queue.fenced(guard).push(&1).await);

    // Reads aren't fenced, so they still work.
    assert_eq!(fenced.get(&1).await, Ok(Some(1)));
    assert_eq!(fenced.ttl(&1).await.map(drop), Ok(()));
    assert_eq!((set.len().await, multimap.len().await), (Ok(0), Ok(0)));
    assert_eq!((value.get().await, long.get().await, queue.is_empty().await), (Ok(None), Ok(0), Ok(true)));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_declines_a_foreign_guard_whose_token_coincides() {
    let (here, there) = twins().await;
    let permit = there.client.semaphore("/permits", 1).await.unwrap().acquire(1).await.unwrap();
    let long = here.client.long("/long").await.unwrap();
    let cases: [&dyn Fn(&Transaction); 6] = [
        &|txn| _ = here.map.fenced(&there.guard).within(txn).put(&1, &1),
        &|txn| _ = long.fenced(&there.guard).within(txn).set(1),
        &|txn| _ = here.map.within(txn.require_held(&there.guard)).put(&1, &1),
        &|txn| _ = here.map.within(txn.require_held(&permit)).put(&1, &1),
        &|txn| {
            here.map.within(txn).put(&1, &1);
            txn.require_held(&there.guard);
        },
        // Equal conditions are merged, which must not hide the foreign guard.
        &|txn| _ = here.map.within(txn.require_held(&here.guard).require_held(&there.guard)).put(&1, &1),
    ];
    for build in cases {
        let txn = Transaction::new();
        build(&txn);
        assert_declined(txn.commit().await);
    }
    assert_eq!((here.map.get(&1).await, long.get().await), (Ok(None), Ok(0)));
}

#[tokio::test(start_paused = true)]
async fn a_foreign_leadership_task_or_shard_is_declined() {
    let (here, there) = twins().await;
    let election = there.client.election("/election").await.unwrap();
    let mut elections = election.on_election().await.unwrap();
    let leadership = elections.next().await.unwrap();
    assert_declined(here.map.fenced(&leadership).put(&1, &1).await);

    let tasks = there.client.task_queue::<u8>("/tasks", QueueSettings::default()).await.unwrap();
    tasks.submit(&1).await.unwrap();
    let task = tasks.take().await.unwrap();
    assert_declined(here.map.fenced(&task).put(&1, &1).await);
    assert_declined(here.map.fenced(task.attempt()).put(&1, &1).await);

    let (started, mut owned) = mpsc::unbounded_channel();
    let shards = there.client.shards::<()>("/shards", 1).await.unwrap();
    tokio::spawn(shards.member("owner", &()).run(move |shard| {
        started.send(shard).unwrap();
        pending()
    }));
    assert_declined(here.map.fenced(&owned.recv().await.unwrap()).put(&1, &1).await);
    assert_eq!(here.map.get(&1).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_guard_works_with_every_client_of_its_own_cluster() {
    let (here, there) = twins().await;
    let other_client = here.cluster.client().await.unwrap();
    let map = other_client.map::<u8, u8>("/map").await.unwrap();
    assert_eq!(map.fenced(&here.guard).put(&1, &1).await, Ok(None));
    // Fencing a handle again replaces its guard.
    assert_eq!(map.fenced(&there.guard).fenced(&here.guard).put(&1, &2).await, Ok(Some(1)));

    let txn = Transaction::new();
    map.within(txn.require_held(&here.guard)).put(&1, &3);
    txn.commit().await.unwrap();
    assert_eq!(here.map.get(&1).await, Ok(Some(3)));
}

/// This is the limit that the page on capacity planning warns about.
#[tokio::test(start_paused = true)]
async fn a_bare_token_is_checked_against_the_locks_of_the_cluster_that_receives_it() {
    let (here, there) = twins().await;
    let lock = there.client.lock("/lock").await.unwrap();
    let stale = there.guard.fencing_token();
    there.guard.unlock().await.unwrap();
    let current = lock.lock().await.unwrap();

    // The issuing cluster rejects the stale token, but the other one takes it for its own.
    let rejected = there.map.fenced(&stale).put(&1, &1).await;
    assert!(matches!(rejected, Err(MapError::Fenced(FenceRefusal::OutOfDate { .. }))), "{rejected:?}");
    assert_eq!(here.map.fenced(&stale).put(&1, &1).await, Ok(None));

    let rejected = here.map.fenced(&current.fencing_token()).put(&1, &2).await;
    assert_eq!(rejected, Err(MapError::Fenced(FenceRefusal::NotAToken)));
}

/// A guard from before a restore also has another cluster's ID. Applications expect the usual rejection for it.
#[tokio::test(start_paused = true)]
async fn a_guard_whose_session_has_ended_is_left_to_the_servers() {
    let (here, there) = twins().await;
    let stale = there.client.lock("/other").await.unwrap().lock().await.unwrap();
    there.client.close().await.unwrap();
    let error: Error = here.map.fenced(&stale).put(&1, &1).await.unwrap_err().into();
    assert!(error.is_fenced(), "{error}");
}
