//! Tests servers that are reachable under several names, and commands that identify a member by its address.

use std::net::SocketAddrV4;

use atomix_cli::cluster::{free_addresses, until};
use rustix::process::Signal;

use crate::support::members::{cluster, id_of, json, kinds, member};
use crate::support::run::{WAIT, run};
use crate::support::shell::Shell;

/// Returns another name for an address. The resolver takes an IP address as one number, with no file of
/// hosts.
fn alias(address: &str) -> String {
    let address: SocketAddrV4 = address.parse().expect("an address");
    format!("{}:{}", address.ip().to_bits(), address.port())
}

#[tokio::test]
async fn a_server_that_bootstrap_lists_twice_is_named() {
    let address = free_addresses(1).expect("a port").remove(0);
    let listed = format!("{address},{}", alias(&address));
    let shell = Shell::new();
    let mut server = shell.start(&format!("serve --listen {address} --bootstrap {listed} --data-dir d"));
    server.says("which refer to the same server").await;
}

#[tokio::test]
async fn a_server_is_listed_once_and_commands_take_its_address() {
    let mut cluster = cluster(3).await;
    let addresses = cluster.addresses();
    let aliases = Vec::from_iter(addresses.iter().map(|address| alias(address)));
    let ids = [id_of(&cluster, 0).await, id_of(&cluster, 1).await, id_of(&cluster, 2).await];
    let status = async || {
        let ended = run(&["status", "--json", "--cluster", &aliases.join(",")]).await;
        let all: serde_json::Value = serde_json::from_str(&ended.out).expect("JSON");
        let servers = all["servers"].as_array().expect("servers").clone();
        assert_eq!(Vec::from_iter(servers.iter().filter_map(|server| server["address"].as_str())), addresses);
        servers
    };
    assert_eq!(status().await[0]["other_addresses"][0], aliases[0]);

    if cluster.leader(WAIT).await.expect("a leader") == 0 {
        json(&cluster, &["transfer", &addresses[1]]).await;
    }
    assert_eq!(json(&cluster, &["transfer", &aliases[0]]).await["leader"], ids[0]);
    assert_eq!(kinds(&json(&cluster, &["demote", &addresses[2]]).await)[&ids[2]], "learner");
    let plan = json(&cluster, &["plan", "--promote", &aliases[2], "--remove", &addresses[1]]).await;
    assert_eq!(Vec::from_iter(kinds(&plan).into_values()), ["voter"; 2]);
    let promote =
        async || (member(&cluster, &["promote", &addresses[2]]).await.code == Some(0)).then_some(());
    until("the promotion", WAIT, promote).await.expect("a voter");
    member(&cluster, &["remove", "127.0.0.1:1"]).await.check(1, &["no member has", &addresses[0]]);

    cluster.signal(2, Signal::TERM).expect("running");
    cluster.ended(2, WAIT).await.expect("ended");
    cluster.leader(WAIT).await.expect("a leader");
    let remedy = status().await[2]["remedy"].to_string();
    assert!(
        remedy.contains("start the server") && remedy.contains(&format!("remove {}", ids[2])),
        "{remedy}"
    );
    assert_eq!(kinds(&json(&cluster, &["remove", &aliases[2], &ids[2].to_string()]).await).len(), 2);
}
