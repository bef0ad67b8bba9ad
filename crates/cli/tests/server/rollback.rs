//! Tests that the third server keeps its committed entries when the other two are rolled back to older disk
//! snapshots and elect a leader.

use std::fs;

use atomix_cli::cluster::{Cluster, until};
use rustix::process::Signal;

use crate::support::data_directory::{DataDirectory, names};
use crate::support::run::{WAIT, executable, run};
use crate::support::servers::status_of;

/// Size of the log at which a server takes a snapshot.
const SNAPSHOT_BYTES: usize = 20_000;

async fn put(cluster: &Cluster, server: usize, value: &str) {
    let address = &cluster.addresses()[server];
    run(&["map", "put", "/m", "key", value, "--timeout", "30s", "--cluster", address]).await.check(0, &[]);
}

async fn restart(cluster: &mut Cluster, servers: [usize; 2]) {
    for server in servers {
        cluster.kill(server).await.expect("killed");
    }
    for server in servers {
        cluster.start_server(server).expect("started");
    }
}

/// Returns a cluster, and its only server that has the value `precious`. That server is frozen. If `is_compacted`,
/// the others can send it only a snapshot that ends after its log.
async fn rolled_back(is_compacted: bool) -> (Cluster, usize) {
    let options = ["--snapshot-log-bytes", &SNAPSHOT_BYTES.to_string(), "--segment-bytes", "65536"];
    // These tests wait for many elections, so they keep the default election timeout.
    let mut cluster = Cluster::start(&executable(), 3, &options).expect("servers");
    let keeper = cluster.leader(WAIT).await.expect("a leader");
    let others = [(keeper + 1) % 3, (keeper + 2) % 3];
    let mut copies = Vec::new();
    for server in others {
        cluster.caught_up(server, WAIT).await.expect("caught up");
    }
    put(&cluster, keeper, "early").await;
    for server in others {
        cluster.kill(server).await.expect("killed");
        copies.push(DataDirectory::copy(&cluster.directory(server)));
        cluster.start_server(server).expect("started");
        cluster.caught_up(server, WAIT).await.expect("caught up");
    }
    put(&cluster, keeper, "precious").await;
    cluster.caught_up(keeper, WAIT).await.expect("caught up");
    for (server, copy) in others.into_iter().zip(copies) {
        cluster.kill(server).await.expect("killed");
        fs::remove_dir_all(cluster.directory(server)).expect("removed");
        fs::rename(copy.path(), cluster.directory(server)).expect("put back");
    }
    let kept = status_of(&cluster, keeper).await;
    cluster.signal(keeper, Signal::STOP).expect("frozen");
    // With the later term, the keeper would win the next election.
    loop {
        restart(&mut cluster, others).await;
        let led = async || cluster.status(others[0]).await.filter(|status| status.is_serving());
        if until("a leader", WAIT, led).await.expect("a leader").term > kept.term {
            break;
        }
    }
    if is_compacted {
        let has_passed = |name: &String| {
            name.split('-').nth(1).and_then(|index| u64::from_str_radix(index, 16).ok())
                > Some(kept.commit_index.0 + 1)
        };
        while !others
            .iter()
            .all(|server| names(&cluster.directory(*server), "snapshot-").iter().any(has_passed))
        {
            put(&cluster, others[0], &"v".repeat(2 * SNAPSHOT_BYTES)).await;
        }
        restart(&mut cluster, others).await;
    }
    put(&cluster, others[0], "later").await;
    (cluster, keeper)
}

async fn keeps_its_entries(is_compacted: bool) {
    let (mut cluster, keeper) = rolled_back(is_compacted).await;
    cluster.signal(keeper, Signal::CONT).expect("thawed");
    for start in 0..3 {
        if start > 0 {
            fs::remove_file(cluster.log(keeper)).expect("removed");
            cluster.start_server(keeper).expect("started");
        }
        let code = cluster.ended(keeper, WAIT).await.expect("the server with the last copy goes on");
        let log = fs::read_to_string(cluster.log(keeper)).expect("a log");
        assert_eq!(code, Some(6), "{log}");
        assert!(
            log.contains("`atomix restore`") && log.contains("empty directory") && !log.contains("panicked"),
            "{log}"
        );
    }
    put(&cluster, (keeper + 1) % 3, "the others go on").await;
    let sealed = cluster.directory(keeper).display().to_string();
    let verified = run(&["log", "verify", &sealed]).await;
    assert!(verified.code == Some(6) && verified.out.contains("sealed"), "{verified:?}");

    let mut restored = Cluster::prepare(&executable(), 1, &[]).expect("a cluster");
    run(&["restore", &sealed, "--data-dir", &restored.directory(0).display().to_string()])
        .await
        .check(0, &[]);
    cluster.stop().await.expect("stopped");
    restored.start_server(0).expect("started");
    restored.leader(WAIT).await.expect("a leader");
    let got = run(&["map", "get", "/m", "key", "--cluster", &restored.addresses()[0]]).await;
    assert_eq!(got.out, "precious\n", "{got:?}");
    restored.stop().await.expect("stopped");
}

#[tokio::test]
async fn r9_committed_entries_outlast_a_leaders_log_and_restarts() {
    keeps_its_entries(false).await;
}

#[tokio::test]
async fn r9_committed_entries_outlast_a_leaders_snapshot_and_restarts() {
    keeps_its_entries(true).await;
}
