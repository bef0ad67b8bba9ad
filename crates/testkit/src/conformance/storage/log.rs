//! Tests that a storage backend stores the log entries and the other fields of a `WriteBatch`.

use atomix_protocol::{ClusterTime, Entry, EntryId, EntryKind, HardState, Index, ServerId, Term, WriteBatch};
use atomix_storage::Recovered;
use bytes::Bytes;

use super::model::Model;
use super::server::{Server, configuration, entries, entry, id, identity, whole_batch};

pub(super) fn fresh_place_holds_nothing(mut server: Server) {
    for _ in 0..2 {
        assert_eq!(server.recovered, Recovered::default());
        assert_eq!(server.entries, []);
        assert_eq!(server.reader().entries(Index(1), Index(9), 1_000), Ok(None));
        assert_eq!(server.reader().snapshot(EntryId::ZERO, 0, 10), Ok(None));
        server.restart();
    }
}

pub(super) fn each_field_is_found_again(mut server: Server) {
    let hard_state = HardState { term: Term(3), voted_for: Some(ServerId(2)) };
    let whole = WriteBatch { truncate_after: Some(EntryId::ZERO), ..whole_batch(hard_state) };
    let mut model = Model::default();
    model.write(&whole);
    server.write(whole);
    server.finds(&entries(3, 1..=3));
    assert_eq!(server.recovered, model.recovered);
    server.write(WriteBatch { abstention: Some(None), ..WriteBatch::default() });
    server.finds(&entries(3, 1..=3));
    assert_eq!(server.recovered, Recovered { abstention: None, ..model.recovered });
}

pub(super) fn fields_stay(mut server: Server) {
    server.identify();
    for at in 1..=60 {
        let hard_state = HardState { term: Term(at), voted_for: None };
        server.write(WriteBatch { hard_state: Some(hard_state), ..WriteBatch::default() });
        if at % 20 == 5 {
            server.write(WriteBatch { configuration: Some(configuration(at)), ..WriteBatch::default() });
        }
        server.append([entry(at, at)]);
        server.write(WriteBatch::default());
    }
    server.restart();
    assert_eq!(server.recovered.identity, Some(identity()));
    assert_eq!(server.recovered.hard_state, HardState { term: Term(60), voted_for: None });
    assert_eq!(server.recovered.configuration, Some(configuration(45)));
    assert_eq!(server.recovered.abstention, None);
}

pub(super) fn entries_are_found(mut server: Server) {
    server.begin_log(1);
    server.append(entries(1, 2..=40));
    server.append(entries(4, 41..=50));
    let all = [entries(1, 1..=40), entries(4, 41..=50)].concat();
    server.finds(&all);
    let configuration = Entry { kind: EntryKind::Configuration, ..entry(4, 51) };
    server.append([configuration.clone()]);
    server.finds(&[all, vec![configuration]].concat());
}

pub(super) fn probes(mut server: Server) {
    server.storage().probe().expect("probes an empty place");
    server.restart();
    assert_eq!(server.recovered.identity, None);
    server.begin_log(3);
    server.storage().probe().expect("probes after a write");
    server.finds(&entries(1, 1..=3));
    server.storage().probe().expect("probes after a start");
    server.append(entries(1, 4..=5));
    server.finds(&entries(1, 1..=5));
}

pub(super) fn many_starts(mut server: Server) {
    server.identify();
    for at in 1..=25 {
        server.append(entries(at, [at]));
        server.restart();
        assert_eq!(server.entries.len() as u64, at);
        assert_eq!(server.entries.last(), Some(&entry(at, at)));
        assert_eq!(server.recovered.identity, Some(identity()));
    }
}

pub(super) fn truncation_ends_the_log(mut server: Server) {
    server.begin_log(9);
    server.replace(id(1, 6), []);
    server.finds(&entries(1, 1..=6));
    server.append(entries(2, 7..=8));
    server.finds(&[entries(1, 1..=6), entries(2, 7..=8)].concat());
    server.replace(EntryId::ZERO, []);
    server.finds(&[]);
    server.append(entries(3, 1..=2));
    server.finds(&entries(3, 1..=2));
}

