//! Checks that acknowledged writes survive a restart of all servers.

use atomix::{Cluster, DistributedMap};
use atomix_tests::{ClusterExt as _, on_disk};

async fn check(mut cluster: Cluster) {
    let id = cluster.running(0).status().cluster;
    assert!(id.is_some());
    let client = cluster.client().await.expect("connected");
    let map: DistributedMap<u64, String> = client.map("/words").await.expect("the map opens");
    let words = test_sizes::pick(20, 100);
    for number in 0..words {
        map.put(&number, &format!("word {number}")).await.expect("done");
    }
    // A second time around, so that what the first recovery wrote is recovered too.
    for round in 0..2 {
        for server in 0..3 {
            cluster.stop(server).await.expect("the server had not failed");
        }
        cluster.start_stopped().await;
        assert_eq!(cluster.running(0).status().cluster, id);
        for server in 0..3 {
            let map: DistributedMap<u64, String> =
                cluster.running(server).atomix().map("/words").await.expect("the map opens");
            for number in 0..words {
                let word = map.get(&number).await.expect("answered");
                assert_eq!(word, Some(format!("word {number}")), "round {round}, through server {server}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_data_directories() {
    let folder = tempfile::tempdir().expect("a directory");
    check(on_disk(3, folder.path()).await).await;
}

#[tokio::test(start_paused = true)]
async fn with_storage_in_memory() {
    check(Cluster::dev(3).await.expect("the cluster starts")).await;
}
