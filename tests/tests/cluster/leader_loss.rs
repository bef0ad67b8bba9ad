//! Basic tests of embedded servers, including that a map survives the loss of the leader in a cluster with
//! real sockets and files.

use std::time::Duration;

use atomix::{Cluster, Consistency, DistributedLong, DistributedMap, Error, Replica};
use atomix_tests::{ClusterExt as _, on_disk};

type Map = DistributedMap<String, u64>;

async fn map(replica: &Replica) -> Map {
    replica.atomix().map("/numbers").await.expect("the map opens")
}

async fn check(replica: &Replica, expected: &[(&str, u64)]) {
    let map = map(replica).await;
    for (key, value) in expected {
        assert_eq!(
            map.get(*key).await.expect("answered"),
            Some(*value),
            "{key} through {}",
            replica.address()
        );
    }
    assert_eq!(map.len().await.expect("answered"), expected.len() as u64, "through {}", replica.address());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_map_survives_its_leader() {
    let folder = tempfile::tempdir().expect("a directory");
    let mut cluster = on_disk(3, folder.path()).await;
    let mut expected = vec![("zero", 0), ("one", 1), ("two", 2)];
    for (server, (key, value)) in expected.iter().enumerate() {
        map(cluster.running(server)).await.put(*key, value).await.expect("done");
    }
    for server in 0..3 {
        check(cluster.running(server), &expected).await;
    }
    let client = cluster.client().await.expect("connected");
    let outside: Map = client.map("/numbers").await.expect("the map opens");

    let first = cluster.leader().await.expect("a leader");
    cluster.stop(first).await.expect("the server had not failed");
    outside.put("three", &3).await.expect("done, by the next leader");
    expected.push(("three", 3));
    let second = cluster.leader().await.expect("a leader");
    assert_ne!(first, second);
    for server in (0..3).filter(|server| *server != first) {
        check(cluster.running(server), &expected).await;
    }

    cluster.start_stopped().await;
    outside.put("four", &4).await.expect("done");
    expected.push(("four", 4));
    check(cluster.running(first), &expected).await;
    client.close().await.expect("closed");
    let after = outside.put("five", &5).await.expect_err("the session is closed");
    assert!(matches!(Error::from(after.clone()), Error::Resource(error) if error.is_not_done()), "{after}");
}

// Rule: S2
#[tokio::test(start_paused = true)]
async fn commands_take_effect_in_the_order_of_calls() {
    let cluster = Cluster::dev(3).await.expect("the cluster starts");
    let map = map(cluster.running(0)).await;
    // All in progress at once; only the first future is awaited last.
    let calls: Vec<_> = (0..500_u64).map(|value| map.put("counter", &value)).collect();
    let mut previous = None;
    for call in calls {
        let replaced = call.await.expect("done");
        assert_eq!(replaced, previous);
        previous = Some(previous.map_or(0, |value| value + 1));
    }
    assert_eq!(map.get("counter").await.expect("answered"), Some(499));
    // A version is the index of its write, so versions show the order across resources.
    let other: Map = cluster.running(0).atomix().map("/other").await.expect("the map opens");
    let writes: Vec<_> = [&map, &other].into_iter().cycle().zip((0..100).map(|n| n.to_string())).collect();
    let calls: Vec<_> = writes.iter().map(|(map, key)| map.put(key, &0)).collect();
    for call in calls.into_iter().rev() {
        call.await.expect("done");
    }
    let mut versions = Vec::new();
    for (map, key) in &writes {
        versions.push(map.get_versioned(key).await.expect("answered").expect("written").version);
    }
    assert!(versions.is_sorted(), "{versions:?}");
}

#[tokio::test(start_paused = true)]
async fn replicas_and_clients_create_and_list_resources() -> Result<(), Error> {
    let cluster = Cluster::dev(3).await.expect("the cluster starts");
    let client = cluster.client().await?;
    for server in 0..3 {
        cluster.running(server).atomix().long(&format!("/app/{server}")).await?.set(7).await?;
    }
    let set = client.set::<u8>("/app/set").await?;
    let pairs = client.multimap::<u8, u8>("/pairs").await?;
    assert!(set.is_empty().await? && set.add(&1).await? && !set.is_empty().await?);
    assert!(pairs.put(&1, &2).await? && !pairs.is_empty().await?);
    assert_eq!(client.keys("/app").await?.len(), 4);
    assert_eq!(client.keys_of::<DistributedLong>("/").await?, ["/app/0", "/app/1", "/app/2"]);
    cluster.running(1).atomix().multimap::<u8, u8>("/pairs").await?.clear().await?;
    assert!(pairs.is_empty().await?);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn handles_with_options_share_their_resource() -> Result<(), Error> {
    let cluster = Cluster::dev(3).await.expect("the cluster starts");
    let map = map(cluster.running(0)).await;
    for (value, consistency) in [(1, Consistency::Sequential), (2, Consistency::Causal)] {
        map.put("kept", &value).await?;
        assert_eq!(map.with_consistency(consistency).get("kept").await?, Some(value));
    }
    let ttl = Duration::from_millis(10);
    map.put("replaced", &0).await?;
    let mut changes = map.with_queue(16).watch().await?;
    map.with_ttl(ttl).replace("replaced", &1).await?;
    map.with_ttl(ttl).put_if_absent("absent", &1).await?;
    map.put_for("put", &1, ttl).await?;
    // Three writes, and three entries that expire.
    for _ in 0..6 {
        changes.next().await?;
    }
    assert_eq!(map.entries().await?, [("kept".to_owned(), 2)]);
    let pairs = cluster.running(0).atomix().multimap::<u8, u8>("/pairs").await?;
    let mut changes = pairs.watch().await?;
    pairs.with_ttl(ttl).put(&1, &2).await?;
    for _ in 0..2 {
        changes.next().await?;
    }
    assert!(pairs.is_empty().await?);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn one_server_is_a_cluster() {
    let cluster = Cluster::dev(1).await.expect("the cluster starts");
    map(cluster.running(0)).await.put("alone", &1).await.expect("done");
    check(cluster.running(0), &[("alone", 1)]).await;
    let status = cluster.running(0).status();
    assert_eq!((status.role.as_str(), status.votes, status.members.len()), ("leader", true, 1));
}
