//! Tests slow disks, including in clusters where other disks hang (D6, D7).

use std::time::Duration;

use atomix_protocol::change::{Change, ChangeRefused};
use atomix_protocol::peer::{PeerMessage, PreVoteReply};
use atomix_protocol::{MemberKind, ServerId, Term};
use atomix_raft::{Config, Input, Role};

use crate::support::{Cluster, Settings};

/// Returns a cluster under leader 1. Then each sync of a server takes its milliseconds.
fn slowed(syncs: &[u64], settings: Settings) -> Cluster {
    let voters = syncs.len() as u64 - settings.learners;
    let mut cluster = Cluster::new(Settings { voters, ..settings });
    cluster.elect_first(1);
    cluster.run(500);
    for (id, sync) in (1..).zip(syncs) {
        cluster.server_mut(id).sync = Duration::from_millis(*sync);
    }
    cluster
}

fn with_syncs(syncs: &[u64]) -> Cluster {
    slowed(syncs, Settings::default())
}

/// Proposes a command every 100 ms. Returns how many entries were committed.
fn write_for(cluster: &mut Cluster, millis: u64) -> u64 {
    let before = cluster.committed();
    for _ in 0..millis / 100 {
        if let Some(leader) = cluster.leader() {
            // A leader that hands over refuses the command.
            let _ = cluster.propose(leader, "command");
        }
        cluster.run(100);
    }
    cluster.committed().since(before)
}

/// Returns the leader and its term.
fn leadership(cluster: &Cluster) -> Option<(u64, u64)> {
    cluster.leader().map(|leader| (leader, cluster.raft(leader).term().0))
}

/// etcd-io/etcd#7970, #13587, #7617: slow syncs caused one election after the other.
#[test]
fn d6_the_leader_stays_unless_a_quorum_has_better_disks() {
    let all: [&[u64]; 8] = [
        &[400; 3],
        &[1_000; 5],
        &[3_000; 3],
        &[1_000, 400, 400],
        &[400, 0, 400],
        &[400, 0],
        &[0, 1_000, 0],
        &[0, 1_000, 1_000],
    ];
    for syncs in all {
        let mut cluster = with_syncs(syncs);
        assert!(write_for(&mut cluster, 10_000) > 20, "{syncs:?}");
        assert_eq!(leadership(&cluster), Some((1, 1)), "{syncs:?}");
        assert_eq!(cluster.raft(1).stats().hand_over_begun, 0, "{syncs:?}");
    }
}

#[test]
fn d6_a_slow_leader_hands_over_once_to_a_better_disk() {
    for syncs in [&[400, 0, 0][..], &[1_000, 1_000, 0, 0, 0]] {
        // The slow servers have the higher priority, and still don't get the leadership back.
        let priorities = syncs.iter().map(|sync| u8::from(*sync > 0)).collect();
        let mut cluster = slowed(syncs, Settings { priorities, ..Settings::default() });
        assert!(write_for(&mut cluster, 15_000) > 140, "{syncs:?}");
        let (leader, term) = leadership(&cluster).unwrap();
        assert_eq!((syncs[leader as usize - 1], term), (0, 2), "{syncs:?}");
    }
}

#[test]
fn d6_an_idle_cluster_does_not_return_the_leadership_to_slow_disks() {
    let settings = Settings { priorities: vec![1, 1, 0, 0, 0], ..Settings::default() };
    let mut cluster = slowed(&[1_000, 1_000, 0, 0, 0], settings);
    write_for(&mut cluster, 1_000);
    cluster.run(15_000);
    assert!(matches!(leadership(&cluster), Some((3..=5, 2))), "{:?}", leadership(&cluster));
    cluster.server_mut(2).sync = Duration::ZERO;
    write_for(&mut cluster, 1_000);
    assert_eq!(leadership(&cluster), Some((2, 3)));
}

#[test]
fn d6_a_change_that_needs_a_hung_disk_is_refused() {
    let mut cluster = with_syncs(&[0; 3]);
    cluster.hang(3, true);
    write_for(&mut cluster, 5_000);
    let removal = |id| Change { remove: vec![ServerId(id)], ..Change::default() };
    assert_eq!(cluster.plan(1, &removal(2)).before.answering, 2);
    assert_eq!(cluster.change(1, &removal(2)), Err(ChangeRefused::NoQuorum { answering: 1, voters: 2 }));
    cluster.change(1, &removal(3)).unwrap();
    assert!(write_for(&mut cluster, 500) > 5);
}

#[test]
fn d6_a_leader_whose_disk_hangs_hands_over_to_slow_disks() {
    for promise in [0, 300] {
        let config = Config { promise: Duration::from_millis(promise), ..Config::default() };
        let mut cluster = slowed(&[0, 400, 400], Settings { config, ..Settings::default() });
        cluster.hang(1, true);
        write_for(&mut cluster, 12_000);
        assert!(matches!(leadership(&cluster), Some((2 | 3, 2))), "{:?}", leadership(&cluster));
        assert!(write_for(&mut cluster, 2_000) > 0);
    }
}

#[test]
fn d6_a_leader_whose_disk_hangs_hands_over_to_the_only_voter_that_it_reaches() {
    let mut cluster = with_syncs(&[0; 3]);
    cluster.cut(1, 3);
    cluster.cut(3, 1);
    cluster.hang(1, true);
    assert!(write_for(&mut cluster, 7_000) > 0);
    assert_eq!(cluster.leader(), Some(2));
}