pub(super) fn truncation_and_entries(mut server: Server) {
    server.begin_log(9);
    for (kept, of, until) in [(id(1, 6), 2, 12), (id(1, 4), 3, 5), (id(3, 5), 4, 20)] {
        server.replace(kept, entries(of, kept.index.0 + 1..=until));
    }
    let found = [entries(1, 1..=4), entries(3, 5..=5), entries(4, 6..=20)].concat();
    assert_eq!(server.read(1, 20), Ok(Some(found.clone())));
    server.finds(&found);
}

pub(super) fn truncation_to_the_end(mut server: Server) {
    server.begin_log(3);
    server.replace(id(1, 3), entries(2, 4..=4));
    let found = [entries(1, 1..=3), entries(2, 4..=4)].concat();
    assert_eq!(server.read(1, 9), Ok(Some(found.clone())));
    server.finds(&found);
}

pub(super) fn long_log(mut server: Server) {
    server.identify();
    let large = Entry { payload: Bytes::from(vec![7; 300_000]), ..entry(1, 301) };
    server.append(entries(1, 1..=100));
    server.append(entries(1, 101..=300));
    server.append([large.clone()]);
    server.append(entries(1, 302..=310));
    let all = [entries(1, 1..=300), vec![large], entries(1, 302..=310)].concat();
    server.finds(&all);
    assert_eq!(server.read(1, 310), Ok(Some(all)));
}

pub(super) fn nothing_to_write(mut server: Server) {
    server.write(WriteBatch::default());
    server.begin_log(3);
    server.write(WriteBatch::default());
    server.finds(&entries(1, 1..=3));
    assert_eq!(server.recovered.identity, Some(identity()));
    assert_eq!(server.storage().has_room(), Ok(true), "nothing else is on the device");
}

pub(super) fn entries_of_all_kinds(mut server: Server) {
    server.identify();
    let kinds = [EntryKind::NoOp, EntryKind::Configuration, EntryKind::Session];
    // Use lengths around common block sizes, and one that is just over the default limit for a command.
    let lengths = [0, 1, 7, 8, 9, 255, 511, 512, 513, 4_095, 4_096, 4_097, 65_536, (1 << 20) + 100];
    let mut all = Vec::new();
    for (at, length) in (1..).zip(lengths) {
        let payload = (0..length).map(|byte| (byte * 13 + at as usize) as u8).collect();
        let kind = kinds[at as usize % kinds.len()];
        all.push(Entry { id: id(at, at), time: ClusterTime(u64::MAX - 100 + at), kind, payload });
    }
    server.append(all[..5].to_vec());
    server.append(all[5..].to_vec());
    assert_eq!(server.read(1, 99), Ok(Some(all.clone())));
    server.finds(&all);
}

pub(super) fn each_field_by_itself(mut server: Server) {
    let hard_state = |of, voted_for| HardState { term: Term(of), voted_for };
    let empty = WriteBatch::default();
    let batches = [
        WriteBatch { hard_state: Some(hard_state(1, Some(ServerId(u64::MAX)))), ..empty.clone() },
        WriteBatch { abstention: Some(Some(Index(u64::MAX))), ..empty.clone() },
        WriteBatch { configuration: Some(configuration(7)), ..empty.clone() },
        WriteBatch { identity: Some(identity()), ..empty.clone() },
        WriteBatch { entries: entries(2, 1..=2), ..empty.clone() },
        WriteBatch { truncate_after: Some(id(2, 1)), ..empty.clone() },
        WriteBatch { hard_state: Some(hard_state(u64::MAX, None)), ..empty.clone() },
        WriteBatch { abstention: Some(Some(Index(0))), ..empty.clone() },
        WriteBatch { abstention: Some(None), ..empty },
    ];
    let mut model = Model::default();
    for batch in batches {
        model.write(&batch);
        server.write(batch);
        server.finds(&model.recover());
        assert_eq!(server.recovered, model.recovered);
    }
}

pub(super) fn truncation_against_the_log(mut server: Server) {
    server.begin_log(12);
    let last = id(2, 5);
    server.snapshot(last, b"installed");
    // The log's entry at this index has a different term, so all entries after it conflict with the snapshot
    // too.
    server.replace(last, entries(2, 6..=7));
    assert_eq!(server.read(5, 99), Ok(None));
    assert_eq!(server.read(6, 99), Ok(Some(entries(2, 6..=7))));
    server.finds(&entries(2, 6..=7));
}
