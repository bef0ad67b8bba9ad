//! Tests that a removed server, even a leader, learns of its removal and doesn't disrupt later elections
//! (§4.2.2, §4.2.3).

use MemberKind::{Learner, Reserve, Voter};
use atomix_protocol::peer::{PeerMessage, PreVote, RequestVote};
use atomix_protocol::{MemberKind, Term};
use atomix_raft::{Input, Role};

use super::*;

/// A leader removes itself (fault M4).
#[test]
fn a_leader_that_leaves_leads_until_that_is_committed_and_hands_over() {
    let mut cluster = led_by_1(3, 0);
    let first = cluster.raft(1).term();
    let change = remove(&cluster, 1, &[1]);
    let begun = cluster.change(1, &change).unwrap();
    // With the final configuration in its log, it still leads, and counts among the old voters.
    while in_use(&cluster, 1).outgoing_voters.is_some() {
        cluster.busy_links().into_iter().for_each(|(from, to, _)| cluster.deliver_link(from, to));
        cluster.all().into_iter().for_each(|id| cluster.persist(id));
    }
    assert_eq!((cluster.leader(), voters(in_use(&cluster, 1))), (Some(1), vec![2, 3]));
    // Its own copy no longer counts, so it commits nothing with only one of the two other servers.
    cluster.isolate(3);
    cluster.settle();
    assert_eq!(cluster.raft(1).commit_index(), begun.index);
    cluster.heal();
    cluster.run(300);
    let leader = cluster.leader().unwrap();
    assert!([2, 3].contains(&leader), "{leader}");
    assert_eq!(cluster.raft(1).role(), Role::Follower);
    assert_eq!(cluster.raft(1).stats().leader_removed_itself, 1);
    assert_eq!(committed(&cluster, 1), begun.index.next(), "it knows of its removal");
    let term = cluster.raft(leader).term();
    assert_eq!(term, first.next(), "one election, by the successor");
    cluster.run(3_000);
    assert_eq!((cluster.leader(), cluster.raft(leader).term()), (Some(leader), term));
    assert_eq!(cluster.raft(1).role(), Role::Follower, "a removed server does not campaign");
}

#[test]
fn a_leader_that_becomes_a_learner_hands_over_and_goes_on_learning() {
    let mut cluster = led_by_1(3, 0);
    let change = make(&cluster, 1, &[(1, Learner)]);
    complete(&mut cluster, &change);
    cluster.run(700);
    let leader = cluster.leader().unwrap();
    assert_ne!(leader, 1);
    cluster.propose(leader, "x").unwrap();
    cluster.run(200);
    assert!(cluster.agreed().is_some(), "1 too");
}

#[test]
fn the_only_other_voter_takes_over_from_a_leader_that_leaves() {
    let mut cluster = led_by_1(2, 0);
    let change = remove(&cluster, 1, &[1]);
    complete(&mut cluster, &change);
    cluster.run(1_500);
    assert_eq!((cluster.leader(), voters(in_use(&cluster, 2))), (Some(2), vec![2]));
}

#[test]
fn a_removed_server_learns_of_its_removal_and_is_then_forgotten() {
    let mut cluster = led_by_1(3, 1);
    let change = remove(&cluster, 1, &[3, 4]);
    let begun = complete(&mut cluster, &change);
    for id in [3, 4] {
        let raft = cluster.raft(id);
        assert!(raft.committed_configuration().index >= begun.index, "{id}");
        assert_eq!(raft.committed_configuration().member(server(id)), None, "{id}");
    }
    let followers = |cluster: &Cluster| cluster.raft(1).matches().map(|(id, _)| id.0).collect::<Vec<_>>();
    assert_eq!(followers(&cluster), [2]);
    // The leader stops informing a removed server that stays down.
    cluster.crash(2, 0);
    let mut cluster = led_by_1(4, 0);
    cluster.crash(4, 0);
    let change = remove(&cluster, 1, &[4]);
    complete(&mut cluster, &change);
    assert_eq!(followers(&cluster), [2, 3, 4]);
    cluster.run(6_000);
    assert_eq!(followers(&cluster), [2, 3]);
}

