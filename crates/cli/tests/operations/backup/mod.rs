//! Tests taking backups, and restoring a new cluster from a backup or a surviving data directory.

mod restoring;
mod support;
mod watching;
mod writing;

use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use atomix::{Atomix, DistributedMap};
use atomix_cli::cluster::free_addresses;
use tokio::process::Child;

use crate::support::run::{WAIT, command, run};
use crate::support::servers::cluster_with;

/// The first server of a new cluster.
fn serve(address: &str, directory: &Path) -> Child {
    let mut server = command(&["serve", "--exit-with-stdin", "--listen", address, "--bootstrap", address]);
    // This shortens the waiting period after a restore.
    server.args(["--longest-session-timeout", "5s"]);
    server.arg("--data-dir").arg(directory).stdin(Stdio::piped()).stderr(Stdio::null());
    server.spawn().expect("the binary starts")
}

async fn token(cluster: &str) -> u64 {
    let print = "echo $ATOMIX_LOCK_TOKEN";
    let ran = run(&["lock", "run", "/job", "--cluster", cluster, "--", "sh", "-c", print]).await;
    ran.check(0, &[]);
    ran.out.trim().parse().expect("a number")
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

#[tokio::test]
async fn a_backup_under_load_has_all_that_was_acknowledged_before() {
    let mut cluster = cluster_with(3, &[]).await;
    let leader = cluster.leader(WAIT).await.expect("a leader");
    let addresses = cluster.addresses();
    let client = Atomix::builder().operation_timeout(Duration::from_secs(3));
    let client = client.connect(addresses.clone()).await.expect("a session");
    let map: DistributedMap<u64, u64> = client.map("/m").await.expect("a map");
    let (progress, mut acknowledged) = tokio::sync::watch::channel(0);
    let load = tokio::spawn(async move {
        for number in 0.. {
            while map.put(&number, &number).await.is_err() {}
            progress.send_replace(number);
        }
    });
    let place = tempfile::tempdir().expect("a directory");
    let mut before = 0;
    let file = place.path().join("backup");
    // The second backup replaces the first.
    for asked in [leader, (leader + 1) % 3] {
        before = *acknowledged.wait_for(|number| *number > before + 100).await.expect("writes go on");
        run(&["backup", text(&file), "--cluster", &addresses[asked]]).await.check(0, &[]);
    }
    let mut last = token(&addresses.join(",")).await;
    load.abort();
    for server in 0..3 {
        cluster.kill(server).await.expect("killed");
    }

    // One restore is at a new address. The next is at an old one, to which the old client returns.
    let mut servers = Vec::new();
    for address in [&free_addresses(1).expect("a port")[0], &addresses[0]] {
        let directory = place.path().join(address);
        run(&["restore", text(&file), "--data-dir", text(&directory)]).await.check(0, &[]);
        servers.push(serve(address, &directory));
        let next = token(address).await;
        assert!(next > last, "an earlier cluster gave token {last}, and this one gives {next}");
        last = next;
        let client = Atomix::connect([address.as_str()]).await.expect("a session");
        let map: DistributedMap<u64, u64> = client.map("/m").await.expect("a map");
        let found = map.range(..=before).all().await.expect("entries");
        assert_eq!(found, Vec::from_iter((0..=before).zip(0..)));
    }
    let map = tokio::time::timeout(WAIT, client.map::<String, u64>("/m")).await.expect("an answer");
    assert!(map.is_err(), "a client of the old cluster is refused");
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn others_join_what_was_restored_from_a_survivor() {
    let mut cluster = cluster_with(3, &[]).await;
    let leader = cluster.leader(WAIT).await.expect("a leader");
    let all = cluster.addresses().join(",");
    run(&["map", "put", "/m", "key", "value", "--cluster", &all]).await.check(0, &[]);
    let survivor = text(&cluster.directory(leader)).to_owned();
    let place = tempfile::tempdir().expect("a directory");
    let directory = place.path().join("new");
    let restore = ["restore", &survivor, "--data-dir", text(&directory)];
    run(&restore).await.check(6, &["another process has it open"]);
    for server in 0..3 {
        cluster.kill(server).await.expect("killed");
    }
    // This corruption loses nothing.
    std::fs::write(Path::new(&survivor).join("manifest-0"), "damaged").expect("written");
    run(&restore).await.check(0, &[]);
    run(&restore).await.check(2, &["already contains a server's data"]);
    let addresses = free_addresses(2).expect("ports");
    let _first = serve(&addresses[0], &directory);
    let mut second =
        command(&["serve", "--exit-with-stdin", "--listen", &addresses[1], "--join", &addresses[0]]);
    second.arg("--data-dir").arg(place.path().join("second")).stdin(Stdio::piped()).stderr(Stdio::null());
    let _second = second.spawn().expect("the binary starts");
    run(&["member", "add", &addresses[1], "--cluster", &addresses[0]]).await.check(0, &[]);
    let read = run(&["map", "get", "/m", "key", "--cluster", &addresses[1]]).await;
    assert_eq!(read.out.trim(), "value", "{read:?}");
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn an_incomplete_or_foreign_backup_is_refused_by_name() {
    let place = tempfile::tempdir().expect("a directory");
    let file = place.path().join("backup");
    let address = free_addresses(1).expect("a port").remove(0);
    let _server = serve(&address, &place.path().join("data"));
    run(&["map", "put", "/m", "key", "value", "--cluster", &address]).await.check(0, &[]);
    run(&["backup", text(&file), "--cluster", &address]).await.check(0, &[]);
    assert_eq!(file.metadata().expect("a file").mode() & 0o077, 0, "only the owner reads a backup");
    let (link, socket) = (place.path().join("link"), place.path().join("socket"));
    symlink(&file, &link).expect("a link");
    run(&["backup", text(&link), "--cluster", &address]).await.check(0, &[]);
    assert!(link.is_symlink());
    let _socket = std::os::unix::net::UnixListener::bind(&socket).expect("a socket");
    run(&["backup", text(&socket), "--cluster", &address]).await.check(2, &["not a regular file"]);
    let whole = std::fs::read(&file).expect("a file");
    let mut flipped = whole.clone();
    *flipped.last_mut().expect("bytes") ^= 1;
    let mut described = whole.clone();
    described[24] ^= 1;
    let cases = [
        (flipped, "the backup is corrupt"),
        (described, "backup's header is corrupt"),
        (whole[..whole.len() - 1].to_vec(), "the backup is corrupt"),
        (whole[..18].to_vec(), "truncated"),
        (b"value,key\n".to_vec(), "neither a backup nor a data directory"),
        (Vec::new(), "neither a backup nor a data directory"),
    ];
    let (bad, new) = (place.path().join("bad"), place.path().join("new"));
    for (bytes, words) in cases {
        std::fs::write(&bad, bytes).expect("written");
        run(&["restore", text(&bad), "--data-dir", text(&new)]).await.check(6, &[words]);
        assert!(!new.exists(), "{words}");
    }
    let nowhere = place.path().join("nowhere");
    run(&["restore", text(&nowhere), "--data-dir", text(&new)]).await.check(6, &["nowhere"]);
    run(&["backup", text(&nowhere.join("file")), "--cluster", &address]).await.check(2, &["cannot write"]);
}
