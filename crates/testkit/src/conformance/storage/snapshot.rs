//! Tests of writing and publishing snapshots, and of how snapshots affect the log.

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{ClusterTime, HardState, Index, ServerId, Term, WriteBatch};
use atomix_storage::StorageError;
use bytes::Bytes;

use super::server::{
    Server, check_snapshot, configuration, describe, entries, finish_snapshot, id, identity,
};

pub(super) fn snapshot_until_published(mut server: Server) {
    server.begin_log(5);
    let last = id(1, 3);
    let mut writer = server.writer();
    let meta = finish_snapshot(&mut *writer, last, b"all of it");
    assert_eq!(server.reader().snapshot(last, 0, 99), Ok(None), "not published");
    server.storage().publish(&meta).expect("publishes");
    assert_eq!(server.reader().snapshot(last, 0, 99), Ok(Some(Bytes::from_static(b"all of it"))));
    server.refuses(&meta, "published twice");
    let unpublished = finish_snapshot(&mut *writer, id(1, 4), b"more");
    drop(writer);
    server.finds(&entries(1, 4..=5));
    assert_eq!(server.recovered.snapshot, Some(meta.clone()));
    server.refuses(&unpublished, "published after a restart");
    assert_eq!(server.reader().snapshot(last, 0, 99), Ok(Some(Bytes::from_static(b"all of it"))));
}

pub(super) fn bad_snapshots(mut server: Server) {
    server.identify();
    let last = id(1, 3);
    let good = describe(last, b"bytes");
    let bad = [
        SnapshotMeta { size: 4, ..good.clone() },
        SnapshotMeta { size: 6, ..good.clone() },
        SnapshotMeta { checksum: good.checksum ^ 1, ..good.clone() },
        SnapshotMeta { last: id(1, 4), ..good.clone() },
    ];
    let mut writer = server.writer();
    assert!(writer.write(b"bytes").is_err(), "nothing was begun");
    assert_eq!(writer.writing(), None);
    for meta in bad {
        writer.begin(last).expect("begins");
        writer.write(b"bytes").expect("takes bytes");
        let refused = writer.finish(&meta);
        assert!(matches!(refused, Err(StorageError::BadSnapshot(_))), "{meta:?}: {refused:?}");
        for meta in [&meta, &good] {
            server.refuses(meta, "not verified");
        }
        assert!(writer.finish(&good).is_err(), "what was written is dropped");
        assert_eq!(writer.writing(), None);
    }
    let finished = finish_snapshot(&mut *writer, last, b"bytes");
    assert_eq!(writer.writing(), None, "finished");
    let other = SnapshotMeta { time: ClusterTime(1), ..finished.clone() };
    server.refuses(&other, "another description");
    server.append(entries(1, 1..=1));
    drop(writer);
    server.restart();
    assert_eq!(server.recovered.snapshot, None);
}

pub(super) fn begin_drops(mut server: Server) {
    server.identify();
    let mut writer = server.writer();
    let dropped = finish_snapshot(&mut *writer, id(1, 3), b"first");
    writer.begin(id(1, 4)).expect("begins");
    writer.write(b"half").expect("takes bytes");
    writer.begin(id(1, 5)).expect("begins anew");
    assert_eq!((writer.writing(), writer.written()), (Some(id(1, 5)), (0, 0)));
    server.refuses(&dropped, "dropped by a later one");
    writer.finish(&describe(id(1, 5), b"")).expect("an empty snapshot is one");
    server.storage().publish(&describe(id(1, 5), b"")).expect("publishes");
    assert_eq!(server.reader().snapshot(id(1, 5), 0, 9), Ok(Some(Bytes::new())));
}

pub(super) fn newest_snapshot_counts(mut server: Server) {
    server.begin_log(9);
    for at in [2, 5, 8] {
        let last = id(1, at);
        let data = vec![at as u8; 2_500];
        let meta = server.snapshot(last, &data);
        assert_eq!(server.reader().snapshot(last, 0, 9_999), Ok(Some(Bytes::from(data))));
        server.finds(&entries(1, at + 1..=9));
        assert_eq!(server.recovered.snapshot, Some(meta));
    }
    let again = server.snapshot(id(1, 8), b"the same again");
    server.finds(&entries(1, 9..=9));
    assert_eq!(server.recovered.snapshot, Some(again.clone()));
    let mut writer = server.writer();
    let older = finish_snapshot(&mut *writer, id(1, 7), b"older");
    server.refuses(&older, "older than the newest");
    let kept = server.reader().snapshot(again.last, 0, 99);
    assert_eq!(kept, Ok(Some(Bytes::from_static(b"the same again"))), "nothing has changed");
    drop(writer);
    server.append(entries(1, 10..=10));
    server.finds(&entries(1, 9..=10));
    assert_eq!(server.recovered.snapshot, Some(again));
}

/// Snapshots with lengths around common block sizes can be read back at various offsets.
pub(super) fn snapshots_of_all_lengths(mut server: Server) {
    server.identify();
    let lengths = [0, 1, 4_095, 4_096, 4_097, 61_439, 61_440, 61_441, 262_144, 1_500_001];
    server.append(entries(1, 1..=lengths.len() as u64));
    for (at, length) in (1..).zip(lengths) {
        let data: Vec<u8> = (0..length).map(|byte| (byte % 251 + at as usize) as u8).collect();
        let last = id(1, at);
        let meta = server.snapshot(last, &data);
        for _ in 0..2 {
            let mut reader = server.reader();
            for offset in [0, 1, 4_096, 61_440, 100_000] {
                let piece = reader.snapshot(last, offset, 10).expect("reads");
                let wanted = data.get(offset as usize..).map(|rest| &rest[..rest.len().min(10)]);
                assert_eq!(piece.as_deref(), wanted, "10 bytes at {offset} of {length}");
            }
            check_snapshot(&mut *reader, last, &data, 70_000);
            drop(reader);
            server.restart();
            assert_eq!(server.recovered.snapshot.as_ref(), Some(&meta));
        }
    }
}

