//! Tests how a server copes with common problems in its environment, such as unwritable log output, a deleted
//! data directory or a shortage of file descriptors.

use std::process::Stdio;

use atomix_cli::cluster::free_addresses;
use tokio::process::{Child, Command};

use crate::support::cases::overlap;
use crate::support::run::{WAIT, executable, run};
use crate::support::servers::cluster_with;

/// A server of its own at this address, started by a shell with these words in front.
fn serve(shell: &str, address: &str, more: &[&str], directory: &std::path::Path) -> Child {
    let mut server = Command::new("sh");
    server.args(["-c", shell]).arg(executable()).args(["serve", "--exit-with-stdin"]).args(more);
    server.args(["--bootstrap", address, "--data-dir"]).arg(directory);
    server.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    server.kill_on_drop(true).spawn().expect("the shell starts")
}

async fn put(address: &str) {
    run(&["map", "put", "/m", "key", "value", "--cluster", address]).await.check(0, &[]);
}

#[tokio::test]
async fn a_log_that_can_not_be_written_holds_up_no_server() {
    let closed = "exec \"$0\" \"$@\" 2>&-";
    let full = "exec \"$0\" \"$@\" 2>/dev/full";
    // This test never reads the server's standard error, and a pipe holds 64 KiB.
    let stuck = "export ATOMIX_LOG=trace; exec \"$0\" \"$@\"";
    let few = test_sizes::pick(3, 20);
    for (shell, puts) in [(closed, few), (full, few), (stuck, 20)] {
        let place = tempfile::tempdir().expect("a directory");
        let address = free_addresses(1).expect("a port").remove(0);
        let mut server = serve(shell, &address, &["--listen", &address], &place.path().join("data"));
        for _ in 0..puts {
            put(&address).await;
        }
        drop(server.stdin.take());
        let ended = tokio::time::timeout(WAIT, server.wait()).await;
        ended.expect("it ends when it is told to").expect("a status");
    }
}

#[tokio::test]
async fn a_server_whose_directory_is_gone_acknowledges_nothing() {
    let mut cluster = cluster_with(1, &[]).await;
    let address = cluster.addresses().remove(0);
    put(&address).await;
    std::fs::remove_dir_all(cluster.directory(0)).expect("removed");
    let refused = run(&["map", "put", "/m", "key", "lost", "--timeout", "2s", "--cluster", &address]).await;
    assert_ne!(refused.code, Some(0), "{refused:?}");
    let log = std::fs::read_to_string(cluster.log(0)).expect("a log");
    assert!(log.contains("no longer in the data directory"), "{log}");
    cluster.kill(0).await.expect("killed");
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_server_listens_at_one_address_and_tells_another() {
    let place = tempfile::tempdir().expect("a directory");
    let address = free_addresses(1).expect("a port").remove(0);
    let port = address.rsplit_once(':').expect("a port").1;
    let listen = address.clone();
    let told = format!("localhost:{port}");
    let more = ["--listen", &listen, "--advertise", &told];
    let _server = serve("exec \"$0\" \"$@\" 2>/dev/null", &told, &more, place.path());
    put(&address).await;
    run(&["member", "list", "--cluster", &address]).await.check(0, &[]);
    let members = run(&["member", "list", "--json", "--cluster", &address]).await.out;
    assert!(members.contains(&told) && !members.contains(&address), "{members}");
}

#[tokio::test]
async fn clients_take_no_descriptor_that_the_log_needs() {
    overlap(2, [(64, 80), (128, 160)], async |(limit, connections)| {
        let place = tempfile::tempdir().expect("a directory");
        let address = free_addresses(1).expect("a port").remove(0);
        let more = ["--listen", &address, "--segment-bytes", "4096"];
        let shell = format!("ulimit -n {limit}; exec \"$0\" \"$@\" 2>/dev/null");
        let _server = serve(&shell, &address, &more, place.path());
        put(&address).await;
        let client = atomix::Atomix::connect([address.as_str()]).await.expect("a session");
        let map = client.map::<u8, String>("/large").await.expect("a map");
        let mut idle = Vec::new();
        for _ in 0..connections {
            idle.extend(tokio::net::TcpStream::connect(&address).await);
        }
        // Each second write needs a new segment.
        for key in 0..20 {
            map.put(&key, &"v".repeat(2_000)).await.expect("done");
        }
        drop(idle);
        put(&address).await;
    })
    .await;
}
