//! Tests lease reads, and the followers' promises not to elect another leader, on which a lease depends.
//!
//! There is one test for each part of the rule, and one for each related bug in other implementations.
//! `directed::leadership` covers clock drift and closed connections.

use std::time::Duration;

use atomix_protocol::peer::*;
use atomix_protocol::{ClusterTime, EntryId, Index, LocalTime, MemberKind, Round, ServerId, Term};
use atomix_raft::{Config, ConfigError, Input, Output, Role};

use super::single::{Single, append_reply, later_term};
use crate::support::Cluster;

const PROMISE: Duration = Duration::from_millis(300);

fn config() -> Config {
    Config { promise: PROMISE, ..Config::default() }
}

fn led(config: Config) -> Cluster {
    super::led(Cluster::of_voters(3, &[], config))
}

fn holds(cluster: &Cluster, id: u64) -> bool {
    cluster.raft(id).lease_holds(cluster.local(id))
}

fn by_lease(cluster: &Cluster) -> Vec<bool> {
    cluster.answered.iter().map(|(_, lease)| *lease).collect()
}

#[test]
fn a_read_by_lease_costs_no_message() {
    let mut cluster = led(config());
    for _ in 0..100 {
        cluster.read_next(1).unwrap();
    }
    assert_eq!((by_lease(&cluster), cluster.take_sent()), (vec![true; 100], vec![]));
    assert_eq!(cluster.raft(1).stats().read_by_lease, 100);
}

// Rule: R3
#[test]
fn without_a_promise_there_is_no_lease() {
    let mut cluster = led(Config::default());
    cluster.read_next(1).unwrap();
    cluster.run(1);
    assert_eq!((by_lease(&cluster), holds(&cluster, 1)), (vec![false], false));
}

#[test]
fn a_lease_lasts_as_long_as_the_drift_allows_from_the_last_round_that_a_quorum_answered() {
    let mut cluster = led(config());
    cluster.isolate(1);
    let length = 300 * 95 / 105;
    cluster.run(length - 50);
    assert!(holds(&cluster, 1), "the last round is at most a heartbeat old");
    cluster.run(51);
    assert!(!holds(&cluster, 1));
    let _ = cluster.read_next(1);
    assert!(by_lease(&cluster).is_empty());
}

#[test]
fn a_new_leader_waits_for_its_first_entry_all_the_same() {
    let mut cluster = led(config());
    // Heartbeats are answered at once, but entries are not. So server 2 has a lease before it has committed
    // anything.
    [1, 3].into_iter().for_each(|id| cluster.hang(id, true));
    cluster.propose(1, "command").unwrap();
    cluster.run(20);
    cluster.stop(1);
    cluster.restart(1);
    [1, 3].into_iter().for_each(|id| cluster.hang(id, false));
    let next = cluster.elect().expect("somebody leads");
    cluster.read_next(next).unwrap();
    cluster.run(50);
    let mut leader = one_of_three(1, config(), Term(0));
    leader.lead();
    leader.answer(2, Index(0));
    assert!(leader.raft.lease_holds(leader.now));
    leader.raft.read(leader.now, 7).unwrap();
    assert!(!leader.drain().iter().any(|output| matches!(output, Output::ReadsReady { .. })));
    leader.answer(2, Index(1));
    assert_eq!(leader.raft.commit_index(), Index(1));
}

// Promises of a follower.

/// Returns a follower of server 1 in term 3 that has promised 300 ms in round 5.
fn promised() -> Single {
    let mut machine = one_of_three(3, Config::default(), Term(3));
    machine.now = machine.now + PROMISE;
    let said = machine.hear(1, append(3, 5, 300));
    assert!(matches!(
        said[..],
        [PeerMessage::AppendEntriesReply(AppendEntriesReply { round: Round(5), .. })]
    ));
    machine
}

fn request(term: u64, transfer: Option<u64>) -> PeerMessage {
    let term = Term(term);
    let last = EntryId::new(Term(3), Index(9));
    PeerMessage::RequestVote(RequestVote { term, last, transfer: transfer.map(Round) })
}

