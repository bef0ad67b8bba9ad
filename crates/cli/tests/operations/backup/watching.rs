//! Tests backup inspection, backup retention, and how an operator can tell that backups have stopped.

use std::fs;

use atomix_cli::cluster::{free_addresses, until};
use serde_json::Value;

use super::support::Workspace;
use crate::support::run::WAIT;
use crate::support::servers::{cluster, served};
use crate::support::shell::Shell;

#[tokio::test]
async fn an_inspection_shows_time_version_and_resources() {
    let (_cluster, shell) = served().await;
    shell.out("map put /users ada 1").await;
    shell.out("tasks submit /work ada").await;
    let before = jiff::Timestamp::now().as_second();
    shell.out("backup nightly").await;
    let found = shell.json("backup inspect nightly --json").await;
    let time: jiff::Timestamp = found["time"].as_str().expect("a time").parse().expect("RFC 3339");
    assert!((before..=jiff::Timestamp::now().as_second()).contains(&time.as_second()));
    // A backup needs the last version that has added a feature, which may be earlier than this one.
    assert_eq!(found["version"], "0.3.0");
    assert!(found["resources"][0]["path"] == "/users" && found["resources"][0]["entries"] == 1, "{found}");
    assert_eq!(found["resources"], shell.json("list --long --json").await);

    let released = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released/3bd96e7/atomix.backup");
    fs::copy(released, shell.path("old")).expect("a copy");
    // That backup has etcd's key space.
    if !cfg!(feature = "etcd") {
        return shell.run("backup inspect old").await.check(6, &["etcd", "--allow-unknown-kinds"]);
    }
    let text = shell.out("backup inspect old").await;
    assert!(text.contains("not recorded; the file was last modified at") && text.contains("0.1.2"), "{text}");
}

#[tokio::test]
async fn a_directory_keeps_the_latest_backups_and_those_of_other_clusters() {
    let (_cluster, shell) = served().await;
    let (_other, other) = cluster(1).await;
    shell.run("backup nights --keep 2").await.check(2, &["is not a directory"]);
    shell.write("nights/atomix-2020-01-01T00-00-00Z.backup", "damaged");
    shell.out(&format!("backup nights/atomix-2020-01-02T00-00-00Z.backup --cluster {other}")).await;
    // The oldest state has the name of a clock that was ahead.
    for name in
        ["mine", "atomix-2999-01-01T00-00-00Z", "atomix-2020-01-03T00-00-00Z", "atomix-2020-01-04T00-00-00Z"]
    {
        shell.out(&format!("backup nights/{name}.backup")).await;
    }
    shell.run("backup nights --keep 2").await.check(0, &["of another cluster", "can't be read"]);
    let files = fs::read_dir(shell.path("nights"))
        .expect("a directory")
        .map(|file| file.expect("a file").file_name());
    let mut files = Vec::from_iter(files.map(|name| name.into_string().expect("UTF-8")));
    files.sort();
    shell.out(&format!("backup verify nights/{}", files.remove(3))).await;
    let old = [1, 2, 4].map(|day| format!("atomix-2020-01-0{day}T00-00-00Z.backup"));
    assert_eq!(files, [&old[..], &["mine.backup".into()]].concat());
}

#[tokio::test]
async fn a_damaged_backup_pushes_no_whole_one_out_and_runs_may_overlap() {
    let (_cluster, shell) = served().await;
    fs::create_dir(shell.path("nights")).expect("a directory");
    let [whole, damaged] = [1, 2].map(|day| format!("nights/atomix-2020-01-0{day}T00-00-00Z.backup"));
    shell.out(&format!("backup {whole}")).await;
    shell.out(&format!("backup {damaged}")).await;
    let mut bytes = fs::read(shell.path(&damaged)).expect("a backup");
    *bytes.last_mut().expect("a byte") ^= 1;
    shell.write(&damaged, bytes);
    shell
        .run("backup nights --keep 2")
        .await
        .check(0, &["02T00-00-00Z.backup was kept, but it failed verification and doesn't count"]);
    assert!(shell.path(&whole).exists());

    for run in Vec::from_iter((0..6).map(|_| shell.start("backup nights --keep 2"))) {
        run.ended().await.check(0, &[]);
    }
    assert!(!shell.path("nights/atomix-unverified.backup").exists());
}

