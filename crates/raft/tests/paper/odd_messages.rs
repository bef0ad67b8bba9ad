//! Tests late, invalid and unusual messages (§10.2), and invalid settings.

use super::*;

#[test]
fn late_answers_are_harmless() {
    let mut machine = Machine::leader(Config::default(), 3, 0, 4, &[1, 2]);
    machine.persist();
    machine.hear(2, durable(3, 1, 3));
    assert_eq!(machine.raft.commit_index(), Index(0), "a reply of another term");
    machine.hear(2, durable(5, 1, 9));
    assert_eq!(machine.raft.commit_index(), Index(0), "an index that was never sent");
    let refusal = mismatch(5, 1, id(2, 1), EntryId::ZERO);
    assert_eq!(machine.hear(2, refusal), [], "a reply to nothing outstanding");
    machine.hear(2, durable(5, 1, 3));
    assert_eq!(machine.raft.commit_index(), Index(3));
}

// Threat: A message has absurd values.
#[test]
fn absurd_messages_are_ignored() {
    let max = id(u64::MAX, u64::MAX);
    let absurd = [
        append(3, id(1, 1), vec![entry(1, 3)], 0),
        append(3, id(1, 1), vec![entry(2, 2), entry(1, 3)], 0),
        append(3, id(1, 1), vec![entry(4, 2)], 0),
        append(3, id(0, 1), vec![], 0),
        append(3, id(1, 0), vec![], 0),
        append(3, id(3, u64::MAX), vec![], u64::MAX),
        append(3, id(3, u64::MAX), vec![entry(3, u64::MAX)], u64::MAX),
        append(u64::MAX, max, vec![], u64::MAX),
        append((1 << 33) + 3, id(1, 1), vec![], 0),
        request_vote(u64::MAX, max),
        pre_vote(u64::MAX, max),
        durable(u64::MAX, u64::MAX, u64::MAX),
        chunk(3, id(3, u64::MAX), 0, b"abcd", true),
        chunk(3, id(2, 9), u64::MAX, b"abcd", true),
        chunk(3, id(2, 9), 0, b"abcd", false),
        chunk(3, id(9, 9), 0, b"abcd", true),
        PeerMessage::TimeoutNow(TimeoutNow { term: Term(3), round: Round(u64::MAX) }),
    ];
    for message in absurd {
        let mut follower = Machine::follower(3, &[1]);
        let said = follower.hear(2, message.clone());
        assert_eq!(said, [], "{message:?}");
        assert_eq!(
            (follower.terms(), follower.raft.term(), follower.raft.commit_index()),
            (vec![1], Term(3), Index(0))
        );
        let mut leader = Machine::leader(Config::default(), 3, 0, 2, &[1]);
        leader.hear(2, message.clone());
        assert_eq!((leader.raft.role(), leader.raft.commit_index()), (Role::Leader, Index(0)), "{message:?}");
        for stranger in [1, 9] {
            let mut follower = Machine::follower(3, &[1]);
            assert_eq!(follower.hear(stranger, append(3, id(1, 1), vec![entry(3, 2)], 1)), []);
            assert_eq!((follower.terms(), follower.raft.leader()), (vec![1], None));
        }
    }
}

#[test]
fn a_second_leader_of_one_term_is_ignored() {
    let mut machine = Machine::follower(3, &[]);
    machine.hear(2, append(3, EntryId::ZERO, vec![entry(3, 1)], 0));
    machine.hear(3, append(3, EntryId::ZERO, vec![entry(2, 1)], 1));
    assert_eq!((machine.terms(), machine.raft.leader()), (vec![3], Some(server(2))));
    let mut leader = Machine::leader(Config::default(), 3, 0, 2, &[]);
    leader.hear(3, append(3, EntryId::ZERO, vec![entry(2, 1)], 1));
    assert_eq!((leader.raft.role(), leader.terms()), (Role::Leader, vec![3]));
}

#[test]
fn timeout_now_of_the_leader_campaigns_without_a_pre_vote() {
    let mut machine = Machine::follower(3, &[]);
    let message = PeerMessage::TimeoutNow(TimeoutNow { term: Term(3), round: Round(4) });
    machine.hear(2, append(3, EntryId::ZERO, vec![], 0));
    machine.hear(3, message.clone());
    assert_eq!(machine.raft.role(), Role::Follower);
    machine.hear(2, message);
    let asked = machine.persist();
    assert!(
        matches!(&asked[0], PeerMessage::RequestVote(m) if m.term == Term(4) && m.transfer == Some(Round(4)))
    );
}

#[test]
fn settings_are_validated() {
    let broken = Config { heartbeat: Duration::from_millis(200), ..Config::default() };
    assert!(broken.validate().is_err());
    let range = (Duration::from_millis(300), Duration::from_millis(300));
    assert!(Config { election_timeout: range, ..Config::default() }.validate().is_err());
    assert!(Config { append_bytes: 0, ..Config::default() }.validate().is_err());
    assert_eq!(Config::default().validate(), Ok(()));
}