fn pre_vote(term: u64) -> PeerMessage {
    PeerMessage::PreVote(PreVote { term: Term(term), last: EntryId::new(Term(3), Index(9)) })
}

fn granted(said: &[PeerMessage]) -> bool {
    said.iter().any(|message| {
        matches!(
            message,
            PeerMessage::RequestVoteReply(RequestVoteReply { granted: true, .. })
                | PeerMessage::PreVoteReply(PreVoteReply { granted: true, .. })
        )
    })
}

// Rule: R3
#[test]
fn within_a_promise_a_follower_grants_no_vote_or_pre_vote() {
    // No server gets a vote, not even the leader itself, and whatever the term of its request.
    for (from, message) in [
        (2, pre_vote(4)),
        (2, request(4, None)),
        (1, pre_vote(4)),
        (1, request(4, None)),
        (2, request(9, None)),
    ] {
        let mut machine = promised();
        machine.input(Input::LinkClosed { from: ServerId(1) });
        machine.pass(299);
        assert!(!granted(&machine.hear(from, message.clone())), "{from} {message:?}");
        assert_eq!((machine.raft.term(), machine.raft.stats().promise_kept), (Term(3), 1));
        machine.pass(1);
        assert!(granted(&machine.hear(from, message.clone())), "{from} {message:?}");
    }
    let mut machine = promised();
    machine.hear(2, later_term());
    assert_eq!(machine.raft.term(), Term(7));
    assert!(!granted(&machine.hear(2, request(7, None))), "a promise outlives the term");
}

// Rule: R3
#[test]
fn within_a_promise_a_follower_does_not_campaign() {
    let mut machine = promised();
    machine.input(Input::LinkClosed { from: ServerId(1) });
    for _ in 0..299 {
        machine.pass(1);
        assert_eq!(machine.raft.role(), Role::Follower);
    }
    machine.pass(31);
    assert_eq!(machine.raft.role(), Role::PreCandidate, "the early pre-vote starts when the promise ends");
}

// Rule: R3
#[test]
fn a_process_that_comes_up_keeps_what_the_one_before_may_have_promised() {
    let mut machine = one_of_three(3, Config::default(), Term(3));
    machine.pass(299);
    assert!(!granted(&machine.hear(2, request(4, None))) && !granted(&machine.hear(2, pre_vote(4))));
    assert!(
        !granted(&machine.hear(2, request(4, Some(u64::MAX - 1)))),
        "no round of that term lifts the assumed promise"
    );
    machine.pass(1);
    assert!(granted(&machine.hear(2, request(4, None))));
    let mut fresh = one_of_three(3, Config::default(), Term(0));
    assert!(granted(&fresh.hear(2, pre_vote(1))), "a server without a term has promised nothing");
}

/// The promise that an earlier process may have made ends once. New promises do not extend it, so it delays
/// no transfer.
// Rule: R3
#[test]
fn a_follower_that_restarted_under_leases_takes_over_at_once() {
    let config = Config { promise: Duration::from_millis(200), ..Config::default() };
    for restarted in [0, 2, 3] {
        let mut cluster = led(config.clone());
        if restarted > 0 {
            cluster.stop(restarted);
            cluster.run(20);
            cluster.restart(restarted);
        }
        cluster.run(10_000);
        if restarted == 3 {
            cluster.propose(1, "command").unwrap();
            cluster.run(10);
        }
        assert_eq!(cluster.transfer(1, Some(2)), Ok(ServerId(2)));
        cluster.run(40);
        assert_eq!(cluster.leader(), Some(2), "{restarted} had restarted");
    }
}

/// etcd-io/etcd#12704: a heartbeat after the TimeoutNow renewed the lease, and the successor was elected
/// during that lease.
#[test]
fn etcd_12704_a_timeout_now_lifts_promises_through_the_round_it_names() {
    for (named, expected) in [(4, false), (5, true), (6, true)] {
        let mut machine = promised();
        assert_eq!(granted(&machine.hear(2, request(4, Some(named)))), expected, "round {named}");
    }
    // The same for the successor's own promise.
    for (named, expected) in [(4, Role::Follower), (5, Role::Candidate)] {
        let mut machine = promised();
        machine.hear(1, PeerMessage::TimeoutNow(TimeoutNow { term: Term(3), round: Round(named) }));
        assert_eq!(machine.raft.role(), expected, "round {named}");
    }
}

