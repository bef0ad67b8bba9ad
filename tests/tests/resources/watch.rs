//! Checks that a map's watchers receive every change exactly once and in order, even when leaders fail.

use atomix::{Cluster, DistributedMap, MapChange, WatchEnd};
use atomix_tests::ClusterExt as _;

#[tokio::test(start_paused = true)]
async fn each_change_once_and_in_order_through_two_leaders() {
    let mut cluster = Cluster::dev(3).await.expect("the cluster starts");
    let (writer, watcher) = (cluster.client().await.unwrap(), cluster.client().await.unwrap());
    let written: DistributedMap<String, u64> = writer.map("/watched").await.unwrap();
    let watched: DistributedMap<String, u64> = watcher.map("/watched").await.unwrap();
    written.put("key", &0).await.unwrap();
    let mut changes = watched.watch().await.unwrap().current_first();
    for round in 0..2 {
        for number in 1..=50 {
            written.put("key", &(round * 50 + number)).await.unwrap();
        }
        let leader = cluster.leader().await.expect("a leader");
        cluster.stop(leader).await.expect("the server had not failed");
        cluster.start_stopped().await;
    }
    let MapChange::Current { entry, .. } = changes.next().await.unwrap() else { panic!("the state first") };
    let mut last = entry;
    while last.value < 100 {
        let MapChange::Updated { key, old, new } = changes.next().await.unwrap() else { panic!("updated") };
        assert_eq!((key.as_str(), old, new.value), ("key", last, last.value + 1));
        assert!(new.version > last.version);
        last = new;
    }
    written.remove("key").await.unwrap();
    let removed = changes.next().await.unwrap();
    assert!(matches!(&removed, MapChange::Removed { old: Some(old), .. } if *old == last), "{removed:?}");
}

/// More clients than the server's loop writes to itself.
#[tokio::test(start_paused = true)]
async fn each_of_many_watchers_gets_each_change_in_order() {
    let cluster = Cluster::dev(1).await.expect("the cluster starts");
    let mut watchers = Vec::new();
    for _ in 0..200 {
        let client = cluster.client().await.unwrap();
        let watched: DistributedMap<String, u64> = client.map("/watched").await.unwrap();
        watchers.push((watched.watch().await.unwrap(), watched, client));
    }
    let writer = cluster.client().await.unwrap();
    let written: DistributedMap<String, u64> = writer.map("/watched").await.unwrap();
    for number in 0..20 {
        written.put(&number.to_string(), &number).await.unwrap();
    }
    for (changes, ..) in &mut watchers {
        for number in 0..20 {
            let change = changes.next().await.unwrap();
            assert!(
                matches!(&change, MapChange::Added { key, .. } if *key == number.to_string()),
                "{change:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_says_why_it_ends() {
    let cluster = Cluster::dev(1).await.expect("the cluster starts");
    let (writer, watcher) = (cluster.client().await.unwrap(), cluster.client().await.unwrap());
    let written: DistributedMap<String, u64> = writer.map("/watched").await.unwrap();
    let watched: DistributedMap<String, u64> = watcher.map("/watched").await.unwrap();
    let mut slow = watched.with_queue(2).watch().await.unwrap();
    let mut other = watched.watch_key("b").await.unwrap();
    for key in ["a", "b", "c", "d"] {
        written.put(key, &1).await.unwrap();
    }
    // Everything is here before the answer to a read that came after it.
    assert_eq!(watched.len().await.unwrap(), 4);
    for key in ["a", "b"] {
        let change = slow.next().await.unwrap();
        assert!(matches!(&change, MapChange::Added { key: found, .. } if found == key), "{change:?}");
    }
    assert_eq!(slow.next().await, Err(WatchEnd::Lagged));
    let change = other.next().await.unwrap();
    assert!(matches!(&change, MapChange::Added { key, .. } if key == "b"), "{change:?}");
    assert!(writer.delete("/watched").await.unwrap());
    assert_eq!(other.next().await, Err(WatchEnd::Deleted));

    let again: DistributedMap<String, u64> = watcher.map("/watched").await.unwrap();
    let mut last = again.watch().await.unwrap();
    watcher.close().await.unwrap();
    assert_eq!(last.next().await, Err(WatchEnd::SessionEnded));
}
