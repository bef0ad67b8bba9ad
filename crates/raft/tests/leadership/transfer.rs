//! Tests leadership transfers (§3.10), both on request and to a voter with a higher priority.
//!
//! There is one test for each rule, and one for each related bug in other implementations.

use atomix_protocol::change::TransferRefused;
use atomix_protocol::peer::{AppendEntries, PeerMessage, PreVote, TimeoutNow};
use atomix_protocol::{Address, ClusterTime, EntryId, EntryKind, Index, MemberKind, Round, ServerId, Term};
use atomix_raft::{Config, Input, Refused, Role};
use bytes::Bytes;

use super::single::Single;
use super::{led, role, term, three, told_to_campaign};
use crate::support::Cluster;

#[test]
fn the_server_named_takes_over_at_once() {
    let mut cluster = three();
    let before = term(&cluster, 1);
    assert_eq!(cluster.transfer(1, Some(3)), Ok(ServerId(3)));
    cluster.run(5);
    assert_eq!(cluster.leader(), Some(3));
    assert_eq!((role(&cluster, 1), term(&cluster, 1)), (Role::Follower, before.next()));
    assert!(cluster.raft(3).is_established());
    assert_eq!(cluster.failed_transfers, []);
}

#[test]
fn a_transfer_without_a_target_chooses_the_best_voter() {
    // The highest priority among the servers that answer decides, then the longest log.
    for (priorities, silent, expected) in
        [(&[0, 1, 2, 2][..], 0, 3), (&[0, 1, 2, 2], 3, 4), (&[9, 1, 1, 0], 2, 3), (&[0, 0, 0, 0], 0, 2)]
    {
        let mut cluster = led(Cluster::of_voters(4, priorities, Config::default()));
        if silent > 0 {
            cluster.isolate(silent);
            cluster.run(400);
        }
        assert_eq!(cluster.transfer(1, None), Ok(ServerId(expected)), "{priorities:?}, {silent} is silent");
    }
    let mut cluster = three();
    cluster.hang(2, true);
    cluster.propose(1, "command").unwrap();
    cluster.run(100);
    assert_eq!(cluster.transfer(1, None), Ok(ServerId(3)), "2 holds less");
}

#[test]
fn an_impossible_transfer_is_refused() {
    let mut cluster = three();
    let address = Some(Address::new("1"));
    assert_eq!(cluster.transfer(2, None), Err(TransferRefused::NotLeader { leader: address }));
    assert_eq!(cluster.transfer(1, Some(1)), Err(TransferRefused::NotATarget(ServerId(1))));
    assert_eq!(cluster.transfer(1, Some(9)), Err(TransferRefused::NotATarget(ServerId(9))));
    cluster.isolate(3);
    cluster.run(400);
    assert_eq!(cluster.transfer(1, Some(3)), Err(TransferRefused::Nobody), "server 3 does not answer");
    cluster.hang(2, true);
    cluster.propose(1, "command").unwrap();
    assert_eq!(cluster.transfer(1, Some(2)), Ok(ServerId(2)));
    assert_eq!(cluster.transfer(1, Some(2)), Err(TransferRefused::Pending));
    assert_eq!(cluster.transfer(1, None), Err(TransferRefused::Pending));
    let mut alone = Cluster::of_voters(1, &[], Config::default());
    alone.elect();
    assert_eq!(alone.transfer(1, None), Err(TransferRefused::Nobody));
}

#[test]
fn the_target_holds_the_whole_log_durably_first() {
    let mut cluster = three();
    cluster.hang(3, true);
    let last = cluster.propose(1, "command").unwrap().index;
    cluster.run(20);
    assert_eq!(cluster.raft(3).last().index, last, "server 3 has received the last entry");
    cluster.transfer(1, Some(3)).unwrap();
    cluster.run(300);
    assert_eq!((told_to_campaign(&mut cluster), cluster.leader()), (vec![], Some(1)));
    cluster.hang(3, false);
    cluster.run(5);
    assert_eq!((told_to_campaign(&mut cluster), cluster.leader()), (vec![3], Some(3)));
}

#[test]
fn timeout_now_is_repeated_with_the_heartbeats_and_names_the_last_round() {
    let mut cluster = three();
    cluster.hold(1, 3);
    cluster.transfer(1, Some(3)).unwrap();
    cluster.run(300);
    let sent = cluster.take_sent();
    let named: Vec<Round> = sent
        .iter()
        .filter_map(|(_, to, message)| match message {
            PeerMessage::TimeoutNow(message) if *to == 3 => Some(message.round),
            _ => None,
        })
        .collect();
    assert!((5..=8).contains(&named.len()) && named.is_sorted_by(|a, b| a < b), "{named:?}");
    assert_eq!(named.last(), Some(&cluster.raft(1).round()));
    cluster.release(1, 3);
    cluster.run(5);
    assert_eq!(cluster.leader(), Some(3), "one successful transfer is enough");
}

