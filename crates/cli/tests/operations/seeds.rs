//! Tests the operator commands against an application whose embedded servers form a cluster from seeds.

use std::time::Duration;

use atomix::resource::prelude::*;
use atomix::{Replica, Status};
use atomix_cli::cluster::{free_addresses, until};
use tempfile::TempDir;

use crate::support::run::{WAIT, run};

/// A kind that the stock binary lacks.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
#[expect(unreachable_pub, reason = "its handle is public")]
pub struct Tally(u64);

#[resource(kind = "shop/tally", handle = DistributedTally)]
impl Tally {
    #[command(1)]
    fn add(&mut self) {
        self.0 += 1;
    }
}

/// Starts an instance in each of these zones.
async fn start(zones: &[&str]) -> (TempDir, Vec<Replica>, String) {
    let (folder, seeds) =
        (tempfile::tempdir().expect("a folder"), free_addresses(zones.len()).expect("ports"));
    let mut replicas = Vec::new();
    for (address, zone) in seeds.iter().zip(zones) {
        let builder = Replica::builder(address).data_dir(folder.path().join(address)).zone(*zone);
        let builder = builder.replace_after(Duration::from_hours(1)).registry(|kinds| kinds.with::<Tally>());
        replicas.push(builder.start(&seeds).await.expect("it starts"));
    }
    for replica in &replicas {
        replica.ready().await.expect("it runs");
    }
    (folder, replicas, seeds.join(","))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_list_and_the_doctor_show_zones_and_the_next_change() {
    let (_folder, mut replicas, cluster) = start(&["east", "east", "east", "east"]).await;
    let is_following_voter = |status: Status| status.votes && status.role == "follower";
    drop(
        replicas.remove(replicas.iter().position(|it| is_following_voter(it.status())).expect("a follower")),
    );
    let list = async || {
        let out = run(&["member", "list", "--cluster", &cluster]).await.out;
        out.contains("east  becomes a voter in").then_some(out)
    };
    let out = until("the next change", WAIT, list).await.expect("in time");
    assert!(out.contains("east  becomes a standby in") && !out.contains("member remove"), "{out}");
    let json = run(&["member", "list", "--json", "--cluster", &cluster]).await.out;
    assert!(json.contains(r#""zone": "east""#) && json.contains(r#""next": "becomes a voter in"#), "{json}");
    let status = run(&["status", "--cluster", &cluster]).await.out;
    assert!(status.contains("which becomes a standby in") && !status.contains("member remove"), "{status}");
    let doctor = run(&["doctor", "--cluster", &cluster]).await.out;
    assert!(doctor.contains("becomes a voter in"), "{doctor}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_stock_binary_names_the_kinds_of_a_backup_that_it_lacks() {
    let (folder, replicas, cluster) = start(&["a", "b", "c"]).await;
    let tally: DistributedTally = replicas[0].atomix().get("/tally").await.expect("it opens");
    tally.add().await.expect("done");
    let file = folder.path().join("backup");
    let name = file.to_str().expect("UTF-8");
    run(&["backup", name, "--cluster", &cluster]).await.check(0, &[]);
    run(&["backup", "verify", name]).await.check(6, &["the checksums are correct", "shop/tally"]);
    let allowed = run(&["backup", "verify", "--allow-unknown-kinds", name]).await;
    allowed.check(0, &[]);
    assert!(allowed.out.contains("shop/tally"), "{allowed:?}");

    let mut bytes = std::fs::read(&file).expect("a backup");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&file, bytes).expect("written");
    run(&["backup", "verify", "--allow-unknown-kinds", name]).await.check(6, &["use another backup"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_shows_the_name_of_the_cluster() {
    let (folder, seeds) = (tempfile::tempdir().expect("a folder"), free_addresses(1).expect("a port"));
    let builder = Replica::builder(&seeds[0]).data_dir(folder.path()).voters(1).cluster_name("shop");
    let replica = builder.start(&seeds).await.expect("it starts");
    replica.ready().await.expect("it runs");
    for expected in [&[][..], &["--cluster-name", "Shop"]] {
        let status = [&["status", "--cluster", seeds[0].as_str()], expected].concat();
        assert_eq!(run(&status).await.out.lines().nth(1), Some("name shop"));
        let json = run(&[&status[..], &["--json"]].concat()).await.out;
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).expect("JSON")["cluster_name"], "shop");
    }
}
