//! Tests what running clients see when all servers are stopped and their data is replaced with an older copy.

use std::fs;
use std::path::Path;
use std::time::Duration;

use atomix::{Cluster, DistributedLock, DistributedMap, SessionEnd};
use atomix_tests::{ClusterExt as _, on_disk};

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir(to).expect("a new directory");
    for file in fs::read_dir(from).expect("the directory is there") {
        let name = file.expect("a file").file_name();
        fs::copy(from.join(&name), to.join(&name)).expect("the file is copied");
    }
}

async fn restarted(cluster: &mut Cluster) {
    cluster.stop(0).await.expect("the server had not failed");
    cluster.start_stopped().await;
}

// Rule: S12 S13
#[tokio::test(start_paused = true)]
async fn clients_that_have_seen_more_learn_it_and_no_lock_has_two_holders() {
    let folder = tempfile::tempdir().expect("a directory");
    let (data, copy) = (folder.path().join("server-0"), folder.path().join("copy"));
    // The waiting period after the copy lasts as long as the longest session.
    let builder = Cluster::dev(1)
        .data_dir(folder.path())
        .configure(|_, server| server.segment_bytes(1 << 20).longest_session_timeout(Duration::from_secs(5)));
    let mut cluster = builder.await.expect("the cluster starts");
    let old =
        cluster.client_builder().end_with_session().connect(cluster.addresses()).await.expect("connected");
    let map: DistributedMap<String, u32> = old.map("/map").await.expect("opens");
    let mut changes = map.watch().await.expect("watches");
    map.put("first", &1).await.expect("done");
    assert!(changes.next().await.is_ok());

    // A plain restart ends nothing.
    cluster.stop(0).await.expect("the server had not failed");
    copy_directory(&data, &copy);
    cluster.start_stopped().await;
    map.put("lost", &1).await.expect("done");
    assert!(changes.next().await.is_ok());
    let guard = old.lock("/lock").await.expect("opens").lock().await.expect("granted");
    restarted(&mut cluster).await;
    map.put("lost too", &1).await.expect("done");
    assert!(changes.next().await.is_ok());
    assert!(guard.valid_for() > Duration::ZERO && old.session_end().is_none());

    cluster.stop(0).await.expect("the server had not failed");
    fs::remove_dir_all(&data).expect("the newer directory goes");
    copy_directory(&copy, &data);
    cluster.start_stopped().await;
    let new = cluster.client().await.expect("connected");
    let lock: DistributedLock = new.lock("/lock").await.expect("opens");
    assert!(lock.try_lock().await.is_err_and(|error| error.is_not_done()), "the waiting period has begun");
    let again = lock.lock().await.expect("nobody has it in the older state");
    assert_eq!(guard.valid_for(), Duration::ZERO, "two clients hold one lock");
    assert!(again.valid_for() > Duration::ZERO);
    assert!(changes.next().await.is_err());
    assert_eq!(old.session_end(), Some(SessionEnd::Restored));
    let map: DistributedMap<String, u32> = new.map("/map").await.expect("opens");
    assert_eq!((map.get("first").await, map.get("lost").await), (Ok(Some(1)), Ok(None)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_backup_of_one_client_has_all_earlier_writes() {
    let folder = tempfile::tempdir().expect("a directory");
    let cluster = on_disk(1, folder.path()).await;
    let atomix = cluster.client().await.expect("connected");
    let map: DistributedMap<String, u32> = atomix.map("/map").await.expect("opens");
    let first = atomix.save_backup(folder.path().join("backup")).await.expect("a backup").index();
    map.put("later", &1).await.expect("done");
    let second = atomix.save_backup(folder.path().join("backup")).await.expect("a backup").index();
    assert!(second > first, "the second backup ends at {second} too");
}
