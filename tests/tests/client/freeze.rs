//! Tests a client process that is frozen while a map that it watches receives many changes.

use std::collections::VecDeque;
use std::env;
use std::time::Duration;

use atomix::{Atomix, Cluster, DistributedMap, WatchEnd};
use atomix_tests::{ClusterExt as _, Process};

/// More than a server keeps for one session. `ATOMIX_CHANGES` sets another number.
const CHANGES: u64 = 25_000;
/// Set for the process that is frozen: where the servers listen.
const SERVERS: &str = "ATOMIX_TEST_SERVERS";

/// What the frozen process does.
async fn watch_with_a_lock(servers: &str) {
    let client = Atomix::builder().session_timeout(Duration::from_secs(60)).connect(servers.split(',')).await;
    let client = client.expect("connected");
    let map: DistributedMap<String, u64> = client.map("/changing").await.expect("opens");
    let _guard = client.lock("/held").await.expect("opens").lock().await.expect("granted");
    let mut changes = map.with_queue(usize::MAX).watch().await.expect("watches");
    println!("ready");
    let mut seen = 0;
    let end = loop {
        match changes.next().await {
            Ok(_) => seen += 1,
            Err(end) => break end,
        }
    };
    println!("after {seen} changes: {end:?}");
    std::io::stdin().lines().for_each(drop);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watch_ends_and_the_lock_stays() {
    if let Ok(servers) = env::var(SERVERS) {
        return watch_with_a_lock(&servers).await;
    }
    let cluster = Cluster::dev(1).await.expect("the cluster starts");
    let test = "client::freeze::the_watch_ends_and_the_lock_stays";
    let frozen = Process::start(test, SERVERS, &cluster.address_list());
    frozen.says("ready").await;
    frozen.signal("-STOP");

    let client = cluster.client().await.expect("connected");
    let map: DistributedMap<String, u64> = client.map("/changing").await.expect("opens");
    let changes = env::var("ATOMIX_CHANGES").map_or(CHANGES, |number| number.parse().expect("a number"));
    let mut under_way = VecDeque::new();
    for number in 0..changes {
        under_way.push_back(map.put("key", &number));
        if under_way.len() == 500 {
            under_way.pop_front().expect("many").await.expect("done");
        }
    }
    for put in under_way {
        put.await.expect("done");
    }

    frozen.signal("-CONT");
    let end = frozen.says("changes:").await;
    println!("frozen during {changes} changes, then: {end}");
    assert!(end.ends_with(&format!("{:?}", WatchEnd::Lagged)), "{end}");
    let lock = client.lock("/held").await.expect("opens");
    assert!(lock.try_lock().await.expect("answered").is_none(), "the lock was lost");
}