#[tokio::test]
async fn a_copy_of_the_cluster_neither_overwrites_nor_pushes_out_the_last_backup() {
    let mut place = Workspace::new().await;
    let address = free_addresses(1).expect("a port").remove(0);
    place.server.kill().await.expect("killed");
    place.out("cp -a data copy && mkdir nights").await;
    place.server = super::serve(&address, &place.path("copy"));
    place.address = address;
    place.out("until atomix member list | grep voter | grep -F $ATOMIX_CLUSTER; do sleep 0.1; done").await;
    // The run finds its name taken.
    let now = jiff::Timestamp::now();
    let names = Vec::from_iter((0..30).map(|seconds| {
        let time = now + std::time::Duration::from_secs(seconds);
        time.strftime("nights/atomix-%Y-%m-%dT%H-%M-%SZ.backup").to_string()
    }));
    for name in &names {
        fs::copy(place.path("good"), place.path(name)).expect("a copy");
    }
    let ended = place.run("atomix backup nights --keep 1").await;
    ended.check(0, &["the newest backup from a different set of servers"]);
    assert_eq!(ended.out.matches(": removed").count(), names.len() - 1, "{ended:?}");
    place.out(&format!("cmp good {}", names[0])).await;
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn a_full_volume_loses_only_the_backups_beyond_keep() {
    let place = Workspace::new().await;
    // The volume holds three backups. The third is corrupt, so it does not count.
    let script = r"
        head -c 100000 /dev/zero | tr '\0' x | atomix map put /m large --file -
        mkdir nights; mount -t tmpfs -o size=360k none nights; cd nights
        for day in 1 2 3; do atomix backup atomix-2020-01-0${day}T00-00-00Z.backup; done
        truncate -s -1 atomix-2020-01-03*
        atomix backup . --keep 2 || test $? = 2
        test $(ls atomix-2020-* | wc -l) = 3
        atomix backup . --keep 1";
    fs::write(place.path("script"), script).expect("a script");
    place.run("unshare -rm sh -e script").await.check(0, &["keep fewer backups", "doesn't count"]);
}

async fn report(shell: &Shell) -> Value {
    serde_json::from_str(&shell.run("doctor --json --old-backup 0s").await.out).unwrap_or_default()
}

fn has_finding(report: &Value) -> bool {
    report["findings"].as_array().into_iter().flatten().any(|finding| finding["subject"] == "old-backup")
}

#[tokio::test]
async fn all_servers_know_the_age_of_a_complete_backup_also_after_a_restart() {
    let (mut cluster, all) = cluster(3).await;
    let mut shell = Shell::new();
    shell.export("ATOMIX_CLUSTER", &all);
    // The server sends its whole state, and the client's disk refuses it.
    let mut full = crate::support::run::command(&["backup", "-", "--cluster", &all]);
    full.stdout(fs::File::create("/dev/full").expect("a device"));
    crate::support::run::ended(full.spawn().expect("it starts")).await.check(1, &["not a usable backup"]);
    assert!(!has_finding(&report(&shell).await));
    shell.out("backup nightly").await;
    for is_restarted in [false, true] {
        for server in (0..3).filter(|_| is_restarted) {
            cluster.kill(server).await.expect("killed");
        }
        for server in (0..3).filter(|_| is_restarted) {
            cluster.start_server(server).expect("started");
        }
        let known = async || {
            let report = report(&shell).await;
            let has_age =
                |server: usize| report["servers"][server]["named_counters"]["backup_age_seconds"].is_u64();
            ((0..3).all(has_age) && has_finding(&report)).then_some(())
        };
        until("the age", WAIT, known).await.expect("all servers know it");
    }
    assert!(!has_finding(&serde_json::from_str(&shell.run("doctor --json").await.out).expect("JSON")));
}
