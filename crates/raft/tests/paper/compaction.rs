//! Tests snapshots and log compaction (§5, R6).

use super::*;

fn install_outcomes(messages: &[PeerMessage]) -> Vec<InstallOutcome> {
    let replies = messages.iter().filter_map(|message| match message {
        PeerMessage::InstallSnapshotReply(reply) => Some(reply.outcome.clone()),
        _ => None,
    });
    replies.collect()
}

/// Returns a follower that has received all of snapshot 9@2 and is installing it.
fn installing(terms: &[u64]) -> Machine {
    let mut machine = Machine::follower(3, terms);
    let last = id(2, 9);
    machine.hear(2, chunk(3, last, 0, b"ab", false));
    let next = said(&machine.input(Input::ChunkWritten { last, outcome: ChunkOutcome::Next(2) }));
    assert_eq!(install_outcomes(&next), [InstallOutcome::Next(2)]);
    machine.hear(2, chunk(3, last, 2, b"cd", true));
    let whole = machine.input(Input::ChunkWritten { last, outcome: ChunkOutcome::Whole });
    assert!(matches!(&whole[..], [Output::Install { meta }] if meta.last == last));
    machine
}

#[test]
fn r6_a_snapshot_replaces_a_log_that_does_not_hold_its_last_entry() {
    for terms in [&[1, 1][..], &[1; 12]] {
        let mut machine = installing(terms);
        let replies = said(&machine.input(Input::Installed { last: id(2, 9) }));
        assert_eq!(install_outcomes(&replies), [InstallOutcome::Installed]);
        let raft = &machine.raft;
        assert_eq!((raft.last(), raft.commit_index(), raft.applied_index()), (id(2, 9), Index(9), Index(9)));
        // Cluster time is that of the snapshot: the replaced entries count no more.
        assert_eq!((raft.snapshot_index(), raft.cluster_time(machine.now)), (Index(9), ClusterTime(77)));
        assert_eq!(machine.write.as_ref().unwrap().1.truncate_after, Some(id(2, 9)));
        machine.hear(2, append(3, id(2, 9), vec![entry(3, 10)], 10));
        assert_eq!(machine.raft.commit_index(), Index(10));
    }
}

#[test]
fn r6_entries_after_a_snapshot_that_agrees_are_kept() {
    let mut machine = installing(&[1, 1, 1, 1, 1, 1, 1, 1, 2, 2, 2]);
    machine.input(Input::Installed { last: id(2, 9) });
    assert_eq!((machine.raft.last(), machine.raft.durable_index()), (id(2, 11), Index(11)));
    assert!(machine.write.is_none());
}

#[test]
fn r6_no_commit_and_no_campaign_while_a_snapshot_is_put_in_place() {
    let mut machine = installing(&[1, 1]);
    machine.persist();
    assert!(machine.raft.is_installing());
    machine.hear(2, append(3, id(1, 1), vec![], 1));
    assert_eq!(machine.raft.commit_index(), Index(0));
    machine.pass(700);
    machine.pass(700);
    assert_eq!((machine.raft.role(), machine.raft.leader()), (Role::Follower, None));
    machine.input(Input::Installed { last: id(2, 9) });
    machine.persist();
    machine.pass(700);
    assert_eq!(machine.raft.role(), Role::PreCandidate);
}

#[test]
fn r6_a_snapshot_that_stalls_does_not_keep_a_server_from_campaigning() {
    let mut machine = Machine::follower(3, &[]);
    machine.hear(2, chunk(3, id(2, 9), 0, b"ab", false));
    machine.pass(700);
    assert_eq!(machine.raft.role(), Role::PreCandidate);
    let outputs = machine.input(Input::ChunkWritten { last: id(2, 9), outcome: ChunkOutcome::Whole });
    assert_eq!(outputs, [], "the snapshot was abandoned");
    assert!(!machine.raft.is_installing());
}

#[test]
fn r6_a_log_that_reached_the_snapshot_by_itself_goes_on_without_it() {
    let mut machine = Machine::follower(3, &[1, 1]);
    let last = id(2, 9);
    machine.hear(2, chunk(3, last, 0, b"ab", false));
    machine.input(Input::ChunkWritten { last, outcome: ChunkOutcome::Next(2) });
    // A late acknowledgement shows the leader that entries suffice, so it sends no further chunk.
    let rest = [1, 1, 1, 1, 1, 1, 2, 3].into_iter().zip(3..).map(|(term, index)| entry(term, index));
    machine.hear(2, append(3, id(1, 2), rest.collect(), 10));
    assert!(!machine.raft.is_installing());
    assert_eq!(machine.raft.commit_index(), Index(10));
}

#[test]
fn r6_chunks_out_of_place_and_bad_ones_begin_again() {
    let mut machine = Machine::follower(3, &[]);
    let last = id(2, 9);
    assert_eq!(install_outcomes(&machine.hear(2, chunk(3, last, 2, b"cd", true))), [InstallOutcome::Restart]);
    machine.hear(2, chunk(3, last, 0, b"ab", false));
    let again = machine.hear(2, chunk(3, last, 0, b"ab", false));
    assert_eq!(install_outcomes(&again), [], "the chunk is still being written");
    let written = said(&machine.input(Input::ChunkWritten { last, outcome: ChunkOutcome::Next(2) }));
    assert_eq!(install_outcomes(&written), [InstallOutcome::Next(2)]);
    assert_eq!(
        install_outcomes(&machine.hear(2, chunk(3, last, 1, b"bcd", true))),
        [InstallOutcome::Next(2)]
    );
    assert_eq!(
        install_outcomes(&machine.hear(2, chunk(3, last, 0, b"ab", false))),
        [InstallOutcome::Next(2)],
        "a copy of the first chunk that comes late does not begin anew"
    );
    machine.hear(2, chunk(3, last, 2, b"cd", true));
    let bad = said(&machine.input(Input::ChunkWritten { last, outcome: ChunkOutcome::Bad }));
    assert_eq!(install_outcomes(&bad), [InstallOutcome::Restart]);
}

