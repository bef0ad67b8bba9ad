//! Tests leaders that step down because their disk hangs, and returning servers that could disrupt a leader
//! (fault N7).
//!
//! There is one test for each rule, and one for each related bug in other implementations.

use std::time::Duration;

use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{HardState, Term};
use atomix_raft::{Config, Role};

use super::{role, term, three, told_to_campaign};
use crate::support::Cluster;

// Disks that hang.

/// hashicorp/raft#503, #612, #666 and robustirc#164: a leader whose disk hung kept its followers from
/// electing another.
// Rule: D6
#[test]
fn hashicorp_raft_503_a_leader_whose_disk_hangs_hands_over() {
    let mut cluster = three();
    cluster.hang(1, true);
    let before = term(&cluster, 1);
    cluster.propose(1, "command").unwrap();
    cluster.run(250);
    let leader = cluster.leader();
    let last = cluster.raft(1).last().index;
    assert_eq!(leader, Some(1), "a disk may be slow");
    assert_eq!(cluster.committed(), last, "the followers' copies are enough (§10.2.1)");
    cluster.run(150);
    assert!(cluster.leader().is_some_and(|leader| leader != 1));
    let stats = *cluster.raft(1).stats();
    assert_eq!((stats.stalled_hand_over, stats.stalled_step_down), (1, 0));
    // The old leader starts no new elections, although it is cut off and hears no leader.
    cluster.isolate(1);
    cluster.run(5_000);
    assert_eq!((role(&cluster, 1), term(&cluster, 1)), (Role::Follower, before.next()));
    assert_eq!(cluster.raft(1).counters().elections, 1);
    cluster.heal();
    cluster.hang(1, false);
    cluster.run(1_000);
    let agreed: Vec<_> = (1..=3).map(|id| cluster.raft(id).applied_index()).collect();
    assert_eq!(agreed, [cluster.committed(); 3]);
}

#[test]
fn d6_a_leader_with_a_hung_disk_steps_down_if_no_voter_takes_over() {
    let mut cluster = three();
    cluster.hang(1, true);
    cluster.propose(1, "command").unwrap();
    // Each TimeoutNow is lost.
    for _ in 0..1_000 {
        cluster.tick(Duration::from_millis(1));
        for other in [2, 3] {
            let is_timeout_now = |message: &PeerMessage| matches!(message, PeerMessage::TimeoutNow(_));
            while let Some(position) = cluster.queued(1, other).iter().position(is_timeout_now) {
                cluster.drop_message(1, other, position);
            }
        }
        cluster.settle();
    }
    assert!(!told_to_campaign(&mut cluster).is_empty());
    assert_eq!((role(&cluster, 1), cluster.raft(1).stats().stalled_step_down), (Role::Follower, 1));
    assert!(cluster.elect_but(1).is_some());
}

#[test]
fn d6_a_disk_that_works_again_in_time_changes_nothing() {
    let mut cluster = three();
    let before = term(&cluster, 1);
    for _ in 0..10 {
        cluster.hang(1, true);
        cluster.propose(1, "command").unwrap();
        cluster.run(280);
        cluster.hang(1, false);
        cluster.run(1);
    }
    assert_eq!((cluster.leader(), term(&cluster, 1)), (Some(1), before));
    assert_eq!(cluster.raft(1).stats().hand_over_begun, 0);
}

#[test]
fn d6_a_single_voter_waits_for_its_disk() {
    let mut alone = Cluster::of_voters(1, &[], Config::default());
    alone.elect();
    alone.hang(1, true);
    alone.propose(1, "command").unwrap();
    alone.run(5_000);
    assert_eq!(alone.leader(), Some(1));
}

#[test]
fn d6_a_follower_whose_disk_hangs_does_not_campaign() {
    let mut cluster = three();
    cluster.hang(3, true);
    cluster.propose(1, "command").unwrap();
    // Until an election timeout has passed, the disk only counts as slow.
    cluster.run(310);
    cluster.stop(1);
    assert_eq!(cluster.elect(), None, "3 can't make its vote durable, and 2 has no quorum without it");
    assert_eq!(role(&cluster, 3), Role::Follower);
    cluster.hang(3, false);
    assert!(cluster.elect().is_some());
}

// Servers that could disturb a leader (fault N7).

#[test]
fn n7_a_server_that_was_cut_off_comes_back_and_disturbs_nobody() {
    let mut cluster = three();
    let before = term(&cluster, 1);
    cluster.isolate(3);
    cluster.run(20_000);
    assert_eq!(
        (role(&cluster, 3), term(&cluster, 3)),
        (Role::PreCandidate, before),
        "pre-votes raise no term"
    );
    cluster.heal();
    cluster.run(2_000);
    assert_eq!((cluster.leader(), term(&cluster, 1), term(&cluster, 3)), (Some(1), before, before));
}

#[test]
fn n7_a_server_that_comes_back_with_a_huge_term_costs_one_election() {
    let mut cluster = three();
    cluster.stop(3);
    cluster.run(500);
    cluster.prepare(3, HardState { term: Term(1_000_000), voted_for: None }, Vec::new());
    cluster.run(5_000);
    let after = term(&cluster, 1);
    assert_eq!(after, Term(1_000_001));
    assert!(cluster.leader().is_some());
    cluster.run(10_000);
    assert_eq!(term(&cluster, 1), after);
}

/// tikv/raft-rs#84 and databendlabs/openraft#1796: the server with the longer log had an earlier term, so its
/// pre-votes were refused. The server with the later term had the shorter log. With pre-vote and check-quorum
/// no server could win.
#[test]
fn raft_rs_84_a_peer_with_a_later_term_and_a_shorter_log_is_needed_for_the_quorum() {
    let mut cluster = three();
    cluster.stop(3);
    cluster.propose(1, "command").unwrap();
    cluster.run(100);
    cluster.stop(1);
    cluster.prepare(3, HardState { term: Term(50), voted_for: None }, Vec::new());
    assert_eq!(cluster.elect(), Some(2), "server 2 learns the later term from a refusal");
    assert!(term(&cluster, 2) > Term(50));
}

/// canonical/raft PR 281: two servers requested pre-votes from each other, and each believed that the other
/// was a candidate already.
#[test]
fn canonical_raft_281_pre_candidates_do_not_wait_for_each_other() {
    for seed in 0..20 {
        let mut cluster = three();
        cluster.stop(1);
        cluster.run(100 + seed * 25);
        // Their requests cross.
        cluster.hold(2, 3);
        cluster.hold(3, 2);
        cluster.run(700);
        cluster.heal();
        assert!(cluster.elect().is_some(), "seed {seed}");
    }
}
