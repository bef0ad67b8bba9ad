//! Tests elections, leadership transfers and lease reads (§3.10, §6.4.1).

mod lease;
mod single;
mod stepping_down;
mod time;
mod transfer;

use atomix_protocol::Term;
use atomix_protocol::peer::PeerMessage;
use atomix_raft::{Config, Role};

use crate::support::Cluster;

/// Returns three running servers under leader 1.
fn three() -> Cluster {
    led(Cluster::of_voters(3, &[], Config::default()))
}

fn led(mut cluster: Cluster) -> Cluster {
    cluster.elect_first(1);
    cluster.run(500);
    cluster.take_sent();
    cluster
}

fn role(cluster: &Cluster, id: u64) -> Role {
    cluster.raft(id).role()
}

fn term(cluster: &Cluster, id: u64) -> Term {
    cluster.raft(id).term()
}

fn told_to_campaign(cluster: &mut Cluster) -> Vec<u64> {
    let sent = cluster.take_sent().into_iter();
    sent.filter(|(_, _, message)| matches!(message, PeerMessage::TimeoutNow(_)))
        .map(|(_, to, _)| to)
        .collect()
}
