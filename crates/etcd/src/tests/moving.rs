//! Tests importing keys from another cluster and restoring them from a backup.

use std::path::Path;

use atomix::{Atomix, ReplicaBuilder};

use super::*;
use crate::{COMMAND_BYTES, Import, ImportError};

async fn server(directory: &Path) -> (Replica, Listening) {
    server_with(directory, patient).await
}

async fn server_with(
    directory: &Path,
    settings: fn(ReplicaBuilder) -> ReplicaBuilder,
) -> (Replica, Listening) {
    let builder = settings(Replica::builder("127.0.0.1:0")).data_dir(directory).registry(register);
    let replica = builder.command_bytes(COMMAND_BYTES).bootstrap(["127.0.0.1:0"]).await.unwrap();
    replica.ready().await.unwrap();
    let door = Listening::of(Gateway::builder(&replica));
    (replica, door)
}

/// Checks that a watcher which has seen a revision of the old cluster must read all keys again.
async fn assert_watch_ends(etcd: &Etcd, seen: i64) {
    let mut watching = etcd.watch(seen + 1).await.unwrap();
    assert!(watching.next().await.created);
    assert!(watching.next().await.compact_revision > seen + 1);
}

#[tokio::test]
async fn an_import_keeps_revisions_leases_and_large_values() {
    let folder = tempfile::tempdir().unwrap();
    let ((_from, source), (to, target)) =
        (server(&folder.path().join("a")).await, server(&folder.path().join("b")).await);
    source.etcd.grant(7).await;
    source.etcd.put_with("leased", vec![1; 1_400_000], 7).await.unwrap();
    for number in 0..40 {
        source.etcd.put(&format!("{}", number % 30), "").await;
    }
    let import = Import::from_etcd(source.gateway.url());
    let limited = Atomix::connect(to.address().clone()).await.unwrap();
    assert!(
        matches!(import.clone().run(&limited, drop).await, Err(ImportError::Refused(text)) if text.contains("1664KiB"))
    );
    assert!(target.etcd.all(false).await.unwrap_err().message().contains("import"));

    let mut reports = Vec::new();
    let imported = import.clone().run(&to.atomix(), |progress| reports.push(progress.keys)).await.unwrap();
    assert_eq!(
        (imported.keys, imported.leases, imported.source_revision, reports),
        (31, 1, 42, vec![0, 16, 31])
    );
    assert_eq!(target.etcd.all(false).await.unwrap().kvs, source.etcd.all(false).await.unwrap().kvs);
    assert_watch_ends(&target.etcd, 42).await;
    target.etcd.0.call::<HeaderOnly>("/etcdserverpb.Lease/LeaseRevoke", LeaseId { id: 7 }).await.unwrap();
    assert_eq!(target.etcd.all(false).await.unwrap().count, 30);
    assert!(
        matches!(import.run(&to.atomix(), drop).await, Err(ImportError::Refused(text)) if text.contains("--force"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_tolerates_the_end_of_a_lease_but_no_write() {
    for writes in [true, false] {
        let ((_from, source), (to, target)) = (Listening::start().await, Listening::start().await);
        source.etcd.grant(7).await;
        source.etcd.put_with("a", "old", 7).await.unwrap();
        let meanwhile = async || {
            if writes {
                source.etcd.put("a", "new").await;
            }
            source
                .etcd
                .0
                .call::<HeaderOnly>("/etcdserverpb.Lease/LeaseRevoke", LeaseId { id: 7 })
                .await
                .unwrap();
        };
        let report = |progress: crate::Progress| {
            if progress.keys == 0 {
                tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(meanwhile()));
            }
        };
        let imported = Import::from_etcd(source.gateway.url()).run(&to.client().await.unwrap(), report).await;
        assert_eq!(matches!(imported, Err(ImportError::Changed { .. })), writes, "{imported:?}");
        assert_eq!(target.etcd.all(false).await.is_ok(), !writes);
    }
}

#[tokio::test]
async fn after_a_restore_the_revision_is_above_all_that_were_lost() {
    let folder = tempfile::tempdir().unwrap();
    let (backup, restored) = (folder.path().join("backup"), folder.path().join("new"));
    let (old, door) = server(&folder.path().join("old")).await;
    door.etcd.put("a", "saved").await;
    old.atomix().save_backup(&backup).await.unwrap();
    let lost = door.etcd.put("a", "lost").await;

    atomix::restore(&backup, &restored, register).unwrap();
    // This server waits for an election timeout before it leads, so a long one would slow the test down.
    let (_new, door) = server_with(&restored, |server| server).await;
    let found = door.etcd.all(false).await.unwrap();
    assert!(found.kvs[0].value == "saved" && revision(found.header) > lost);
    assert_watch_ends(&door.etcd, lost).await;
    assert!(door.etcd.put("a", "later").await < 10_i64.pow(14), "Lua would round it");
}

#[tokio::test]
async fn an_import_does_not_open_protected_keys_unless_it_is_told_to() {
    let folder = tempfile::tempdir().unwrap();
    let ((from, source), (to, _target)) =
        (server(&folder.path().join("a")).await, server(&folder.path().join("b")).await);
    source.etcd.put("secret", "").await;
    let (permissions, password) =
        (from.atomix().permissions().await.unwrap(), "a password of some length, for root");
    permissions.add_token("root", &atomix::AccessToken::new(password)).await.unwrap();
    permissions.add("root", &[atomix::Right::Manage], "/").await.unwrap();

    let import = Import::from_etcd(source.gateway.url()).user("root", password);
    assert!(matches!(import.clone().run(&to.atomix(), drop).await, Err(ImportError::OpenCluster)));
    let imported = import.despite_open_cluster().run(&to.atomix(), drop).await.unwrap();
    assert_eq!((imported.keys, imported.has_users), (1, true));
}

/// The setting that etcd's requests need also applies to other resources.
#[tokio::test(start_paused = true)]
async fn a_watch_of_a_map_gets_the_old_and_the_new_value_of_the_longest_commands() {
    let cluster = Cluster::dev(1).configure(|_, server| server.command_bytes(COMMAND_BYTES)).await.unwrap();
    let map = cluster.replica(0).unwrap().atomix().map::<u8, String>("/large").await.unwrap();
    let mut changes = map.watch().await.unwrap();
    for letter in ["a", "b"] {
        map.put(&1, &letter.repeat(COMMAND_BYTES - 256)).await.unwrap();
        timeout(PATIENCE, changes.next()).await.unwrap().unwrap();
    }
    assert!(map.put(&1, &"c".repeat(COMMAND_BYTES)).await.is_err());
    assert!(map.get(&1).await.unwrap().unwrap().starts_with('b'));
}

#[tokio::test]
async fn an_import_reads_a_page_in_parts_if_it_is_too_long() {
    let ((_from, source), (to, target)) = (Listening::start().await, Listening::start().await);
    // After 16 small values, the import asks for 64 keys.
    for number in 0..52 {
        source.etcd.put(&format!("{number:02}"), vec![1; if number < 16 { 1 } else { 1_000_000 }]).await;
    }
    let mut reports = Vec::new();
    let client = to.client().await.unwrap();
    Import::from_etcd(source.gateway.url())
        .run(&client, |progress| reports.push(progress.keys))
        .await
        .unwrap();
    assert_eq!(reports, [0, 16, 32, 48, 52]);
    assert!(target.etcd.all(false).await.unwrap().kvs == source.etcd.all(false).await.unwrap().kvs);
}
