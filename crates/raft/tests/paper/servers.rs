//! Tests the rules in Figure 3.1 for followers, candidates and leaders.

use super::*;

#[test]
fn all_servers_1_what_is_committed_is_handed_on_once_and_in_order() {
    let mut machine = Machine::follower(1, &[]);
    machine.hear(2, append(1, EntryId::ZERO, vec![entry(1, 1), entry(1, 2)], 1));
    machine.hear(2, append(1, id(1, 2), vec![entry(1, 3)], 3));
    machine.hear(2, append(1, id(1, 3), vec![], 3));
    let handed = machine.outputs.iter().filter_map(|output| match output {
        Output::Committed { entries } => Some(entries.iter().map(|e| e.id.index.0).collect::<Vec<_>>()),
        _ => None,
    });
    assert_eq!(handed.collect::<Vec<_>>(), [vec![1], vec![2, 3]]);
}

#[test]
fn all_servers_2_a_later_term_makes_a_follower() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 4, &[]);
    let outcome = AppendOutcome::StaleTerm;
    let reply = AppendEntriesReply { term: Term(9), round: Round(0), room: true, abstains: false, outcome };
    machine.hear(2, PeerMessage::AppendEntriesReply(reply));
    assert_eq!((machine.raft.role(), machine.raft.term()), (Role::Follower, Term(9)));
}

#[test]
fn followers_2_without_a_leader_for_an_election_timeout_they_campaign() {
    let mut machine = Machine::follower(1, &[]);
    for _ in 0..20 {
        machine.pass(100);
        machine.hear(2, append(1, EntryId::ZERO, vec![], 0));
    }
    assert_eq!((machine.raft.role(), machine.raft.leader()), (Role::Follower, Some(server(2))));
    machine.pass(299);
    assert_eq!(machine.raft.role(), Role::Follower);
    machine.pass(302);
    assert_eq!((machine.raft.role(), machine.raft.leader()), (Role::PreCandidate, None));
}

#[test]
fn candidates_lead_with_a_quorum_and_yield_to_a_leader_of_their_term() {
    let mut machine = Machine::with(Config::default(), 1, configuration(5, 0), 0, vec![]);
    machine.campaign();
    machine.persist();
    let granted = |asked| RequestVoteReply { term: Term(1), asked: Term(asked), granted: true };
    machine.hear(2, PeerMessage::RequestVoteReply(granted(1)));
    machine.hear(2, PeerMessage::RequestVoteReply(granted(1)));
    machine.hear(3, PeerMessage::RequestVoteReply(granted(0)));
    assert_eq!(
        machine.raft.role(),
        Role::Candidate,
        "neither a repeated vote nor one of another term counts"
    );
    machine.hear(4, append(1, EntryId::ZERO, vec![], 0));
    assert_eq!((machine.raft.role(), machine.raft.leader()), (Role::Follower, Some(server(4))));
    machine.hear(3, PeerMessage::RequestVoteReply(granted(1)));
    assert_eq!(machine.raft.role(), Role::Follower);
}

#[test]
fn leaders_4_commit_by_counting_only_what_is_of_their_term() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 2, &[1, 2, 2]);
    machine.hear(2, durable(3, 1, 3));
    machine.hear(3, durable(3, 1, 3));
    assert_eq!(machine.raft.commit_index(), Index(0));
    assert!(machine.raft.stats().old_term_entry_on_majority_uncommitted > 0);
    machine.hear(2, durable(3, 1, 4));
    machine.persist();
    assert_eq!(machine.raft.commit_index(), Index(4));
}
