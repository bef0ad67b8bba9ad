//! Tests of the disk on a real folder.

use super::*;

fn made_in_background(disk: &mut FolderDisk, name: &str) {
    disk.prepare(name, 100);
    while !disk.prepared.as_ref().is_some_and(|prepared| prepared.thread.is_finished()) {
        std::thread::yield_now();
    }
}

#[test]
fn what_the_folder_has_lost_is_not_synced() {
    let harms: [fn(&Path); 3] = [
        |path| std::fs::remove_dir_all(path).unwrap(),
        |path| std::fs::rename(path, path.with_extension("moved")).unwrap(),
        |path| {
            std::fs::remove_file(path.join("file")).unwrap();
            std::fs::write(path.join("file"), "another").unwrap();
        },
    ];
    for harm in harms {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("data");
        let mut disk = FolderDisk::open(&path).unwrap();
        disk.allocate("file", 100).unwrap();
        disk.sync("file").unwrap();
        harm(&path);
        disk.write_at("file", 0, &[b"acknowledged"]).unwrap();
        let refused = (0..1_000).find_map(|_| {
            std::thread::sleep(CHECK_INTERVAL / 10);
            disk.sync("file").err()
        });
        let error = refused.unwrap().to_string();
        assert!(error.contains("no longer in the data directory"), "{error}");
    }
}

#[test]
fn a_sync_fails_after_another_file_with_data_was_removed() {
    let segment = names::segment(1);
    let snapshot = names::snapshot(atomix_protocol::EntryId::ZERO);
    for removed in [names::MANIFESTS[0], &segment, &snapshot, names::RESERVE] {
        let place = tempfile::tempdir().unwrap();
        std::fs::write(place.path().join(names::MANIFESTS[0]), "of an earlier start").unwrap();
        let mut disk = FolderDisk::open(place.path()).unwrap();
        for name in ["file", &segment, &names::segment(2), names::UNPUBLISHED, names::RESERVE] {
            disk.allocate(name, 100).unwrap();
        }
        disk.rename(names::UNPUBLISHED, &snapshot).unwrap();
        disk.remove(&names::segment(2)).unwrap();
        std::fs::remove_file(place.path().join(removed)).unwrap();
        let named = disk.sync("file").map_err(|error| error.to_string().contains(removed));
        assert_eq!(named, if removed == names::RESERVE { Ok(()) } else { Err(true) }, "{removed}");
    }
}

#[test]
fn a_folder_without_its_lock_file_is_still_in_use() {
    let place = tempfile::tempdir().unwrap();
    let _disk = FolderDisk::open(place.path()).unwrap();
    std::fs::remove_file(place.path().join(LOCK)).unwrap();
    assert!(matches!(FolderDisk::open(place.path()), Err(StorageError::InUse(_))));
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
        let stop = Arc::new(AtomicBool::new(false));
        disk.prepared = Some(Prepared { name: "file".into(), length: 100, stop, thread });
        disk.allocate("file", 100).unwrap();
        assert_eq!(std::fs::metadata(place.path().join("file")).unwrap().len(), 100, "{error:?}");
        disk.remove("file").unwrap();
    }
    made_in_background(&mut disk, "file");
    disk.allocate("file", 50).unwrap();
    assert_eq!(std::fs::metadata(place.path().join("file")).unwrap().len(), 50);
}
