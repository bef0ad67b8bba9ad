//! Tests the replay of recovered entries, which remain on disk until the server is ready to apply them.

use atomix_raft::OlderEntries;

use super::*;

const TERMS: [u64; 6] = [1, 1, 2, 2, 2, 2];

/// A follower of term 3 that has only the last of its entries in memory. A slice has room for one entry.
fn follower() -> Machine {
    let config = Config { append_bytes: entry(1, 1).weight(), ..Config::default() };
    let mut machine = Machine::with(config.clone(), 1, configuration(3, 0), 3, log(&TERMS));
    let mut entries = log(&TERMS);
    let mut older = OlderEntries::default();
    entries.drain(..5).for_each(|entry| older.push(entry));
    let hard_state = HardState { term: Term(3), voted_for: None };
    let recovered = Recovered {
        hard_state,
        configuration: configuration(3, 0),
        snapshot: None,
        entries,
        abstention: None,
    };
    machine.raft = Raft::with_older(config, server(1), recovered, older, 7, machine.now);
    machine
}

/// Returns the first index of each read that the server has requested.
fn fetched(machine: &Machine) -> Vec<u64> {
    let from = |output: &Output| match output {
        Output::Fetch { to, from, .. } if *to == server(1) => Some(from.0),
        _ => None,
    };
    machine.outputs.iter().filter_map(from).collect()
}

fn committed(machine: &Machine) -> Vec<Entry> {
    let entries = |output: &Output| match output {
        Output::Committed { entries } => entries.clone(),
        _ => Vec::new(),
    };
    machine.outputs.iter().flat_map(entries).collect()
}

/// Completes the read of one entry.
fn read(machine: &mut Machine, index: u64) {
    assert_eq!(fetched(machine).last(), Some(&index));
    let entries = Some(vec![entry(TERMS[index as usize - 1], index)]);
    machine.input(Input::Fetched { to: server(1), from: Index(index), entries });
    machine.drain();
}

#[test]
fn older_entries_are_read_only_once_committed_and_only_two_slices_ahead() {
    let mut machine = follower();
    machine.applies = false;
    machine.hear(2, append(3, id(2, 6), vec![], 0));
    assert_eq!(fetched(&machine), []);
    machine.hear(2, append(3, id(2, 6), vec![], 6));
    read(&mut machine, 1);
    read(&mut machine, 2);
    assert_eq!(fetched(&machine), [1, 2]);
    machine.applies = true;
    machine.raft.applied(Index(2));
    machine.drain();
    (3..=5).for_each(|index| read(&mut machine, index));
    assert_eq!(committed(&machine), log(&TERMS));
}

#[test]
fn a_leader_replaces_older_entries() {
    let mut machine = follower();
    machine.hear(2, append(3, id(1, 2), vec![entry(3, 3)], 3));
    assert_eq!(append_outcomes(&machine.persist()), [AppendOutcome::Durable(Index(3))]);
    (1..=2).for_each(|index| read(&mut machine, index));
    assert_eq!(committed(&machine), log(&[1, 1, 3]));
}

#[test]
fn a_read_that_fails_or_returns_another_entry_applies_nothing() {
    for entries in [None, Some(vec![entry(2, 1)]), Some(vec![entry(1, 2)])] {
        let mut machine = follower();
        machine.hear(2, append(3, id(2, 6), vec![], 6));
        machine.input(Input::Fetched { to: server(1), from: Index(1), entries });
        assert_eq!((machine.raft.unreadable_from(), committed(&machine)), (Some(Index(1)), vec![]));
    }
}

#[test]
fn a_snapshot_replaces_a_slice_that_was_read_in_the_same_iteration() {
    let mut machine = follower();
    machine.hear(2, append(3, id(2, 6), vec![], 6));
    let last = id(2, 9);
    machine.hear(2, chunk(3, last, 0, b"abcd", true));
    machine.input(Input::ChunkWritten { last, outcome: ChunkOutcome::Whole });
    machine
        .raft
        .step(machine.now, Input::Fetched { to: server(1), from: Index(1), entries: Some(log(&[1])) });
    machine.input(Input::Installed { last });
    assert_eq!((machine.raft.applied_index(), committed(&machine)), (Index(9), vec![]));
}