// Rule: R3
#[test]
fn a_promise_that_could_not_be_kept_across_a_restart_is_not_made() {
    let mut machine = promised();
    let answer = |round, outcome| append_reply(Term(3), Round(round), outcome);
    let durable = AppendOutcome::Durable(Index(0));
    let unpromised = AppendOutcome::Unpromised;
    let said = machine.hear(1, append(3, 6, 301));
    assert_eq!(
        said,
        [answer(6, unpromised), answer(5, durable.clone())],
        "the follower still confirms the round"
    );
    assert_eq!(machine.hear(1, append(3, 6, 301)), [answer(5, durable)], "the round was confirmed before");
    assert_eq!(machine.raft.stats().promise_too_long, 2);
    let config = Config { promise: Duration::from_millis(301), ..Config::default() };
    assert_eq!(config.validate(), Err(ConfigError::PromiseTooLong));
    let config = Config { drift_ppm: 1_000_000, ..Config::default() };
    assert_eq!(config.validate(), Err(ConfigError::DriftTooLarge));
}

// The lease of a leader.

// Rule: R3
#[test]
fn a_snapshot_chunk_promises_nothing() {
    let mut leader = one_of_three(1, config(), Term(0));
    leader.lead();
    leader.answer(2, Index(1));
    let until = leader.raft.lease_until().expect("a lease");
    leader.pass(50);
    let outcome = InstallOutcome::Next(0);
    let term = leader.raft.term();
    let round = leader.raft.round();
    let reply = InstallSnapshotReply { term, round, last: EntryId::ZERO, outcome };
    leader.hear(2, PeerMessage::InstallSnapshotReply(reply));
    assert_eq!(leader.raft.lease_until(), Some(until));
    leader.answer(2, Index(1));
    assert_eq!(leader.raft.lease_until(), Some(until + Duration::from_millis(50)));
}

/// Followers with shorter timeouts than the leader decline the promise. They still confirm reads and rounds.
// Rule: R3
#[test]
fn a_promise_that_is_refused_extends_no_lease_and_holds_up_no_read() {
    let mut leader = one_of_three(1, config(), Term(0));
    leader.lead();
    let term = leader.raft.term();
    let outcome = AppendOutcome::Durable(Index(1));
    let durable = append_reply(term, Round(0), outcome);
    leader.hear(2, durable.clone());
    leader.raft.read(leader.now, 7).unwrap();
    leader.drain();
    let round = leader.raft.round();
    leader.hear(2, append_reply(term, round, AppendOutcome::Unpromised));
    assert!(leader.last.contains(&Output::RoundConfirmed { term, round }));
    assert!(leader.last.contains(&Output::ReadsReady { reads: vec![7], index: Index(1), lease: false }));
    leader.hear(2, durable);
    assert_eq!(leader.raft.lease_until(), None);
}

// Rule: R3
#[test]
fn a_lease_counts_from_the_sending_of_a_round() {
    let mut leader = one_of_three(1, config(), Term(0));
    leader.lead();
    let sent = leader.now;
    leader.now = leader.now + Duration::from_millis(40);
    leader.answer(2, Index(1));
    let length = Duration::from_micros(300_000 * 950_000 / 1_050_000);
    assert_eq!(leader.raft.lease_until(), Some(sent + length));
}

/// databendlabs/openraft#1747: a transfer did not end the lease. The old leader then answered reads without
/// the new leader's entries.
#[test]
fn openraft_1747_a_lease_that_outlives_a_transfer() {
    let mut cluster = led(config());
    // The old leader does not hear the new one, whose entries are committed without it.
    [2, 3].into_iter().for_each(|other| cluster.cut(other, 1));
    cluster.transfer(1, Some(2)).unwrap();
    assert!(!holds(&cluster, 1));
    for _ in 0..400 {
        cluster.run(1);
        let _ = cluster.read_next(1);
        let _ = cluster.propose(2, "command");
    }
    assert_eq!(cluster.leader(), Some(2));
    assert!(cluster.committed() > Index(100));
}

