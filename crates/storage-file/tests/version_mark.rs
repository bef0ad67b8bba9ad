//! Tests the marker file that makes versions older than 0.1.3 reject a data directory (M13).

use atomix_protocol::feature::Feature;
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::{Entry, mark};
use atomix_storage::{Storage, StorageError};

use crate::support::workload::{
    SEGMENT, Step, after, append, describe, entries, entry, id, identify, index, replace, run, term,
};
use crate::support::{CrashDisk, Fate, Image, open};

/// These versions take each `.snap` file for a snapshot, and refuse a directory in which one has another name.
fn is_refused(image: &Image) -> bool {
    image.names().iter().any(|name| name.ends_with(".snap") && !name.starts_with("snapshot-"))
}

fn raise(feature: Feature, at: u64) -> Step {
    let raise = RaiseLevel { kind: feature.name().into(), level: 1, decided_in: term(1) };
    append(vec![Entry { payload: SessionEntry::RaiseLevel(raise).encode(), ..entry(term(1), index(at), 1) }])
}

fn write_entry(storage: &mut dyn Storage) -> Result<(), StorageError> {
    run(storage, &raise(Feature::Mark, 4))
}

/// Installs a leader's snapshot, whose first bytes arrive one by one.
fn install_snapshot(storage: &mut dyn Storage) -> Result<(), StorageError> {
    let last = id(term(1), index(9));
    let data = [mark::SNAPSHOT_HEAD, &b"the rest"[..]].concat();
    let meta = SnapshotMeta { size: data.len() as u64, checksum: crc32c::crc32c(&data), ..describe(last) };
    let mut writer = storage.snapshot_writer()?;
    writer.begin(last)?;
    data.chunks(1).try_for_each(|byte| writer.write(byte))?;
    writer.finish(&meta)?;
    storage.publish(&meta)
}

fn unmarked() -> Image {
    let snapshot = Step::Publish(id(term(1), index(2)));
    let steps = [identify(), append(entries(1, 1..=2, 20)), raise(Feature::IdempotencyKeys, 3), snapshot];
    let image = after(Image::default(), &steps).image();
    assert!(!is_refused(&image), "a rollback needs this directory");
    image
}

#[test]
fn m13_no_crash_leaves_the_mark_without_its_file() {
    for write in [write_entry, install_snapshot] {
        let disk = CrashDisk::new(unmarked());
        write(&mut open(&disk, SEGMENT).unwrap().storage).unwrap();
        let mut marked = 0;
        for prefix in 0..=disk.operations().len() {
            let point = disk.crash_point(prefix);
            for kept in 0..1_u32 << point.pending.len().min(8) {
                let fate =
                    |place: usize| if kept >> (place % 8) & 1 == 1 { Fate::Kept } else { Fate::Dropped };
                let crashed = CrashDisk::new(point.image(fate));
                let found = open(&crashed, SEGMENT).unwrap();
                let has_snapshot = found.recovered.snapshot.is_some_and(|meta| meta.last.index == index(9));
                if has_snapshot || found.entries.iter().any(mark::is_entry) {
                    assert!(is_refused(&crashed.image()), "after {prefix} operations, keeping {kept:b}");
                    marked += 1;
                }
            }
        }
        assert!(marked > 0);
    }
}

#[test]
fn m13_a_full_disk_refuses_the_entry_until_the_file_fits() {
    let disk = CrashDisk::new(unmarked());
    let mut storage = open(&disk, SEGMENT).unwrap().storage;
    disk.fill(true);
    assert!(matches!(write_entry(&mut storage), Err(StorageError::Full { .. })));
    disk.fill(false);
    write_entry(&mut storage).unwrap();
    drop(storage);
    assert!(open(&disk, SEGMENT).unwrap().entries.iter().any(mark::is_entry) && is_refused(&disk.image()));
}

#[test]
fn m13_the_file_goes_with_an_entry_that_a_later_leader_replaces() {
    let by_entry = [replace(id(term(1), index(3)), entries(2, 4..=4, 20))];
    let last = id(term(2), index(6));
    let by_snapshot = [Step::Publish(last), replace(last, Vec::new())];
    for steps in [&by_entry[..], &by_snapshot] {
        let marked = after(unmarked(), &[raise(Feature::Mark, 4), append(entries(1, 5..=5, 20))]).image();
        let later = after(marked.clone(), &[replace(id(term(1), index(4)), entries(2, 5..=5, 20))]);
        assert!(is_refused(&later.image()), "the entry is still there");

        let disk = after(marked, steps);
        assert!(!is_refused(&disk.image()));
        for prefix in 0..=disk.operations().len() {
            for fate in [Fate::Kept, Fate::Dropped] {
                let crashed = CrashDisk::new(disk.crash(prefix, |_| fate));
                let was_refused = is_refused(&crashed.image());
                let has_mark = open(&crashed, SEGMENT).unwrap().entries.iter().any(mark::is_entry);
                assert!(was_refused || !has_mark, "after {prefix} operations");
                assert_eq!(is_refused(&crashed.image()), has_mark, "after {prefix} operations, and a start");
            }
        }
    }
}

#[test]
fn m13_a_start_puts_back_a_file_that_was_moved_away() {
    for write in [write_entry, install_snapshot] {
        let disk = CrashDisk::new(unmarked());
        write(&mut open(&disk, SEGMENT).unwrap().storage).unwrap();
        let mut image = disk.image();
        image.remove(&image.named("keep-this-file")[0]);
        assert!(is_refused(&after(image, &[]).image()));
    }
}
