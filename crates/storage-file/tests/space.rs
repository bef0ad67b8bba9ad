//! Tests that the log leaves enough free space for a snapshot, and releases space that it no longer needs.

use crate::support::workload::{Step, append, entries, id, identify, index, run, term};
use crate::support::{CrashDisk, Image, open};
use atomix_storage::{Storage, StorageError};

const SEGMENT: u64 = 8_192;
/// Length of the manifests and the mark.
const FIXED: u64 = 33 << 10;
const VALUE: usize = 300;

/// Appends entries until the storage has no room. The state grows with each. Returns their number.
fn fill(storage: &mut dyn Storage) -> u64 {
    run(storage, &identify()).unwrap();
    let mut last = 0;
    while storage.has_room().unwrap() {
        last += 1;
        storage.keep_free(last * VALUE as u64);
        run(storage, &append(entries(1, last..=last, VALUE))).unwrap();
    }
    last
}

#[test]
fn d9_a_full_volume_has_room_for_a_snapshot_of_its_state() {
    for total in (80_000..240_000).step_by(7_001) {
        let disk = CrashDisk::new(Image::default());
        disk.tell_total(total);
        let storage = &mut open(&disk, SEGMENT).unwrap().storage;
        let state = fill(storage) * VALUE as u64;
        let space = storage.space().unwrap();
        assert!(space.free >= state, "{space:?}, with a state of {state}");
        assert!(state > (total - FIXED) / 5, "{space:?} holds only {state}");
        assert!(space.is_tight && space.headroom == 0 && space.used + space.free == total, "{space:?}");
    }
}

#[test]
fn d9_space_returns_also_after_the_reserve_is_used_up() {
    let disk = CrashDisk::new(Image::default());
    disk.tell_total(100_000);
    let mut storage = open(&disk, SEGMENT).unwrap().storage;
    let mut last = fill(&mut storage);
    let state = last * VALUE as u64;
    let refused = loop {
        match run(&mut storage, &append(entries(1, last + 1..=last + 1, 10))) {
            Ok(()) => last += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, StorageError::Full(_)), "{refused}");
    assert!(storage.space().unwrap().free >= state / 2);
    storage.keep_free(2_000);
    for step in [
        Step::PrepareReclaim,
        Step::Publish(id(term(1), index(last))),
        Step::Compact(index(last)),
        Step::Reclaim,
    ] {
        run(&mut storage, &step).unwrap();
    }
    assert!(storage.has_room().unwrap());
    assert_eq!(disk.image().named("log-").len(), 1);
    assert!(storage.space().unwrap().used < FIXED + 2 * SEGMENT, "{:?}", disk.image().names());
    run(&mut storage, &append(entries(1, last + 1..=last + 1, VALUE))).unwrap();
    drop(storage);
    let opened = open(&disk, SEGMENT).unwrap();
    assert_eq!((opened.entries.len(), opened.recovered.damage), (1, Vec::new()));
}

#[test]
fn d9_a_small_snapshot_gets_room_from_the_log_when_other_files_have_taken_the_last_byte() {
    const LONG: u64 = 8 * SEGMENT;
    let disk = CrashDisk::new(Image::default());
    disk.tell_total(1 << 20);
    let mut storage = open(&disk, LONG).unwrap().storage;
    run(&mut storage, &identify()).unwrap();
    run(&mut storage, &append(entries(1, 1..=150, VALUE))).unwrap();
    run(&mut storage, &append(entries(1, 151..=300, VALUE))).unwrap();
    run(&mut storage, &append(entries(1, 301..=450, VALUE))).unwrap();
    disk.tell_total(storage.space().unwrap().used);
    let mut last = 450;
    while storage.has_room().unwrap() {
        last += 1;
        run(&mut storage, &append(entries(1, last..=last, VALUE))).unwrap();
    }
    // This disk has let the log take a segment that was announced earlier.
    disk.tell_total(storage.space().unwrap().used);
    // A large snapshot would not fit anyway, so the log keeps its room.
    storage.keep_free(LONG);
    run(&mut storage, &Step::PrepareReclaim).unwrap();
    assert_eq!(storage.space().unwrap().free, 0);

    storage.keep_free(2_000);
    run(&mut storage, &Step::PrepareReclaim).unwrap();
    assert!(storage.space().unwrap().free >= 2_000);
    assert_eq!(storage.find_damage(), None);
    let restarted = open(&CrashDisk::new(disk.image()), LONG).unwrap();
    assert_eq!((restarted.entries.len() as u64, restarted.recovered.damage), (last, Vec::new()));

    for step in [Step::Publish(id(term(1), index(last))), Step::Compact(index(last)), Step::Reclaim] {
        run(&mut storage, &step).unwrap();
    }
    assert!(storage.has_room().unwrap());
}