#[test]
fn a_lease_that_was_given_up_resumes_with_a_fresh_round() {
    let mut cluster = led(config());
    cluster.hold(1, 3);
    cluster.transfer(1, Some(3)).unwrap();
    cluster.run(599);
    assert!(!holds(&cluster, 1), "although server 2 keeps answering");
    cluster.read_next(1).unwrap();
    cluster.run(1);
    assert_eq!(by_lease(&cluster), [false]);
    cluster.run(150);
    assert_eq!((cluster.failed_transfers.len(), holds(&cluster, 1)), (1, true));
    // The TimeoutNow for server 3 arrives now. Server 2 and the leader have made newer promises, which still
    // bind them.
    let before = cluster.raft(1).term();
    cluster.release(1, 3);
    for _ in 0..2_000 {
        cluster.run(1);
        let _ = cluster.read_next(1);
        let _ = cluster.leader().map(|leader| cluster.propose(leader, "command"));
    }
    assert!(cluster.raft(1).term() >= before);
}

/// Found by the simulator (seed 13514): a heartbeat after the TimeoutNow made all followers promise again,
/// so the successor never got a vote.
#[test]
fn promises_do_not_hold_up_a_hand_over() {
    let mut cluster = Cluster::of_voters(5, &[0, 5, 0, 0, 0], config());
    cluster.elect_first(1);
    cluster.run(3_500);
    assert_eq!(cluster.leader(), Some(2));
    // Heartbeats are sent while the TimeoutNow is in flight.
    cluster.hold(2, 3);
    assert_eq!(cluster.transfer(2, Some(3)), Ok(ServerId(3)));
    cluster.run(200);
    cluster.release(2, 3);
    cluster.run(5);
    assert_eq!(cluster.leader(), Some(3));
}

// Rule: R3
#[test]
fn a_leader_that_told_another_to_campaign_asks_for_no_promise() {
    let mut leader = one_of_three(1, config(), Term(0));
    leader.lead();
    [2, 3].into_iter().for_each(|from| leader.answer(from, Index(1)));
    leader.raft.transfer(leader.now, Some(ServerId(2))).expect("it begins");
    assert_eq!(promises(&leader.drain()), Vec::<u32>::new(), "a TimeoutNow");
    for _ in 0..11 {
        leader.pass(50);
        assert_eq!(promises(&leader.last), [0, 0]);
        [2, 3].into_iter().for_each(|from| leader.answer(from, Index(1)));
        assert_eq!(leader.raft.lease_until(), None, "there is no lease without promises");
    }
    leader.pass(50);
    assert_eq!(leader.raft.lease_until(), None);
    assert_eq!(promises(&leader.last), [300, 300], "the transfer failed, so promises are requested again");
    leader.answer(2, Index(1));
    assert!(leader.raft.lease_holds(leader.now));
}

/// Returns the promises that the messages request, in milliseconds.
fn promises(outputs: &[Output]) -> Vec<u32> {
    let appends = outputs.iter().filter_map(|output| match output {
        Output::Send { message: PeerMessage::AppendEntries(append), .. } => Some(append.promise_ms),
        _ => None,
    });
    appends.collect()
}

/// etcd-io/raft#397 and etcd-io/etcd#20418: after a pause, a leader answered reads from outdated knowledge.
#[test]
fn etcd_raft_397_a_leader_that_stood_still_answers_nothing_by_lease() {
    let mut cluster = led(config());
    cluster.pause(1, true);
    let next = cluster.elect_but(1).expect("another is elected");
    cluster.propose(next, "command").unwrap();
    cluster.run(5);
    cluster.pause(1, false);
    for _ in 0..50 {
        let _ = cluster.read_next(1);
        cluster.run(1);
    }
    assert!(!by_lease(&cluster).contains(&true), "{:?}", cluster.answered);
}