/// hashicorp/raft#581: a leader accepted writes during the transfer, so the successor never caught up.
#[test]
fn hashicorp_raft_581_writes_during_a_transfer() {
    let mut cluster = three();
    cluster.hang(3, true);
    cluster.propose(1, "command").unwrap();
    cluster.transfer(1, Some(3)).unwrap();
    for _ in 0..50 {
        cluster.run(5);
        assert_eq!(cluster.propose(1, "command"), Err(Refused::HandingOver));
    }
    cluster.hang(3, false);
    cluster.run(5);
    assert_eq!(cluster.leader(), Some(3));
    assert!(cluster.propose(3, "command").is_ok());
    assert!(matches!(cluster.propose(1, "command"), Err(Refused::NotLeader { leader: Some(ServerId(3)) })));
}

/// databendlabs/openraft#1747: the successor never took over, and the transfer never ended. Reads continued,
/// so no other server was elected, and no write succeeded.
#[test]
fn openraft_1747_a_transfer_that_never_ends() {
    let mut cluster = three();
    cluster.isolate(3);
    cluster.transfer(1, Some(3)).unwrap();
    for _ in 0..590 {
        cluster.run(1);
        cluster.read_next(1).unwrap();
        assert_eq!(cluster.propose(1, "command"), Err(Refused::HandingOver));
    }
    cluster.run(60);
    assert_eq!(cluster.failed_transfers, [(1, ServerId(3))]);
    assert!(
        cluster.propose(1, "command").is_ok(),
        "after the longest election timeout the old leader continues"
    );
    cluster.run(100);
    assert_eq!(cluster.leader(), Some(1));
    assert_eq!(cluster.answered.len(), 590, "reads are answered during the transfer");
    assert_eq!(cluster.transfer(1, Some(2)), Ok(ServerId(2)), "another transfer may begin");
    cluster.run(5);
    assert_eq!(cluster.leader(), Some(2));
}

/// databendlabs/openraft#1805: the leader had made its successor a voter. The successor did not know that yet
/// when the TimeoutNow arrived, and crashed while counting its votes.
#[test]
fn openraft_1805_a_target_that_does_not_know_that_it_votes() {
    let mut learner = single(MemberKind::Learner);
    let outputs = learner.hear(1, timeout_now(3, 1));
    assert_eq!((outputs, learner.raft.role(), learner.raft.term()), (vec![], Role::Follower, Term(3)));
}

/// databendlabs/openraft@4490c678: a server that led already started an election.
#[test]
fn a_timeout_now_that_means_nothing_does_nothing() {
    for (from, message) in [
        (1, timeout_now(2, 1)), // from an earlier term
        (2, timeout_now(3, 1)), // from a server that does not lead
        (1, timeout_now(4, 1)), // from a term without a leader
    ] {
        let mut machine = single(MemberKind::Voter);
        machine.hear(from, message.clone());
        assert_eq!(
            (machine.raft.role(), machine.raft.term()),
            (Role::Follower, Term(3)),
            "{from} {message:?}"
        );
    }
    let mut machine = single(MemberKind::Voter);
    machine.hear(1, timeout_now(3, 1));
    assert_eq!((machine.raft.role(), machine.raft.term()), (Role::Candidate, Term(4)));
    assert_eq!(machine.hear(1, timeout_now(3, 1)), [], "twice");
    assert_eq!((machine.raft.term(), machine.raft.counters().elections), (Term(4), 1));
    // A leader ignores a TimeoutNow from itself and from another server.
    let mut cluster = three();
    let led = term(&cluster, 1);
    let round = cluster.raft(1).round();
    for from in [2, 3] {
        let message = PeerMessage::TimeoutNow(TimeoutNow { term: led, round });
        cluster.input(1, Input::Received { from: ServerId(from), message });
    }
    cluster.run(5);
    assert_eq!((cluster.leader(), term(&cluster, 1)), (Some(1), led));
}

#[test]
fn a_single_voter_is_elected_once() {
    let mut alone = Cluster::of_voters(1, &[], Config::default());
    alone.elect();
    alone.run(5_000);
    assert_eq!((alone.raft(1).term(), alone.raft(1).counters().elections), (Term(1), 1));
}

/// canonical/raft#203: the successor requested pre-votes, heard a heartbeat of the old leader, and gave up.
#[test]
fn canonical_raft_203_a_transfer_needs_no_pre_vote() {
    let mut cluster = three();
    cluster.transfer(1, Some(2)).unwrap();
    cluster.run(60);
    let asked = cluster.take_sent().into_iter().filter(|(_, _, m)| matches!(m, PeerMessage::PreVote(_)));
    assert_eq!((asked.count(), cluster.leader()), (0, Some(2)));
}

/// hashicorp/raft#605: servers refused to vote for a leader that had stepped down, because they still
/// considered it the leader.
#[test]
fn hashicorp_raft_605_the_leader_itself_is_refused_its_pre_vote() {
    let mut machine = single(MemberKind::Voter);
    let last = EntryId::ZERO;
    let reply = |said: Vec<PeerMessage>| match &said[..] {
        [PeerMessage::PreVoteReply(reply)] => reply.granted,
        other => panic!("{other:?}"),
    };
    let ask = |term| PeerMessage::PreVote(PreVote { term: Term(term), last });
    assert!(!reply(machine.hear(2, ask(4))), "the voter hears a leader");
    assert!(reply(machine.hear(1, ask(4))), "that leader requests the vote itself, so it has stepped down");
    assert!(!reply(machine.hear(1, ask(3))), "the request is older than its leadership");
}

