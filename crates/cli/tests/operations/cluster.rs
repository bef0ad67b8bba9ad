//! Tests basic map and status commands against a cluster of server processes.

use std::fs::File;

use atomix_cli::cluster::Cluster;
use rustix::process::Signal;

use crate::support::run::{WAIT, command, ended, run};
use crate::support::servers::cluster_with;

#[tokio::test]
async fn a_map_and_the_status_of_three_servers() {
    let mut cluster = cluster_with(3, &[]).await;
    let addresses = cluster.addresses();
    let all = addresses.join(",");

    let ended_put = run(&["map", "put", "/users", "ada", "Lovelace", "--cluster", &all]).await;
    ended_put.check(0, &[]);
    for address in &addresses {
        let ended = run(&["map", "get", "/users", "ada", "--cluster", address]).await;
        ended.check(0, &[]);
        assert_eq!(ended.out, "Lovelace\n");
    }
    run(&["map", "get", "/users", "grace", "--cluster", &all]).await.check(1, &["grace", "/users"]);
    run(&["map", "put", "/users", "grace", "-Hopper", "--cluster", &all]).await.check(0, &[]);
    let list = run(&["map", "list", "/users", "--cluster", &all]).await;
    assert_eq!(list.out, "ada\tLovelace\ngrace\t-Hopper\n");
    let removed = run(&["map", "remove", "/users", "ada", "--cluster", &all]).await;
    removed.check(0, &[]);
    assert_eq!(removed.out, "Lovelace\n");
    run(&["map", "remove", "/users", "ada", "--cluster", &all]).await.check(1, &["ada"]);
    run(&["map", "put", "/users/", "k", "v", "--cluster", &all]).await.check(1, &["/users/"]);

    output_that_nobody_takes(&all).await;
    check_status(&all, 3).await;
    clean_end(&mut cluster).await;
    check_status(&all, 2).await;
    cluster.stop().await.expect("stopped");
}

/// A reader that has gone is no failure; a full disk is, and is said.
async fn output_that_nobody_takes(all: &str) {
    for arguments in [
        &["map", "list", "/users", "--cluster", all][..],
        &["map", "get", "/users", "grace", "--cluster", all],
        &["exists", "/users", "--cluster", all],
        &["status", "--cluster", all],
    ] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let closed = command(arguments).stdout(writer).spawn().expect("the binary starts");
        let closed = ended(closed).await;
        closed.check(0, &[]);
        assert_eq!(closed.err, "", "{arguments:?}");
        let full = File::options().write(true).open("/dev/full").expect("a device that is always full");
        let full = command(arguments).stdout(full).spawn().expect("the binary starts");
        ended(full).await.check(1, &["can't write to standard output"]);
    }
}

/// `status` in both forms, with so many servers answering.
async fn check_status(all: &str, answering: usize) {
    let mut command = command(&["status", "--timeout", "2s"]);
    command.env("ATOMIX_CLUSTER", all);
    let text = ended(command.spawn().expect("the binary starts")).await;
    text.check(0, &[]);
    assert!(text.out.contains("leader") && text.out.contains("entries/sync"), "{}", text.out);
    assert_eq!(text.out.contains("unreachable"), answering < 3, "{}", text.out);
    let json = run(&["status", "--json", "--timeout", "2s", "--cluster", all]).await;
    json.check(0, &[]);
    let value: serde_json::Value = serde_json::from_str(&json.out).expect("JSON");
    let servers = value["servers"].as_array().expect("servers");
    assert_eq!(servers.len(), 3);
    let up: Vec<_> = servers.iter().filter(|server| server["error"].is_null()).collect();
    assert_eq!(up.len(), answering);
    for server in up {
        assert_eq!(server["members"].as_array().map(Vec::len), Some(3), "{server}");
        assert!(server["term"].as_u64() > Some(0), "{server}");
        assert!(server["counters"]["syncs"].as_u64() > Some(0), "{server}");
    }
}

/// SIGTERM ends a server with exit code 0, and the others go on.
async fn clean_end(cluster: &mut Cluster) {
    let leader = cluster.leader(WAIT).await.expect("a leader");
    cluster.signal(leader, Signal::TERM).expect("a signal");
    assert_eq!(cluster.ended(leader, WAIT).await.expect("an end"), Some(0));
    let other = cluster.leader(WAIT).await.expect("another leader");
    assert_ne!(other, leader);
}

#[tokio::test]
async fn a_file_comes_back_as_it_was() {
    let cluster = cluster_with(1, &[]).await;
    let all = cluster.addresses().join(",");
    let place = tempfile::tempdir().expect("a directory");
    let (put, got) = (place.path().join("put"), place.path().join("got"));
    let file = put.to_str().expect("text");
    for content in [&b"-----BEGIN\n"[..], b"no line end", b"", &[0, 159, 10, 255, 13, 10]] {
        std::fs::write(&put, content).expect("written");
        run(&["map", "put", "/files", "a", "--file", file, "--cluster", &all]).await;
        let out = File::create(&got).expect("a file");
        let get = command(&["map", "get", "/files", "a", "--raw", "--cluster", &all]).stdout(out).spawn();
        ended(get.expect("the binary starts")).await.check(0, &[]);
        assert_eq!(std::fs::read(&got).expect("read"), content);
    }
    run(&["map", "put", "/files", "\"a\"", "5", "--json", "--cluster", &all]).await;
    run(&["map", "get", "/files", "a", "--raw", "--cluster", &all]).await.check(1, &["leave out --raw"]);
    cluster.stop().await.expect("stopped");
}
