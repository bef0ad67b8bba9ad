//! Tests how a server reacts to a leader that is missing committed entries.

use super::*;

const TERMS: [u64; 4] = [1, 3, 3, 3];

/// A follower of server 2 in term 3. All entries but the last are committed.
fn follower() -> Machine {
    let mut machine = Machine::follower(3, &TERMS);
    machine.hear(2, append(3, id(3, 4), vec![], 3));
    machine
}

/// The leader of term 3, with the same log.
fn leader() -> Machine {
    let mut machine = Machine::leader(Config::default(), 3, 0, 2, &[1]);
    machine.hear(2, durable(3, 1, 2));
    for _ in 0..2 {
        machine.propose(b"entry");
        machine.persist();
    }
    machine.persist();
    machine.hear(2, durable(3, 1, 3));
    machine
}

// Rule: R9
#[test]
fn committed_entries_are_never_truncated() {
    let same_id = Entry { payload: Bytes::from_static(b"other"), ..entry(3, 2) };
    let contradictions = [
        (append(4, id(1, 1), vec![entry(4, 2)], 0), 2),
        (append(4, id(3, 2), vec![entry(4, 3), entry(4, 4)], 0), 3),
        (append(4, id(1, 1), vec![same_id], 0), 2),
        (append(4, id(4, 3), vec![], 0), 3),
        (append(4, id(1, 2), vec![], 0), 2),
        (append(4, id(2, 9), vec![], 0), 3),
        (chunk(4, id(4, 3), 0, b"abcd", true), 3),
        (chunk(4, id(2, 9), 0, b"abcd", true), 3),
    ];
    for (message, index) in contradictions {
        for mut machine in [follower(), leader()] {
            machine.outputs.clear();
            machine.hear(3, message.clone());
            assert_eq!(machine.raft.contradicted_at(), Some(Index(index)), "{message:?}");
            machine.hear(3, chunk(4, id(4, 9), 0, b"abcd", true));
            machine.hear(3, append(4, id(3, 3), vec![entry(4, 4)], 4));
            machine.pass(5_000);
            machine.hear(3, request_vote(5, id(4, 9)));
            machine.outputs.retain(|output| !matches!(output, Output::RoleChanged { .. }));
            assert!(machine.outputs.is_empty(), "{message:?}: {:?}", machine.outputs);
            assert_eq!((machine.terms(), machine.raft.leader()), (TERMS.into(), None));
        }
    }
}

#[test]
fn r9_uncommitted_entries_and_deposed_leaders_contradict_nothing() {
    let ordinary = [
        (append(4, id(3, 3), vec![entry(4, 4)], 4), [1, 3, 3, 4]),
        (append(4, EntryId::ZERO, log(&[1, 3, 3, 4]), 0), [1, 3, 3, 4]),
        (append(4, id(4, 4), vec![], 4), TERMS),
        (append(4, id(3, 9), vec![], 9), TERMS),
        (append(2, id(1, 1), vec![entry(2, 2)], 1), TERMS),
        (chunk(4, id(3, 2), 0, b"abcd", true), TERMS),
        (chunk(4, id(4, 4), 0, b"abcd", true), TERMS),
    ];
    for (message, terms) in ordinary {
        let mut machine = follower();
        machine.hear(3, message.clone());
        assert_eq!((machine.raft.contradicted_at(), machine.terms()), (None, terms.into()), "{message:?}");
    }
}

#[test]
fn r9_a_snapshot_is_contradicted_once_the_leader_has_committed_another_entry() {
    for index in [2, 5] {
        let PeerMessage::InstallSnapshot(InstallSnapshot { meta, .. }) = chunk(2, id(2, 5), 0, b"", true)
        else {
            unreachable!()
        };
        let recovered = Recovered {
            hard_state: HardState { term: Term(2), voted_for: None },
            configuration: configuration(3, 0),
            snapshot: Some(meta),
            entries: Vec::new(),
            abstention: None,
        };
        let mut machine = Machine::recovered(Config::default(), 1, recovered);
        for (commit, expected) in [(index - 1, None), (index, Some(Index(index)))] {
            assert_eq!(machine.hear(3, append(3, id(1, index - 1), vec![entry(3, index)], commit)), []);
            assert_eq!((machine.raft.contradicted_at(), machine.raft.last()), (expected, id(2, 5)));
        }
    }
}

#[test]
fn r9_a_second_leader_of_a_term_stops_only_a_server_that_has_lost_the_first() {
    for mut machine in [follower(), leader()] {
        for expected in [None, Some(Index(3))] {
            machine.hear(3, append(3, id(1, 1), vec![], 1));
            assert_eq!(machine.raft.contradicted_at(), expected);
            for _ in 0..50 {
                machine.pass(100);
            }
        }
    }
}