#[test]
fn r6_a_snapshot_that_says_nothing_new_is_not_installed() {
    let mut machine = Machine::follower(3, &[1, 2, 2]);
    machine.hear(2, append(3, id(2, 3), vec![], 3));
    let outputs =
        machine.input(Input::Received { from: server(2), message: chunk(3, id(2, 2), 0, b"abcd", true) });
    assert_eq!(install_outcomes(&said(&outputs)), [InstallOutcome::Installed]);
    assert!(!outputs.iter().any(|output| matches!(output, Output::WriteChunk { .. })));
}

#[test]
fn r6_after_a_crash_between_publishing_and_resetting_the_log_it_goes_on_after_the_snapshot() {
    let meta = SnapshotMeta {
        last: id(2, 9),
        time: ClusterTime(77),
        configuration: configuration(3, 0),
        size: 0,
        checksum: 0,
    };
    let hard_state = HardState { term: Term(3), voted_for: None };
    let snapshot = Some(meta);
    let configuration = configuration(3, 0);
    let recovered = Recovered { hard_state, configuration, snapshot, entries: vec![], abstention: None };
    let mut machine = Machine::recovered(Config::default(), 1, recovered);
    machine.hear(2, append(3, id(2, 9), vec![entry(3, 10)], 10));
    let batch = machine.write.as_ref().unwrap().1.clone();
    assert_eq!((batch.truncate_after, batch.entries), (Some(id(2, 9)), vec![entry(3, 10)]));
    assert_eq!(machine.raft.commit_index(), Index(10));
}

#[test]
fn r6_a_transfer_holds_the_log_back_until_the_follower_is_silent_for_long() {
    let config = Config { log_memory_bytes: 1, ..Config::default() };
    let mut machine = Machine::leader(config, 3, 0, 0, &[]);
    machine.persist();
    machine.hear(2, durable(1, 1, 1));
    propose(&mut machine).unwrap();
    machine.persist();
    machine.hear(2, durable(1, 1, 2));
    let first = SnapshotMeta { size: 3, ..machine.raft.snapshot_point() };
    machine.input(Input::SnapshotPublished { meta: first.clone() });
    machine.pass(50);
    machine.hear(3, mismatch(1, 2, id(1, 1), EntryId::ZERO));
    machine.input(Input::Fetched { to: server(3), from: Index(1), entries: None });
    propose(&mut machine).unwrap();
    machine.persist();
    machine.hear(2, durable(1, 2, 3));
    let second = SnapshotMeta { size: 3, ..machine.raft.snapshot_point() };
    assert!(second.last.index > first.last.index);
    machine.input(Input::SnapshotPublished { meta: second.clone() });
    assert_eq!(
        machine.raft.compactable_index(),
        first.last.index,
        "server 3 needs the entries after the first snapshot"
    );
    for _ in 0..200 {
        machine.pass(50);
        let round = machine.raft.round().0;
        machine.hear(2, durable(1, round, 3));
    }
    assert_eq!(machine.raft.compactable_index(), second.last.index, "server 3 has been silent for 10 s");
}

#[test]
fn r6_a_transfer_goes_on_where_the_follower_says_unless_it_says_so_late() {
    let config = Config { log_memory_bytes: 1, snapshot_chunk_bytes: 2, ..Config::default() };
    let mut machine = Machine::leader(config, 3, 0, 0, &[]);
    machine.persist();
    machine.hear(2, durable(1, 1, 1));
    propose(&mut machine).unwrap();
    machine.persist();
    machine.hear(2, durable(1, 1, 2));
    let meta = SnapshotMeta { size: 8, ..machine.raft.snapshot_point() };
    machine.input(Input::SnapshotPublished { meta: meta.clone() });
    machine.pass(50);
    machine.hear(3, mismatch(1, 2, id(1, 1), EntryId::ZERO));
    machine.input(Input::Fetched { to: server(3), from: Index(1), entries: None });
    let last = meta.last;
    let read = |offset| Output::ReadChunk { to: server(3), meta: meta.clone(), offset, bytes: 2 };
    let data = Some(Bytes::from_static(b"ab"));
    machine.input(Input::ChunkRead { to: server(3), last, offset: 0, data: data.clone() });
    let sent_in = machine.raft.round();
    let answer = |round, offset| {
        let outcome = InstallOutcome::Next(offset);
        let reply = InstallSnapshotReply { term: Term(1), round, last, outcome };
        Input::Received { from: server(3), message: PeerMessage::InstallSnapshotReply(reply) }
    };
    let late = Round(sent_in.0 - 1);
    assert_eq!(machine.input(answer(late, 6)), [], "the follower had not received this chunk");
    assert_eq!(
        machine.input(answer(sent_in, 6)),
        [read(6)],
        "the follower has more, from an earlier transfer"
    );
    machine.input(Input::ChunkRead { to: server(3), last, offset: 6, data });
    assert_eq!(machine.input(answer(sent_in, 2)), [], "the reply may be older than the previous one");
    machine.pass(50);
    assert!(machine.input(answer(machine.raft.round(), 2)).contains(&read(2)), "the follower has restarted");
}
