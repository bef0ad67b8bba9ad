//! Tests of files that are created in the background.

use super::*;
use crate::{Disk, FolderDisk};

fn made_in_background(disk: &mut FolderDisk, name: &str) {
    disk.prepare(name, 100);
    while !disk.zeros.prepared.as_ref().is_some_and(|prepared| prepared.thread.is_finished()) {
        std::thread::yield_now();
    }
}

/// The same call would succeed now. But a repeated sync also succeeds, although the data of the failed one is
/// lost.
#[test]
fn d5_what_failed_in_the_background_is_not_tried_again() {
    let place = tempfile::tempdir().unwrap();
    let path = place.path();
    let kind = |result: io::Result<()>| result.map_err(|error| error.kind());
    let mut disk = FolderDisk::open(path).unwrap();
    made_in_background(&mut disk, "gone/one");
    std::fs::create_dir(path.join("gone")).unwrap();
    assert_eq!(kind(disk.allocate("gone/one", 100)), Err(io::ErrorKind::NotFound));
    // The file in the background is never requested, so the next request returns its error.
    for reserve in [false, true] {
        made_in_background(&mut disk, "far/two");
        disk.prepare("three", 100);
        let told = if reserve { disk.set_aside("reserve", 10) } else { disk.allocate("another", 10) };
        assert_eq!(kind(told), Err(io::ErrorKind::NotFound));
    }
}

#[test]
fn what_found_no_room_in_the_background_or_is_of_another_length_is_made_again() {
    let place = tempfile::tempdir().unwrap();
    let mut disk = FolderDisk::open(place.path()).unwrap();
    for error in [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded, io::ErrorKind::Interrupted] {
        let thread = std::thread::spawn(move || Err(error.into()));
        let stage = Arc::new(Mutex::new(Stage::Growing));
        disk.zeros.prepared = Some(Prepared { name: "file".into(), length: 100, stage, thread });
        disk.allocate("file", 100).unwrap();
        assert_eq!(std::fs::metadata(place.path().join("file")).unwrap().len(), 100, "{error:?}");
        disk.remove("file").unwrap();
    }
    made_in_background(&mut disk, "file");
    disk.allocate("file", 50).unwrap();
    assert_eq!(std::fs::metadata(place.path().join("file")).unwrap().len(), 50);
}

#[test]
fn a_file_is_taken_while_its_thread_is_in_a_sync() {
    let place = tempfile::tempdir().unwrap();
    let mut disk = FolderDisk::open(place.path()).unwrap();
    disk.set_aside("file", 100).unwrap();
    let (end_sync, sync) = std::sync::mpsc::channel();
    let thread = std::thread::spawn(move || sync.recv().unwrap());
    let stage = Arc::new(Mutex::new(Stage::Reserved));
    disk.zeros.prepared = Some(Prepared { name: "file".into(), length: 100, stage: stage.clone(), thread });
    disk.allocate("file", 100).expect("it does not wait for the thread");
    assert_eq!(*stage.lock(), Stage::Stopped);

    end_sync.send(Err(io::Error::other("the sync has failed"))).unwrap();
    while !disk.zeros.prepared.as_ref().unwrap().thread.is_finished() {
        std::thread::yield_now();
    }
    disk.prepare("next", 100);
    assert!(disk.allocate("next", 100).unwrap_err().to_string().contains("the sync has failed"));
}

#[test]
fn the_thread_pauses_between_pieces_and_no_caller_waits_for_a_pause() {
    const LENGTH: u64 = 2 * ZEROS.len() as u64;
    for requested in [None, Some(LENGTH), Some(100)] {
        let place = tempfile::tempdir().unwrap();
        let mut disk = FolderDisk::open(place.path()).unwrap();
        let stage = Arc::new(Mutex::new(Stage::Announced));
        let folder = disk.folder.clone();
        let shared = stage.clone();
        let pause = Some(Duration::from_secs(3_600));
        let thread = std::thread::spawn(move || fill_in_background(&folder, "file", LENGTH, pause, &shared));
        // Without the pause, the thread would usually finish in this time.
        std::thread::sleep(PAUSE);
        assert!(!thread.is_finished() || *stage.lock() == Stage::Growing);
        disk.zeros.prepared = Some(Prepared { name: "file".into(), length: LENGTH, stage, thread });
        if let Some(length) = requested {
            disk.allocate("file", length).unwrap();
            assert_eq!(std::fs::metadata(place.path().join("file")).unwrap().len(), length);
            assert!(length == LENGTH || disk.zeros.prepared.is_none(), "the replaced file is still open");
        }
        drop(disk);
    }
}

#[test]
fn no_zeros_overwrite_a_file_that_was_taken_early() {
    const LENGTH: u64 = 3 * ZEROS_PER_SYNC;
    // Only the first segment is filled without pauses.
    for (segment, micros) in [(1, 0), (1, 100), (1, 1_000), (1, 5_000), (2, 5_000)] {
        let name = names::segment(segment);
        let place = tempfile::tempdir().unwrap();
        let mut disk = FolderDisk::open(place.path()).unwrap();
        disk.prepare(&name, LENGTH);
        std::thread::sleep(Duration::from_micros(micros));
        disk.allocate(&name, LENGTH).unwrap();
        pieces(LENGTH).for_each(|(at, _)| disk.write_at(&name, at, &[b"data"]).unwrap());
        drop(disk);
        let content = std::fs::read(place.path().join(&name)).unwrap();
        assert_eq!(content.len() as u64, LENGTH);
        assert!(
            content.chunks(ZEROS.len()).all(|piece| piece.starts_with(b"data") && piece[4..] == ZEROS[4..])
        );
    }
}