pub(super) fn one_writer_after_another(mut server: Server) {
    server.begin_log(9);
    let last = id(1, 4);
    let mut first = server.writer();
    first.begin(last).expect("begins");
    first.write(b"half").expect("takes bytes");
    drop(first);
    let mut second = server.writer();
    assert_eq!(second.writing(), None);
    assert!(second.write(b"the other half").is_err(), "nothing was begun");
    let meta = finish_snapshot(&mut *second, last, b"whole");
    drop(second);
    server.storage().publish(&meta).expect("it outlives its writer");
    assert_eq!(server.reader().snapshot(last, 0, 99), Ok(Some(Bytes::from_static(b"whole"))));
    server.finds(&entries(1, 5..=9));
}

/// The log can be truncated right after the snapshot's last entry, even if that entry was compacted. Raft may
/// request such a truncation when it installs a snapshot.
pub(super) fn truncation_to_the_snapshot(mut server: Server) {
    server.begin_log(9);
    let last = id(1, 5);
    server.snapshot(last, b"5");
    for compacted in [false, true] {
        if compacted {
            server.compact(5);
        }
        server.replace(last, []);
        server.finds(&[]);
        server.replace(last, entries(2, 6..=8));
        server.finds(&entries(2, 6..=8));
        assert_eq!(server.read(6, 9), Ok(Some(entries(2, 6..=8))));
    }
}

pub(super) fn compaction_again_and_again(mut server: Server) {
    server.begin_log(40);
    let long = vec![7; 100_000];
    for at in [10, 20, 30] {
        server.snapshot(id(1, at), &long);
        for through in [0, 5, at, at, at - 1, u64::MAX] {
            server.compact(through);
        }
        assert_eq!(server.read(at + 1, u64::MAX), Ok(Some(entries(1, at + 1..=40))));
    }
    server.finds(&entries(1, 31..=40));
    server.compact(30);
    server.replace(id(1, 35), entries(2, 36..=37));
    server.finds(&[entries(1, 31..=35), entries(2, 36..=37)].concat());
}

pub(super) fn covered_entries(mut server: Server) {
    server.begin_log(5);
    server.snapshot(id(1, 5), b"5");
    server.finds(&[]);
    server.append(entries(1, 6..=7));
    server.finds(&entries(1, 6..=7));
}

pub(super) fn log_behind_snapshot(mut server: Server) {
    server.begin_log(5);
    let meta = server.snapshot(id(2, 9), b"9");
    server.finds(&[]);
    assert_eq!(server.recovered.snapshot, Some(meta));
    server.append(entries(2, 10..=11));
    assert_eq!(server.read(3, 11), Ok(None), "the old log is no part of this one");
    server.finds(&entries(2, 10..=11));
}

pub(super) fn log_against_snapshot(mut server: Server) {
    server.begin_log(12);
    server.snapshot(id(2, 9), b"9");
    server.finds(&[]);
    server.append(entries(2, 10..=11));
    server.finds(&entries(2, 10..=11));
}

pub(super) fn truncation_beyond_the_end(mut server: Server) {
    server.begin_log(5);
    for (of, at) in [(2, 9), (3, 20)] {
        let last = id(of, at);
        server.snapshot(last, b"installed");
        server.replace(last, []);
        server.finds(&[]);
        server.append(entries(of, at + 1..=at + 3));
        server.finds(&entries(of, at + 1..=at + 3));
        assert_eq!(server.read(4, 99), Ok(None));
    }
}

pub(super) fn compaction(mut server: Server) {
    server.identify();
    let hard_state = HardState { term: Term(1), voted_for: Some(ServerId(1)) };
    server.write(WriteBatch {
        hard_state: Some(hard_state),
        configuration: Some(configuration(1)),
        abstention: Some(Some(Index(7))),
        ..WriteBatch::default()
    });
    for at in 1..=200 {
        server.append(entries(1, [at]));
        if at % 50 == 0 {
            server.snapshot(id(1, at - 10), b"so far");
            server.compact(at - 10);
            assert_eq!(server.read(at - 9, at), Ok(Some(entries(1, at - 9..=at))));
            for gone in [1, at - 10] {
                let read = server.read(gone, gone).expect("reads");
                assert!(read.is_none() || read == Some(entries(1, [gone])), "{read:?}");
            }
            server.finds(&entries(1, at - 9..=at));
        }
    }
    assert_eq!(server.recovered.identity, Some(identity()));
    assert_eq!(server.recovered.hard_state, hard_state);
    assert_eq!(server.recovered.configuration, Some(configuration(1)));
    assert_eq!(server.recovered.abstention, Some(Index(7)));
    server.append(entries(2, 201..=201));
    server.finds(&[entries(1, 191..=200), entries(2, 201..=201)].concat());
}

pub(super) fn compaction_without_snapshot(mut server: Server) {
    server.begin_log(50);
    server.append(entries(1, 51..=90));
    server.compact(60);
    server.finds(&entries(1, 1..=90));
    server.snapshot(id(1, 20), b"20");
    server.compact(60);
    server.finds(&entries(1, 21..=90));
}
