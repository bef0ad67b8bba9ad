//! Tests membership changes (§4), with one test for each rule and each reason to reject a change.
//!
//! After every step, the test cluster checks the safety properties of Figure 3.2, and that each configuration
//! is a valid successor of the previous one.

mod abandoned;
mod catching_up;
mod demoted;
mod directed;
mod joint;
mod leaving;
mod members;
mod refusals;

use atomix_protocol::change::{Change, NewMember};
use atomix_protocol::{Configuration, EntryId, Index, Member, MemberKind, ServerId};
use atomix_raft::Config;

use crate::support::members::new_member;
use crate::support::{Cluster, Settings};

const fn server(id: u64) -> ServerId {
    ServerId(id)
}

/// Returns a cluster in which server 1 leads, all servers have answered it, and no messages are in flight.
fn led_by_1(voters: u64, learners: u64) -> Cluster {
    led_by_1_with(voters, learners, Config::default())
}

fn led_by_1_with(voters: u64, learners: u64, config: Config) -> Cluster {
    let mut cluster = Cluster::new(Settings { voters, learners, config, ..Settings::default() });
    cluster.campaign(1);
    cluster.run(700);
    assert_eq!(cluster.leader(), Some(1));
    cluster
}

/// Returns an empty change of the configuration that this server uses.
fn unchanged(cluster: &Cluster, of: u64) -> Change {
    Change { expected: cluster.raft(of).configuration().index, ..Change::default() }
}

fn add(cluster: &Cluster, of: u64, kind: MemberKind) -> Change {
    let next = cluster.raft(of).configuration().next_server_id;
    Change { add: vec![new_member(next, kind)], ..unchanged(cluster, of) }
}

/// Returns a new learner with the address of another member.
fn like(id: u64, other: u64) -> NewMember {
    NewMember {
        peer_address: new_member(other, MemberKind::Learner).peer_address,
        ..new_member(id, MemberKind::Learner)
    }
}

fn make(cluster: &Cluster, of: u64, kinds: &[(u64, MemberKind)]) -> Change {
    let set_kind = kinds.iter().map(|(id, kind)| (server(*id), *kind)).collect();
    Change { set_kind, ..unchanged(cluster, of) }
}

fn remove(cluster: &Cluster, of: u64, ids: &[u64]) -> Change {
    Change { remove: ids.iter().copied().map(server).collect(), ..unchanged(cluster, of) }
}

/// Requests a change of the leader, and waits until it is complete.
fn complete(cluster: &mut Cluster, change: &Change) -> EntryId {
    let leader = cluster.leader().unwrap();
    let begun = cluster.change(leader, change).unwrap();
    cluster.run(200);
    begun
}

/// Adds a learner, and waits until it has caught up.
fn join(cluster: &mut Cluster, kind: MemberKind) -> u64 {
    let leader = cluster.leader().unwrap();
    let id = cluster.raft(leader).configuration().next_server_id;
    let change = add(cluster, leader, kind);
    complete(cluster, &change);
    cluster.join(id, leader);
    cluster.run(700);
    id
}

fn voters(configuration: &Configuration) -> Vec<u64> {
    configuration.voters().map(|id| id.0).collect()
}

fn kinds(configuration: &Configuration) -> Vec<(u64, MemberKind)> {
    configuration.members.iter().map(|Member { id, kind, .. }| (id.0, *kind)).collect()
}

fn in_use(cluster: &Cluster, id: u64) -> &Configuration {
    cluster.raft(id).configuration()
}

fn committed(cluster: &Cluster, id: u64) -> Index {
    cluster.raft(id).committed_configuration().index
}