/// tikv/tikv#9239: a new leader after a transfer answered a read from an old commit index, although its
/// predecessor had answered later reads.
#[test]
fn tikv_9239_a_read_right_after_a_transfer() {
    let mut cluster = three();
    cluster.hold(1, 2);
    cluster.hold(1, 3);
    cluster.propose(1, "command").unwrap();
    cluster.run(5);
    cluster.hold(2, 1);
    cluster.release(1, 3);
    cluster.run(2);
    cluster.propose(1, "command").unwrap();
    cluster.run(10);
    let committed = cluster.committed();
    assert_eq!(committed, cluster.raft(1).last().index);
    cluster.hold(1, 2);
    cluster.transfer(1, Some(3)).unwrap();
    cluster.cut(1, 2);
    for _ in 0..20 {
        cluster.run(1);
        let _ = cluster.read_next(3);
    }
    cluster.heal();
    cluster.run(1_000);
    assert!(cluster.answered.len() >= 10);
}

// Priorities.

#[test]
fn a_voter_of_greater_priority_that_has_caught_up_takes_over_in_the_end() {
    let mut cluster = Cluster::of_voters(3, &[0, 5, 1], Config::default());
    cluster.elect_first(1);
    cluster.run(2_500);
    assert_eq!(cluster.leader(), Some(1), "a new leader does not hand over at once");
    cluster.run(1_000);
    assert_eq!(cluster.leader(), Some(2));
    let after = term(&cluster, 2);
    cluster.run(30_000);
    assert_eq!((cluster.leader(), term(&cluster, 2)), (Some(2), after), "once");
}

#[test]
fn a_voter_that_lags_or_is_silent_gets_no_leadership_for_its_priority() {
    let mut cluster = Cluster::of_voters(3, &[0, 5, 0], Config::default());
    cluster.elect_first(1);
    cluster.hang(2, true);
    cluster.propose(1, "command").unwrap();
    cluster.run(10_000);
    assert_eq!((cluster.leader(), cluster.raft(1).stats().hand_over_begun), (Some(1), 0));
    cluster.isolate(2);
    cluster.hang(2, false);
    cluster.run(10_000);
    assert_eq!((cluster.leader(), cluster.raft(1).stats().hand_over_begun), (Some(1), 0));
}

#[test]
fn priority_is_tried_at_a_bounded_rate() {
    // Servers 2 and 3 answer and have all entries, but never campaign.
    let mut leader = Single::new(
        1,
        Config::default(),
        Term(0),
        &[(1, 0), (2, 5), (3, 0)].map(|(id, p)| (id, MemberKind::Voter, p)),
    );
    leader.lead();
    for _ in 0..60_000 / 50 {
        leader.pass(50);
        let last = leader.raft.last().index;
        [2, 3].into_iter().for_each(|from| leader.answer(from, last));
    }
    assert_eq!(leader.raft.role(), Role::Leader);
    let stats = leader.raft.stats();
    assert!((4..=6).contains(&stats.priority_hand_over), "{stats:?}");
    assert_eq!(stats.hand_over_failed, stats.priority_hand_over);
    assert!(
        leader.raft.propose(leader.now, EntryKind::Session, Bytes::new(), None).is_ok(),
        "and continues to lead"
    );
}

#[test]
fn leadership_that_was_given_away_is_not_given_back_for_priority() {
    let mut cluster = Cluster::of_voters(3, &[5, 0, 0], Config::default());
    cluster.elect_first(1);
    cluster.run(100);
    cluster.transfer(1, Some(2)).unwrap();
    cluster.run(60_000);
    assert_eq!(cluster.leader(), Some(2), "an operator requested this leader");
    cluster.stop(2);
    let next = cluster.elect();
    cluster.restart(2);
    cluster.run(10_000);
    assert_eq!((next.is_some(), cluster.leader()), (true, Some(1)), "the request holds until the term ends");
}

fn timeout_now(term: u64, round: u64) -> PeerMessage {
    PeerMessage::TimeoutNow(TimeoutNow { term: Term(term), round: Round(round) })
}

/// Returns server 3, which follows server 1 in term 3.
fn single(kind: MemberKind) -> Single {
    let members = [(1, MemberKind::Voter, 0), (2, MemberKind::Voter, 0), (3, kind, 0)];
    let mut single = Single::new(3, Config::default(), Term(3), &members);
    // The promise that an earlier process may have made has expired.
    single.pass(300);
    let heartbeat = AppendEntries {
        term: Term(3),
        prev: EntryId::ZERO,
        leader_commit: Index(0),
        last_index: Index(0),
        time: ClusterTime(1),
        promise_ms: 0,
        round: Round(1),
        entries: Vec::new(),
    };
    single.hear(1, PeerMessage::AppendEntries(heartbeat));
    single
}