/// sofastack/sofa-jraft#26, #34: leases used the wall clock, which was set back. This crate has no wall
/// clock. A time before an earlier one extends no lease either.
#[test]
fn sofa_jraft_26_a_clock_that_runs_back_extends_no_lease() {
    let mut leader = one_of_three(1, config(), Term(0));
    leader.lead();
    leader.answer(2, Index(1));
    let until = leader.raft.lease_until();
    leader.pass(50);
    leader.now = LocalTime::from_millis(1_000);
    leader.answer(2, Index(1));
    leader.raft.read(leader.now, 1).unwrap();
    leader.drain();
    leader.answer(2, Index(1));
    assert!(leader.raft.lease_until() <= until.map(|until| until + Duration::from_millis(50)));
}

/// atomix/copycat PR 283: a server checked that it led before it read the state, and not afterwards.
#[test]
fn copycat_283_the_lease_is_looked_at_after_the_read() {
    let mut leader = one_of_three(1, config(), Term(0));
    leader.lead();
    leader.answer(2, Index(1));
    leader.raft.read(leader.now, 7).unwrap();
    let ready = |lease| Output::ReadsReady { reads: vec![7], index: Index(1), lease };
    assert!(leader.drain().contains(&ready(true)));
    // The caller reads the state, pauses, and then reads the clock again.
    leader.now = leader.now + Duration::from_millis(290);
    assert!(!leader.raft.lease_holds(leader.now));
    leader.raft.read_by_round(leader.now, 7).unwrap();
    let outputs = leader.drain();
    assert!(!outputs.contains(&ready(true)));
    leader.answer(2, Index(1));
    assert!(leader.last.contains(&ready(false)));
}

#[test]
fn a_read_that_insists_on_a_round_gets_one() {
    let mut leader = one_of_three(1, config(), Term(0));
    leader.lead();
    leader.answer(2, Index(1));
    assert!(leader.raft.lease_holds(leader.now));
    leader.raft.read_by_round(leader.now, 7).unwrap();
    assert!(!leader.drain().iter().any(|output| matches!(output, Output::ReadsReady { .. })));
    leader.hear(2, later_term());
    assert!(leader.last.contains(&Output::ReadsFailed { reads: vec![7] }));
    assert!(leader.raft.read_by_round(leader.now, 8).is_err());
}

#[test]
fn a_deposed_leader_keeps_to_its_lease() {
    let mut leader = one_of_three(1, config(), Term(0));
    leader.lead();
    leader.answer(2, Index(1));
    leader.hear(3, later_term());
    assert_eq!((leader.raft.role(), leader.raft.lease_until()), (Role::Follower, None));
    let ask = || PeerMessage::RequestVote(RequestVote { term: Term(8), last: leader_log(), transfer: None });
    assert!(!granted(&leader.hear(3, ask())), "the old leader keeps its own lease as a promise");
    leader.now = leader.now + PROMISE;
    assert!(granted(&leader.hear(3, ask())));
}

fn leader_log() -> EntryId {
    EntryId::new(Term(7), Index(9))
}

#[test]
fn a_leader_with_a_lease_gives_way_to_no_vote_that_a_stale_timeout_now_caused() {
    let mut leader = one_of_three(1, config(), Term(0));
    leader.lead();
    leader.answer(2, Index(1));
    let ask = RequestVote { term: Term(2), last: leader_log(), transfer: Some(Round(1)) };
    assert!(!granted(&leader.hear(3, PeerMessage::RequestVote(ask))));
    assert_eq!((leader.raft.role(), leader.raft.term()), (Role::Leader, Term(1)));
}

fn append(term: u64, round: u64, promise_ms: u32) -> PeerMessage {
    PeerMessage::AppendEntries(AppendEntries {
        term: Term(term),
        prev: EntryId::ZERO,
        leader_commit: Index(0),
        last_index: Index(0),
        time: ClusterTime(1),
        promise_ms,
        round: Round(round),
        entries: Vec::new(),
    })
}

/// Returns one of three servers as it starts.
fn one_of_three(id: u64, config: Config, term: Term) -> Single {
    Single::new(id, config, term, &[1, 2, 3].map(|id| (id, MemberKind::Voter, 0)))
}