#[test]
fn d6_a_leader_whose_disk_hangs_hands_over_if_a_voter_waits_for_its_snapshot() {
    let config = Config { log_memory_bytes: 300, log_tail_bytes: 0, ..Config::default() };
    let mut cluster = slowed(&[0; 3], Settings { config, ..Settings::default() });
    cluster.isolate(3);
    write_for(&mut cluster, 1_000);
    cluster.snapshot(1);
    cluster.hang(1, true);
    cluster.propose(1, "command").unwrap();
    cluster.heal();
    let mut chunks = 0;
    // The leader can't read its snapshot, so no chunk arrives.
    for _ in 0..7_000 {
        cluster.hold(1, 3);
        cluster.run(1);
        let is_chunk = |message: &PeerMessage| matches!(message, PeerMessage::InstallSnapshot(_));
        while let Some(position) = cluster.queued(1, 3).iter().position(is_chunk) {
            cluster.drop_message(1, 3, position);
            chunks += 1;
        }
        cluster.deliver_link(1, 3);
    }
    assert!(chunks > 0, "server 3 needs no snapshot");
    assert_eq!(cluster.leader(), Some(2));
    assert!(write_for(&mut cluster, 1_000) > 0);
}

#[test]
fn d6_a_leader_stays_while_too_many_disks_hang_and_answers_reads() {
    for hung in [&[1, 2][..], &[1, 2, 3]] {
        let mut cluster = with_syncs(&[0; 3]);
        hung.iter().for_each(|id| cluster.hang(*id, true));
        assert_eq!(write_for(&mut cluster, 7_000), 0);
        cluster.read_next(1).unwrap();
        cluster.settle();
        assert_eq!((leadership(&cluster), cluster.answered.len()), (Some((1, 1)), 1));
        (2..=3).for_each(|id| cluster.hang(id, false));
        assert!(write_for(&mut cluster, 1_000) > 0);
        assert_ne!(cluster.leader(), Some(1));
    }
}

/// rethinkdb/rethinkdb#6038: on slow disks, each election timed out before it had ended.
#[test]
fn d7_a_leader_is_elected_although_votes_take_longer_than_the_timeout() {
    let all: [&[u64]; 6] =
        [&[400; 3], &[2_000; 3], &[0, 0, 1_000], &[1_000; 5], &[0, 0, 300, 700, 1_500], &[500; 7]];
    for (syncs, seed) in all.into_iter().flat_map(|syncs| (1..=4).map(move |seed| (syncs, seed))) {
        let mut cluster = slowed(syncs, Settings { seed, ..Settings::default() });
        // In an idle cluster, no server knows yet that its disk is slow.
        if seed > 2 {
            write_for(&mut cluster, 1_000);
        }
        if seed % 2 == 0 {
            cluster.stop(1);
        } else {
            cluster.crash(1, 0);
        }
        assert!((0..2).any(|_| cluster.elect().is_some()), "{syncs:?}, seed {seed}");
        let elected = leadership(&cluster).unwrap();
        assert!(elected.1 <= 3, "{syncs:?}, seed {seed}: {elected:?}");
    }
}

#[test]
fn d7_a_late_vote_counts_only_in_its_term() {
    for is_term_over in [false, true] {
        let mut cluster = with_syncs(&[0; 3]);
        cluster.stop(1);
        cluster.isolate(3);
        cluster.run(700);
        cluster.heal();
        cluster.campaign(2);
        cluster.exchange(2, 3);
        cluster.persist(2);
        cluster.hold(3, 2);
        cluster.settle();
        // The vote of 3 is on its way, while 2 asks for pre-votes again.
        cluster.campaign(2);
        assert_eq!((cluster.raft(2).role(), cluster.raft(2).term()), (Role::PreCandidate, Term(2)));
        if is_term_over {
            let refusal = PreVoteReply { asked: Term(3), granted: false, current: Term(3), sticky: false };
            let message = PeerMessage::PreVoteReply(refusal);
            cluster.input(2, Input::Received { from: ServerId(1), message });
            cluster.persist(2);
            cluster.campaign(2);
        }
        cluster.deliver(3, 2, 0, false);
        assert_eq!(cluster.raft(2).role() == Role::Leader, !is_term_over);
    }
}

#[test]
fn d7_a_voter_campaigns_before_a_candidate_that_ignores_late_votes() {
    let mut cluster = with_syncs(&[400; 3]);
    cluster.stop(1);
    // Candidate 2 has not seen its vote, like a server of an earlier version.
    for _ in 0..8_000 {
        cluster.hold(3, 2);
        cluster.run(1);
        let is_vote = |message: &PeerMessage| matches!(message, PeerMessage::RequestVoteReply(_));
        if let Some(position) = cluster.queued(3, 2).iter().position(is_vote) {
            cluster.drop_message(3, 2, position);
        }
        cluster.release(3, 2);
    }
    assert_eq!(cluster.leader(), Some(3));
}

#[test]
fn d7_a_transfer_waits_for_the_vote_of_a_slow_successor() {
    let mut cluster = with_syncs(&[1_000; 3]);
    write_for(&mut cluster, 3_000);
    cluster.transfer(1, Some(3)).unwrap();
    assert_eq!(cluster.elect_but(1), Some(3));
    assert_eq!((cluster.raft(1).role(), &cluster.failed_transfers[..]), (Role::Follower, &[][..]));
}

#[test]
fn a_learner_is_promoted_while_clients_write_to_slow_disks() {
    let mut cluster = slowed(&[1_000; 4], Settings { learners: 1, ..Settings::default() });
    write_for(&mut cluster, 3_000);
    let change = Change { set_kind: vec![(ServerId(4), MemberKind::Voter)], ..Change::default() };
    cluster.change(1, &change).unwrap();
}
