//! Tests backup and restore with a custom resource type and a custom storage backend.

#![allow(clippy::unwrap_used, reason = "a test that can't go on fails")]

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use atomix::Replica;
use atomix::backup::{Checked, check};
use atomix_cli::cluster::{free_addresses, until};
use atomix_storage_redb::{RedbOptions, RedbStorage};
use theatre::{DistributedHall, Hall};
use tokio::process::Command;

async fn start(directory: &Path, address: &str, seeds: &[String]) -> Replica {
    let storage = RedbStorage::open(directory, RedbOptions::default()).unwrap();
    let builder = Replica::builder(address).storage(Box::new(storage)).voters(seeds.len());
    let builder = builder.replace_after(Duration::from_secs(1)).registry(|kinds| kinds.with::<Hall>());
    builder.start(seeds).await.unwrap()
}

/// Runs `atomix restore`. Returns its exit code and its standard error.
async fn restore(source: &Path, target: &Path) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_atomix-redb"));
    let output = command.arg("restore").arg(source).arg("--data-dir").arg(target).output().await.unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_instance_and_two_empty_ones_become_three_voters() {
    let folder = tempfile::tempdir().unwrap();
    let [old, backup] = ["old", "backup"].map(|name| folder.path().join(name));
    let address = free_addresses(1).unwrap();
    let replica = start(&old, &address[0], &address).await;
    let hall: DistributedHall = replica.atomix().get("/hall").await.unwrap();
    assert!(hall.hold(7).await.unwrap() && hall.buy(7, "Ada".into()).await.unwrap());
    replica.atomix().save_backup(&backup).await.unwrap();
    replica.shutdown().await.unwrap();
    let found = check(File::open(&backup).unwrap(), |kinds| kinds);
    assert_eq!(found, Ok(Checked::UnknownKinds(vec!["theatre/hall".into()])));
    let (code, said) = restore(&backup, &old).await;
    assert!(code == Some(6) && said.contains("a restore never overwrites"), "{said}");

    for source in [backup, old] {
        let seeds = free_addresses(3).unwrap();
        assert_eq!(restore(&source, &folder.path().join(&seeds[2])).await, (Some(0), String::new()));
        let mut replicas = Vec::new();
        for address in &seeds {
            replicas.push(start(&folder.path().join(address), address, &seeds).await);
        }
        let all_vote = async || replicas.iter().all(|replica| replica.status().votes).then_some(());
        until("three votes", Duration::from_secs(60), all_vote).await.unwrap();
        let hall: DistributedHall = replicas[0].atomix().get("/hall").await.unwrap();
        assert_eq!(hall.buyer(7).await.unwrap().as_deref(), Some("Ada"));
    }
}
