//! Runs `atomix member` and parses its output.

use std::collections::BTreeMap;

use atomix_cli::cluster::{Cluster, Entry, until};
use serde_json::Value;

use crate::support::run::{Output, WAIT, run};
use crate::support::servers::cluster_with;

pub(crate) async fn cluster(servers: usize) -> Cluster {
    let cluster = cluster_with(servers, &[]).await;
    // A majority is not enough: the leader refuses a removal while a remaining voter has not answered yet.
    for server in 0..servers {
        cluster.caught_up(server, WAIT).await.expect("caught up");
    }
    cluster
}

/// Runs `atomix member` with time for a busy machine.
pub(crate) async fn member(cluster: &Cluster, arguments: &[&str]) -> Output {
    let all = cluster.addresses().join(",");
    run(&[&["member"], arguments, &["--timeout", "30s", "--cluster", &all]].concat()).await
}

/// As [`member`], for one that is to succeed; what it printed.
pub(crate) async fn json(cluster: &Cluster, arguments: &[&str]) -> Value {
    let ended = member(cluster, &[arguments, &["--json"]].concat()).await;
    ended.check(0, &[]);
    serde_json::from_str(&ended.out).expect("JSON")
}

/// Each member's id and kind.
pub(crate) fn kinds(value: &Value) -> BTreeMap<u64, String> {
    let members = value["members"].as_array().expect("members").iter();
    let kind = |member: &Value| Some((member["server"].as_u64()?, member["kind"].as_str()?.to_owned()));
    members.map(|member| kind(member).expect("an id and a kind")).collect()
}

pub(crate) fn expected<const N: usize>(kinds: [(u64, &str); N]) -> BTreeMap<u64, String> {
    kinds.map(|(id, kind)| (id, kind.to_owned())).into()
}

/// The id of a member.
pub(crate) async fn id_of(cluster: &Cluster, server: usize) -> u64 {
    let id = until("an id", WAIT, async || cluster.status(server).await?.server).await;
    id.expect("an id").0
}

/// A server that waits until it is taken in.
pub(crate) async fn newcomer(cluster: &mut Cluster) -> (usize, String) {
    let server = cluster.add_server(Entry::Waits).expect("a server");
    until("the new server to be up", WAIT, async || cluster.status(server).await).await.expect("a server");
    (server, cluster.addresses()[server].clone())
}
