//! Tests entries that record a leader's decision (R8), reads (§6.4, Q3, Q4) and cluster time (T1).

use super::*;

#[test]
fn r8_a_decision_of_another_term_is_refused() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 4, &[]);
    let now = machine.now;
    let propose =
        |raft: &mut Raft, term| raft.propose(now, EntryKind::Session, Bytes::new(), Some(Term(term)));
    assert_eq!(propose(&mut machine.raft, 4), Err(Refused::StaleTerm));
    assert_eq!(propose(&mut machine.raft, 5), Ok(id(5, 2)));
    let mut follower = Machine::follower(5, &[]);
    assert_eq!(propose(&mut follower.raft, 5), Err(Refused::NotLeader { leader: None }));
}

#[test]
fn q3_a_read_waits_for_the_first_entry_of_the_term_and_for_a_round_begun_afterwards() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 0, &[]);
    machine.raft.read(machine.now, 7).unwrap();
    machine.drain();
    machine.hear(2, durable(1, 1, 0));
    machine.persist();
    assert_eq!(machine.raft.stats().read_waited_for_own_term, 1);
    machine.outputs.clear();
    machine.hear(2, durable(1, 1, 1));
    assert_eq!(machine.raft.round(), Round(2), "the round began when the entry was committed");
    assert!(!machine.outputs.iter().any(|output| matches!(output, Output::ReadsReady { .. })));
    let outputs = machine.input(Input::Received { from: server(3), message: durable(1, 2, 0) });
    let ready = Output::ReadsReady { reads: vec![7], index: Index(1), lease: false };
    let confirmed = Output::RoundConfirmed { term: Term(1), round: Round(2) };
    assert_eq!(outputs[..2], [confirmed, ready]);
}

#[test]
fn q3_reads_of_one_drain_share_a_round_and_an_older_answer_confirms_none() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 0, &[]);
    machine.persist();
    machine.hear(2, durable(1, 1, 1));
    (1..=3).for_each(|read| machine.raft.read(machine.now, read).unwrap());
    machine.drain();
    assert_eq!(machine.raft.counters().read_rounds, 1);
    machine.hear(2, durable(1, 1, 1));
    machine.hear(3, durable(1, 99, 1));
    assert_eq!(
        machine.raft.counters().reads_confirmed,
        0,
        "neither an old round nor one that never began counts"
    );
    machine.hear(3, durable(1, machine.raft.round().0, 1));
    assert_eq!(machine.raft.counters().reads_confirmed, 3);
}

#[test]
fn q3_reads_of_a_deposed_leader_fail() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 0, &[]);
    machine.raft.read(machine.now, 1).unwrap();
    machine.drain();
    let outputs =
        machine.input(Input::Received { from: server(2), message: append(2, EntryId::ZERO, vec![], 0) });
    assert!(outputs.contains(&Output::ReadsFailed { reads: vec![1] }));
    assert_eq!(machine.raft.read(machine.now, 2), Err(Refused::NotLeader { leader: Some(server(2)) }));
}

#[test]
fn q4_a_follower_is_fresh_while_it_hears_the_leader_and_has_applied_its_commit_index() {
    let mut machine = Machine::follower(1, &[]);
    let age = Duration::from_millis(100);
    machine.hear(2, append(1, EntryId::ZERO, vec![entry(1, 1)], 2));
    assert!(!machine.raft.is_fresh(machine.now, age), "2 is not here");
    machine.hear(2, append(1, id(1, 1), vec![entry(1, 2)], 2));
    assert!(machine.raft.is_fresh(machine.now, age));
    machine.pass(101);
    assert!(!machine.raft.is_fresh(machine.now, age));
}

#[test]
fn t1_a_new_leader_starts_from_the_latest_time_it_knows() {
    // The last entry is uncommitted and has time 20.
    let machine = Machine::leader(Config::default(), 3, 0, 1, &[1, 1]);
    assert_eq!(machine.raft.entry(Index(3)).unwrap().time, ClusterTime(20));
    // A heartbeat carried time 1000.
    let mut machine = Machine::follower(1, &[1, 1]);
    machine.hear(2, append(1, id(1, 2), vec![], 0));
    machine.campaign();
    machine.persist();
    let reply = RequestVoteReply { term: Term(2), asked: Term(2), granted: true };
    machine.hear(2, PeerMessage::RequestVoteReply(reply));
    assert_eq!(machine.raft.entry(Index(3)).unwrap().time, ClusterTime(1_000));
    // The time stands still until the leader has applied its no-op.
    machine.pass(30);
    assert_eq!(machine.raft.cluster_time(machine.now), ClusterTime(1_000));
    machine.persist();
    machine.hear(2, durable(2, 1, 3));
    machine.drain();
    machine.pass(40);
    propose(&mut machine).unwrap();
    assert_eq!(machine.raft.entry(Index(4)).unwrap().time, ClusterTime(1_040));
}
