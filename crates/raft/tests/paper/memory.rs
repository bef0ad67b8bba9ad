//! Tests the limit on how much of the log is kept in memory (R5).

use super::*;

#[test]
fn r5_a_leader_is_busy_at_the_bound_but_for_its_own_entries() {
    let config = Config { log_memory_bytes: 1_000, ..Config::default() };
    let mut machine = Machine::leader(config, 3, 0, 0, &[]);
    machine.hear(2, durable(1, 1, 1));
    while propose(&mut machine).is_ok() {}
    assert_eq!(propose(&mut machine), Err(Refused::Busy));
    let own = machine.raft.propose(machine.now, EntryKind::Session, Bytes::new(), Some(Term(1)));
    assert!(own.is_ok());
    machine.persist();
    machine.persist();
    machine.hear(2, durable(1, 1, machine.raft.last().index.0));
    assert!(propose(&mut machine).is_ok(), "committed and applied entries do not count");
}

#[test]
fn r5_a_follower_at_the_bound_answers_heartbeats_and_goes_on_when_its_disk_has() {
    let config = Config { log_memory_bytes: 200, ..Config::default() };
    let mut machine = Machine::with(config, 1, configuration(3, 0), 1, vec![]);
    let entries: Vec<Entry> = (1..=10).map(|index| entry(1, index)).collect();
    machine.hear(2, append(1, EntryId::ZERO, entries[..2].to_vec(), 0));
    machine.hear(2, append(1, id(1, 2), entries[2..].to_vec(), 0));
    assert_eq!(machine.raft.last().index, Index(3));
    assert_eq!(
        append_outcomes(&machine.hear(2, append(1, id(1, 3), vec![], 0))),
        [AppendOutcome::Durable(Index(0))]
    );
    machine.persist();
    machine.hear(2, append(1, id(1, 3), entries[3..].to_vec(), 0));
    assert!(machine.raft.last().index > Index(3));
}

#[test]
fn r5_entries_that_memory_dropped_are_fetched_and_if_gone_replaced_by_a_snapshot() {
    let config = Config { log_memory_bytes: 1, ..Config::default() };
    let mut machine = Machine::leader(config, 3, 0, 0, &[]);
    machine.persist();
    machine.hear(2, durable(1, 1, 1));
    propose(&mut machine).unwrap();
    machine.persist();
    machine.hear(2, durable(1, 1, 2));
    assert_eq!((machine.raft.applied_index(), machine.raft.entry(Index(1))), (Index(2), None));
    let meta = SnapshotMeta { size: 3, ..machine.raft.snapshot_point() };
    machine.pass(50);
    let message = mismatch(1, 2, id(1, 1), EntryId::ZERO);
    let outputs = machine.input(Input::Received { from: server(3), message });
    let fetch = Output::Fetch { to: server(3), from: Index(1), through: Index(2), bytes: 1 << 20 };
    assert!(outputs.contains(&fetch), "{outputs:?}");
    let gone = machine.input(Input::Fetched { to: server(3), from: Index(1), entries: None });
    assert_eq!(gone, [], "without a snapshot, the next heartbeat retries");
    assert!(machine.pass(50).contains(&fetch));
    machine.input(Input::SnapshotPublished { meta: meta.clone() });
    let outputs = machine.input(Input::Fetched { to: server(3), from: Index(1), entries: None });
    let chunk = Output::ReadChunk { to: server(3), meta, offset: 0, bytes: 256 << 10 };
    assert_eq!(outputs, [chunk]);
}

#[test]
fn r5_a_fetch_that_an_acknowledgement_overtook_is_dropped() {
    let config = Config { log_memory_bytes: 1, ..Config::default() };
    let mut machine = Machine::leader(config, 3, 0, 0, &[]);
    let mut entries = vec![machine.raft.entry(Index(1)).cloned().expect("the leader's first entry")];
    machine.persist();
    machine.hear(3, durable(1, 1, 0));
    machine.hear(2, durable(1, 1, 1));
    propose(&mut machine).unwrap();
    entries.push(machine.raft.entry(Index(2)).cloned().expect("entry 2 is not applied yet"));
    machine.persist();
    machine.hear(2, durable(1, 1, 2));
    machine.pass(50);
    let message = mismatch(1, 2, id(1, 2), EntryId::ZERO);
    let outputs = machine.input(Input::Received { from: server(3), message });
    assert!(outputs.iter().any(|output| matches!(output, Output::Fetch { .. })), "{outputs:?}");
    machine.hear(3, durable(1, 2, 2));
    let late = machine.input(Input::Fetched { to: server(3), from: Index(1), entries: Some(entries) });
    assert_eq!(said(&late), [], "server 3 has these entries already");
    propose(&mut machine).unwrap();
    let sent = machine.outputs.iter().rev().find_map(|output| match output {
        Output::Send { to, message: PeerMessage::AppendEntries(m) } if *to == server(3) => Some(m.prev),
        _ => None,
    });
    assert_eq!(sent, Some(id(1, 2)), "server 3 gets the next entries");
}
