//! Tests that state is durable before a server sends any message that depends on it (§3.8, §10.2.1, R2).

use super::*;

#[test]
fn r2_term_and_vote_are_durable_before_the_vote_is_answered() {
    let mut machine = Machine::follower(3, &[]);
    assert_eq!(machine.hear(2, request_vote(4, EntryId::ZERO)), []);
    let hard_state = HardState { term: Term(4), voted_for: Some(server(2)) };
    assert_eq!(machine.write.as_ref().unwrap().1.hard_state, Some(hard_state));
    assert_eq!(vote(&machine.persist()), Some(true));
}

#[test]
fn r2_a_candidate_asks_and_counts_itself_when_its_own_vote_is_durable() {
    let mut machine = Machine::with(Config::default(), 1, configuration(2, 0), 0, vec![]);
    machine.campaign();
    assert!(
        !machine
            .outputs
            .iter()
            .any(|o| matches!(o, Output::Send { message: PeerMessage::RequestVote(_), .. }))
    );
    let reply = RequestVoteReply { term: Term(1), asked: Term(1), granted: true };
    machine.hear(2, PeerMessage::RequestVoteReply(reply));
    assert_eq!(machine.raft.role(), Role::Candidate, "one of two votes: its own is not durable yet");
    machine.persist();
    assert_eq!(machine.raft.role(), Role::Leader);
}

#[test]
fn r2_an_answer_that_waits_dies_with_its_term() {
    let mut machine = Machine::follower(3, &[]);
    machine.hear(2, request_vote(4, EntryId::ZERO));
    machine.hear(3, request_vote(5, EntryId::ZERO));
    assert_eq!(machine.persist(), [], "the vote of term 4 is durable, but term 5 is not");
    let said = machine.persist();
    assert_eq!(said.len(), 1);
    assert!(matches!(&said[0], PeerMessage::RequestVoteReply(r) if r.asked == Term(5) && r.granted));
}

#[test]
fn r2_entries_are_acknowledged_when_durable_and_heartbeats_at_once() {
    let mut machine = Machine::follower(1, &[1]);
    machine.hear(2, append(1, id(1, 1), vec![], 0));
    assert_eq!(machine.hear(2, append(1, id(1, 1), vec![entry(1, 2)], 0)), [], "not durable");
    let at_once = machine.hear(2, append(1, id(1, 2), vec![], 0));
    assert_eq!(append_outcomes(&at_once), [AppendOutcome::Durable(Index(1))]);
    assert_eq!(append_outcomes(&machine.persist()), [AppendOutcome::Durable(Index(2))]);
}

#[test]
fn r2_only_what_agrees_with_this_leader_is_acknowledged() {
    let mut machine = Machine::follower(1, &[1, 1, 1]);
    let said = machine.hear(2, append(1, id(1, 1), vec![], 0));
    assert_eq!(append_outcomes(&said), [AppendOutcome::Durable(Index(1))], "2 and 3 may be another leader's");
}

#[test]
fn r2_a_leader_counts_its_own_copy_when_it_is_durable() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 0, &[]);
    machine.hear(2, durable(1, 1, 1));
    assert_eq!(machine.raft.commit_index(), Index(0));
    machine.persist();
    assert_eq!(machine.raft.commit_index(), Index(1));
}

#[test]
fn r2_a_commit_does_not_need_the_leaders_own_copy() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 0, &[]);
    machine.hear(2, durable(1, 1, 1));
    machine.hear(3, durable(1, 1, 1));
    assert_eq!((machine.raft.commit_index(), machine.raft.durable_index()), (Index(1), Index(0)));
}

// Rule: D2
#[test]
fn replication_leaves_before_the_own_write_and_one_write_is_outstanding() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 0, &[]);
    machine.persist();
    machine.hear(2, durable(1, 1, 1));
    machine.outputs.clear();
    propose(&mut machine).unwrap();
    let place = |wanted: fn(&Output) -> bool| machine.outputs.iter().position(wanted);
    let sent = place(|o| matches!(o, Output::Send { message: PeerMessage::AppendEntries(_), .. }));
    assert!(sent.unwrap() < place(|o| matches!(o, Output::Write { .. })).unwrap());
    propose(&mut machine).unwrap();
    propose(&mut machine).unwrap();
    assert_eq!(machine.write.as_ref().unwrap().1.entries.len(), 1);
    machine.persist();
    assert_eq!(machine.write.as_ref().unwrap().1.entries.len(), 2);
}
