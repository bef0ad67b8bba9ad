//! Tests of a storage backend's readers and snapshot writers, including their use while another thread writes
//! to the storage.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use atomix_protocol::{Entry, Index, Term};
use bytes::Bytes;

use super::server::{Server, check_snapshot, describe, entries, entry, finish_snapshot, id};

pub(super) fn reader_finds_ranges(mut server: Server) {
    server.identify();
    let mut reader = server.reader();
    server.append(entries(1, 1..=20));
    server.append(entries(2, 21..=40));
    let all = [entries(1, 1..=20), entries(2, 21..=40)].concat();
    for from in 1..=40 {
        for through in [from, from + 1, from + 13, 40, 99] {
            let wanted = &all[from - 1..through.min(40)];
            let from = Index(from as u64);
            let through = Index(through as u64);
            assert_eq!(reader.entries(from, through, u64::MAX), Ok(Some(wanted.to_vec())));
            assert_eq!(reader.entries(from, through, 0), Ok(Some(wanted[..1].to_vec())), "at least one");
            let two: u64 = wanted.iter().take(2).map(Entry::weight).sum();
            let fitting = &wanted[..wanted.len().min(2)];
            assert_eq!(reader.entries(from, through, two), Ok(Some(fitting.to_vec())));
            assert_eq!(reader.entries(from, through, two - 1), Ok(Some(wanted[..1].to_vec())));
        }
    }
    let beyond = [(0, 5), (0, 0), (41, 50), (5, 4), (u64::MAX, u64::MAX), (u64::MAX, 1)];
    for (from, through) in beyond {
        assert_eq!(reader.entries(Index(from), Index(through), u64::MAX), Ok(None), "{from} to {through}");
    }
    let last = all[39..].to_vec();
    assert_eq!(reader.entries(Index(40), Index(u64::MAX), u64::MAX), Ok(Some(last)));
    drop(reader);
    server.restart();
    assert_eq!(server.read(1, u64::MAX), Ok(Some(all)));
}

pub(super) fn reader_finds_snapshots(mut server: Server) {
    server.identify();
    let mut reader = server.reader();
    let last = id(1, 4);
    let data: Vec<u8> = (0..3_333u32).map(|at| (at * 7) as u8).collect();
    server.snapshot(last, &data);
    for _ in 0..2 {
        check_snapshot(&mut *reader, last, &data, 500);
        assert_eq!(reader.snapshot(last, data.len() as u64, 500), Ok(Some(Bytes::new())), "right at the end");
        assert_eq!(reader.snapshot(last, 7, 0), Ok(Some(Bytes::new())), "no bytes asked for");
        let rest = reader.snapshot(last, 3_330, usize::MAX);
        assert_eq!(rest, Ok(Some(Bytes::copy_from_slice(&data[3_330..]))), "all that is left");
        assert_eq!(reader.snapshot(last, data.len() as u64 + 1, 500), Ok(None), "beyond the end");
        assert_eq!(reader.snapshot(last, u64::MAX, 500), Ok(None), "far beyond the end");
        assert_eq!(reader.snapshot(id(1, 3), 0, 500), Ok(None), "another one");
        drop(reader);
        server.restart();
        reader = server.reader();
    }
}

/// Returns a guard, and a function that tells another thread whether the guard still exists. A reader that kept
/// waiting for a writer that has panicked would make the test hang instead of failing.
fn presence() -> (Arc<()>, impl Fn() -> bool + Send) {
    let guard = Arc::new(());
    let weak = Arc::downgrade(&guard);
    (guard, move || weak.strong_count() > 0)
}

pub(super) fn reader_beside_writer(mut server: Server) {
    const LAST: u64 = 200;
    server.identify();
    let mut reader = server.reader();
    // The entries up to this index never change. Later entries may still be truncated.
    let settled = &AtomicU64::new(0);
    let found = &AtomicU64::new(0);
    thread::scope(|scope| {
        let (_writing, has_writer) = presence();
        let reading = scope.spawn(move || {
            let mut turn = 0;
            while has_writer() && settled.load(Ordering::Acquire) < LAST {
                turn += 1;
                let known = settled.load(Ordering::Acquire);
                let from = Index(known.saturating_sub(turn % 15) + 1);
                let read = reader.entries(from, Index(LAST), 3_000).expect("reads").unwrap_or_default();
                for (at, read) in (from.0..).zip(read) {
                    assert_eq!(read, entry(read.id.term.0, at), "whole, and in order");
                    assert!(at > known || read.id.term == Term(2), "{read:?} was truncated before");
                    found.fetch_add(1, Ordering::AcqRel);
                }
            }
        });
        for at in 1..=LAST {
            server.append([entry(2, at)]);
            settled.store(at, Ordering::Release);
            // Append entries from another term and remove them again, while the reader is running.
            server.append(entries(3, at + 1..=at + 3));
            server.replace(id(2, at), []);
            if at % 50 == 0 {
                server.snapshot(id(2, at - 20), b"some");
                server.compact(at - 20);
            }
            // Wait for the reader to make progress, so that the two threads really overlap.
            while at < LAST && found.load(Ordering::Acquire) < at && !reading.is_finished() {
                thread::yield_now();
            }
        }
        reading.join().expect("the reader ends well");
    });
    server.finds(&entries(2, LAST - 19..=LAST));
}

