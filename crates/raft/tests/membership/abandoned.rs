//! Tests the one case in which a learner campaigns: a voter needs its vote because of a promotion that was
//! abandoned (R7).

use MemberKind::{Learner, Voter};
use atomix_protocol::peer::{PeerMessage, PreVote};
use atomix_protocol::{MemberKind, Term};
use atomix_raft::{Input, Role};

use super::*;

/// Only server 1 has the promotion of learner 4. Server 2 was elected next, and crashed after its no-op and
/// `commands` reached only the learner. Server 1 now needs the learner's vote and server 3 needs server 1's, but
/// each of the two candidates has the older log.
fn blocked_by_learner(commands: &[&str]) -> Cluster {
    let mut cluster = led_by_1(3, 1);
    cluster.isolate(1);
    let change = make(&cluster, 1, &[(4, Voter)]);
    cluster.change(1, &change).unwrap();
    cluster.settle();
    cluster.elect_by(2, &[3]);
    for command in commands {
        cluster.propose(2, command).unwrap();
    }
    cluster.isolate(3);
    cluster.settle();
    cluster.crash(2, 0);
    cluster.heal();
    assert!(cluster.raft(4).last() > cluster.raft(1).last());
    assert!(cluster.raft(1).last() > cluster.raft(3).last());
    cluster
}

// Rule: R7
#[test]
fn a_learner_that_blocks_every_voter_wins_and_transfers_leadership() {
    let mut cluster = blocked_by_learner(&[]);
    cluster.run(5_000);
    let leader = cluster.leader().expect("servers 1 and 3 are a majority, but there is no leader");
    assert_eq!(cluster.raft(4).counters().elections, 1);
    assert_eq!(voters(in_use(&cluster, leader)), [1, 2, 3], "the promotion is discarded");
    assert!(in_use(&cluster, leader).is_voter(server(leader)));
    assert!(cluster.agreed().is_some());
}

#[test]
fn a_learner_stays_out_of_elections_that_it_does_not_block() {
    let mut cluster = led_by_1(3, 0);
    let change = make(&cluster, 1, &[(3, Learner)]);
    complete(&mut cluster, &change);
    let demotion = EntryId::new(Term(1), in_use(&cluster, 3).index);
    let newer = cluster.propose(1, "newer").unwrap();
    let newest = cluster.propose(1, "newest").unwrap();
    cluster.settle();
    let campaigns = |cluster: &mut Cluster, last| {
        let message = PeerMessage::PreVote(PreVote { term: Term(2), last });
        cluster.input(3, Input::Received { from: server(2), message });
        cluster.raft(3).role() != Role::Follower
    };
    assert!(!campaigns(&mut cluster, newer), "the leader is alive");
    cluster.isolate(3);
    cluster.run(1_000);
    assert!(!campaigns(&mut cluster, newest), "the learner grants this pre-vote");
    assert!(!campaigns(&mut cluster, demotion), "the candidate can't have a promotion after the demotion");
    assert!(campaigns(&mut cluster, newer));
}

#[test]
fn a_learner_that_is_repairing_its_log_does_not_campaign() {
    let mut cluster = blocked_by_learner(&["lost"]);
    let (last, term) = (cluster.raft(4).last(), cluster.raft(4).term());
    cluster.crash(4, 0);
    assert!(cluster.server_mut(4).damage(last.index.previous()));
    cluster.restart(4);
    cluster.run(5_000);
    assert_eq!((cluster.leader(), cluster.raft(4).term()), (None, term));
}

/// The server still votes in the joint configuration, so it waits for its own election timeout like any voter.
#[test]
fn a_voter_that_is_being_demoted_does_not_campaign_early() {
    let mut cluster = led_by_1(3, 0);
    let change = make(&cluster, 1, &[(3, Learner)]);
    cluster.change(1, &change).unwrap();
    let older = cluster.propose(1, "older").unwrap();
    cluster.propose(1, "newer").unwrap();
    cluster.deliver_link(1, 3);
    cluster.persist(3);
    cluster.persist(3);
    cluster.stop(1);
    let message = PeerMessage::PreVote(PreVote { term: Term(2), last: older });
    cluster.input(3, Input::Received { from: server(2), message });
    assert!(cluster.raft(3).last() > older);
    assert_eq!(cluster.raft(3).role(), Role::Follower);
}
