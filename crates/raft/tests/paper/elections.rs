//! Tests pre-vote (§9.6), check-quorum (§6.2), leader stickiness (§4.2.3), the first entry of a term, and
//! what happens when the connection to the leader closes (R1, R4).

use super::*;

#[test]
fn r1_pre_vote_changes_nothing_and_echoes_the_term() {
    let mut machine = Machine::follower(3, &[1, 3]);
    let reply = pre_vote_reply(&machine.hear(2, pre_vote(4, id(3, 2))));
    assert_eq!(reply, PreVoteReply { asked: Term(4), granted: true, current: Term(3), sticky: false });
    assert!(
        !pre_vote_reply(&machine.hear(3, pre_vote(4, id(3, 1)))).granted,
        "the candidate's log is shorter"
    );
    assert!(!pre_vote_reply(&machine.hear(3, pre_vote(3, id(3, 9)))).granted, "the term is not later");
    assert!(machine.write.is_none() && machine.raft.term() == Term(3));
}

#[test]
fn r1_a_refused_pre_candidate_learns_a_later_term() {
    let mut machine = Machine::follower(3, &[]);
    machine.pass(700);
    let reply = PreVoteReply { asked: Term(4), granted: false, current: Term(8), sticky: false };
    machine.hear(2, PeerMessage::PreVoteReply(reply));
    assert_eq!((machine.raft.role(), machine.raft.term()), (Role::Follower, Term(8)));
}

#[test]
fn r1_a_server_that_is_cut_off_does_not_raise_its_term() {
    let mut machine = Machine::follower(3, &[]);
    for _ in 0..100 {
        machine.pass(700);
    }
    assert_eq!((machine.raft.role(), machine.raft.term()), (Role::PreCandidate, Term(3)));
}

#[test]
fn r1_a_follower_that_hears_a_leader_votes_for_no_other_server() {
    let mut machine = Machine::follower(3, &[]);
    machine.hear(2, append(3, EntryId::ZERO, vec![], 0));
    machine.pass(250);
    let reply = pre_vote_reply(&machine.hear(3, pre_vote(4, id(3, 9))));
    assert!(reply.sticky && !reply.granted);
    assert_eq!(vote(&machine.hear(3, request_vote(4, id(3, 9)))), Some(false));
    assert_eq!(machine.raft.term(), Term(3), "the later term is not adopted");
    let transfer = RequestVote { term: Term(4), last: id(3, 9), transfer: Some(Round(1)) };
    machine.hear(3, PeerMessage::RequestVote(transfer));
    assert_eq!(vote(&machine.persist()), Some(true), "the leader has handed over (§3.10)");
}

#[test]
fn r1_a_leader_with_a_quorum_is_sticky_and_without_one_gives_up() {
    let mut machine = Machine::leader(Config::default(), 5, 0, 0, &[]);
    machine.persist();
    for round in 1..20 {
        machine.pass(50);
        machine.hear(2, durable(1, round, 0));
        machine.hear(3, durable(1, round, 0));
        assert!(!pre_vote_reply(&machine.hear(5, pre_vote(2, id(1, 9)))).granted);
    }
    for _ in 0..5 {
        machine.pass(50);
        machine.hear(2, durable(1, 1, 0));
    }
    assert_eq!(machine.raft.role(), Role::Leader);
    machine.pass(50);
    assert_eq!((machine.raft.role(), machine.raft.term()), (Role::Follower, Term(1)));
    assert_eq!(machine.raft.stats().check_quorum_step_down, 1);
}

#[test]
fn r1_a_leader_begins_with_an_entry_of_its_term() {
    let machine = Machine::leader(Config::default(), 3, 0, 4, &[1]);
    let first = machine.raft.entry(Index(2)).unwrap();
    assert_eq!((first.id, first.kind), (id(5, 2), EntryKind::NoOp));
    assert!(!machine.raft.is_established());
}

#[test]
fn r4_only_the_leaders_link_lifts_stickiness() {
    let mut machine = Machine::follower(3, &[]);
    machine.hear(2, append(3, EntryId::ZERO, vec![], 0));
    machine.input(Input::LinkClosed { from: server(3) });
    machine.pass(31);
    assert_eq!(machine.raft.role(), Role::Follower);
    machine.input(Input::LinkClosed { from: server(2) });
    assert!(pre_vote_reply(&machine.hear(3, pre_vote(4, id(3, 9)))).granted);
    machine.pass(31);
    assert_eq!((machine.raft.role(), machine.raft.term()), (Role::PreCandidate, Term(3)));
    let refused = PreVoteReply { asked: Term(4), granted: false, current: Term(3), sticky: true };
    machine.hear(3, PeerMessage::PreVoteReply(refused));
    assert_eq!(machine.pass(31).len(), 2, "both servers get another request");
    machine.hear(2, append(3, EntryId::ZERO, vec![], 0));
    assert_eq!(machine.raft.role(), Role::Follower);
    assert!(
        pre_vote_reply(&machine.hear(3, pre_vote(4, id(3, 9)))).sticky,
        "a heartbeat restores stickiness"
    );
    assert_eq!(machine.pass(100), [], "a heartbeat ends the early pre-votes");
}