/// A reader never receives data from a different snapshot than the one it asked for, even while newer
/// snapshots are being published.
pub(super) fn snapshots_read_while_newer_come(mut server: Server) {
    const LAST: u64 = 24;
    let data = |at: u64| vec![at as u8; 150_000];
    server.begin_log(LAST);
    let mut reader = server.reader();
    let mut writer = server.writer();
    let newest = &AtomicU64::new(0);
    let whole = &AtomicU64::new(0);
    thread::scope(|scope| {
        let (_writing, has_writer) = presence();
        let reading = scope.spawn(move || {
            while has_writer() && whole.load(Ordering::Acquire) < LAST {
                let at = newest.load(Ordering::Acquire);
                let mut found = Vec::new();
                // The snapshot may be removed at any time, but its content never changes.
                while let Some(piece) = reader.snapshot(id(1, at), found.len() as u64, 9_000).expect("reads")
                {
                    if piece.is_empty() {
                        assert_eq!(found, data(at), "the snapshot of {at}");
                        whole.store(at, Ordering::Release);
                        break;
                    }
                    found.extend_from_slice(&piece);
                    assert_eq!(found, data(at)[..found.len()], "the snapshot of {at}");
                }
            }
        });
        for at in 1..=LAST {
            let meta = finish_snapshot(&mut *writer, id(1, at), &data(at));
            server.storage().publish(&meta).expect("publishes");
            newest.store(at, Ordering::Release);
            // After every fourth snapshot, wait until the reader has read that snapshot completely.
            while at % 4 == 0 && whole.load(Ordering::Acquire) < at && !reading.is_finished() {
                thread::yield_now();
            }
        }
        reading.join().expect("the reader ends well");
    });
}

/// One thread can write a snapshot while another appends to the log.
pub(super) fn writer_beside_log(mut server: Server) {
    let data: Vec<u8> = (0..1_500_000u32).map(|at| (at / 7) as u8).collect();
    server.begin_log(5);
    let mut writer = server.writer();
    let last = id(1, 3);
    let meta = thread::scope(|scope| {
        let writing = scope.spawn(|| finish_snapshot(&mut *writer, last, &data));
        for at in 6..=60 {
            server.append(entries(1, [at]));
        }
        writing.join().expect("the writer ends well")
    });
    server.storage().publish(&meta).expect("publishes");
    let mut reader = server.reader();
    check_snapshot(&mut *reader, last, &data, 100_000);
    drop((reader, writer));
    server.finds(&entries(1, 4..=60));
    assert_eq!(server.recovered.snapshot, Some(meta));
}

/// Readers and snapshot writers may outlive their storage. They must then either work correctly or return an
/// error, and a snapshot that they write must not be visible after a restart.
pub(super) fn side_objects_outlive(mut server: Server) {
    server.begin_log(9);
    let meta = server.snapshot(id(1, 2), b"two");
    let mut reader = server.reader();
    let mut writer = server.writer();
    writer.begin(id(1, 5)).expect("begins");
    server.stop();
    if let Ok(found) = reader.entries(Index(3), Index(4), u64::MAX) {
        assert_eq!(found, Some(entries(1, 3..=4)));
    }
    if let Ok(found) = reader.snapshot(meta.last, 0, 99) {
        assert_eq!(found, Some(Bytes::from_static(b"two")));
    }
    let five = describe(id(1, 5), b"five");
    let _ = writer.write(b"five").and_then(|()| writer.finish(&five));
    drop((reader, writer));
    server.finds(&entries(1, 3..=9));
    assert_eq!(server.recovered.snapshot, Some(meta));
}