/// Servers ignore every message of a removed server, and its id is never reused (fault M14).
// Rule: I3
#[test]
fn a_removed_server_disturbs_nobody_and_its_id_never_comes_back() {
    let mut cluster = led_by_1(4, 0);
    let term = cluster.raft(1).term();
    cluster.isolate(4);
    let change = remove(&cluster, 1, &[4]);
    complete(&mut cluster, &change);
    cluster.heal();
    (1..=3).for_each(|id| cluster.cut(id, 4));
    let last = cluster.raft(4).last();
    assert!(in_use(&cluster, 4).is_voter(server(4)), "server 4 does not know of its removal");
    // Server 4 sends every kind of request, with much later terms. The leader also gets them.
    for id in 1..=3 {
        for term in [5, 50, 500].map(Term) {
            for message in [
                PeerMessage::PreVote(PreVote { term, last }),
                PeerMessage::RequestVote(RequestVote { term, last, transfer: None }),
                PeerMessage::RequestVote(RequestVote { term, last, transfer: Some(cluster.raft(1).round()) }),
            ] {
                cluster.input(id, Input::Received { from: server(4), message });
            }
        }
        assert_eq!(cluster.raft(id).stats().removed_ignored, 9);
    }
    cluster.run(3_000);
    assert_eq!((cluster.leader(), cluster.raft(1).term()), (Some(1), term));
    assert_eq!(join(&mut cluster, Learner), 5);
    let change = remove(&cluster, 1, &[5]);
    complete(&mut cluster, &change);
    assert_eq!(join(&mut cluster, Reserve), 6);
    assert_eq!(kinds(in_use(&cluster, 1)), [(1, Voter), (2, Voter), (3, Voter), (6, Reserve)]);
}

/// Servers accept messages of a new id that they do not know yet. They ignore a removed server if they know
/// of its removal.
#[test]
fn strangers_are_heard_and_removed_servers_are_not() {
    let mut cluster = led_by_1(3, 1);
    let change = remove(&cluster, 1, &[4]);
    complete(&mut cluster, &change);
    cluster.run(700);
    let later = Term(cluster.raft(2).term().0 + 1);
    let ask = |cluster: &mut Cluster, from: u64| {
        let message = PeerMessage::RequestVote(RequestVote {
            term: later,
            last: cluster.raft(2).last(),
            transfer: Some(cluster.raft(1).round()),
        });
        cluster.input(2, Input::Received { from: server(from), message });
        cluster.raft(2).term()
    };
    let before = cluster.raft(2).term();
    assert_eq!(ask(&mut cluster, 4), before, "4 was removed");
    assert_eq!(ask(&mut cluster, 5), later, "5 may have joined since");
}

/// The last entries of a removed leader may be only on its own disk. Other candidates may need its vote,
/// which it gives to no shorter log. Then it must campaign itself (§4.2.2).
#[test]
fn a_server_that_leaves_campaigns_while_that_is_not_committed() {
    let mut cluster = led_by_1(2, 0);
    let change = remove(&cluster, 1, &[1]);
    cluster.change(1, &change).unwrap();
    // The joint configuration is committed on all servers. The final one does not get further than this.
    while in_use(&cluster, 1).outgoing_voters.is_some() || committed(&cluster, 1) == Index(0) {
        cluster.busy_links().into_iter().for_each(|(from, to, _)| cluster.deliver_link(from, to));
        cluster.all().into_iter().for_each(|id| cluster.persist(id));
    }
    cluster.persist(1);
    cluster.isolate(1);
    assert!(in_use(&cluster, 2).outgoing_voters.is_some());
    cluster.run(2_000);
    assert_eq!(cluster.leader(), None, "no server has a quorum, and the old leader has stepped down");
    cluster.heal();
    cluster.run(3_000);
    assert_eq!((cluster.leader(), voters(in_use(&cluster, 2))), (Some(2), vec![2]));
    assert_eq!(cluster.raft(1).role(), Role::Follower);
}
