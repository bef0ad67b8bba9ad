//! Tests of `FolderDisk` with a real directory.

use super::*;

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
fn a_sync_tells_a_lost_file_from_a_lost_identity() {
    use io::ErrorKind::{NotFound, Other};
    let [first, second] = names::MANIFESTS;
    for (removed, wanted) in [
        (&[first, "another"][..], Ok(())),
        (&["file"], Err(NotFound)),
        (&[first, second], Err(Other)),
        (&[first, second, "file"], Err(Other)),
    ] {
        let place = tempfile::tempdir().unwrap();
        std::fs::write(place.path().join(first), "of an earlier start").unwrap();
        let mut disk = FolderDisk::open(place.path()).unwrap();
        for name in ["file", "another", second] {
            disk.allocate(name, 100).unwrap();
        }
        disk.write_at("file", 0, &[b"open"]).unwrap();
        removed.iter().for_each(|name| std::fs::remove_file(place.path().join(name)).unwrap());
        assert_eq!(disk.sync("file").map_err(|error| error.kind()), wanted, "{removed:?}");
    }
}

#[test]
fn an_uncached_read_returns_any_range_of_the_file_that_has_the_name() {
    let place = tempfile::tempdir().unwrap();
    let mut disk = FolderDisk::open(place.path()).unwrap();
    let content: Vec<u8> = (0..10_000u32).map(|at| (at % 251) as u8).collect();
    disk.allocate("file", 0).unwrap();
    disk.write_at("file", 0, &[&content]).unwrap();
    for (offset, length) in
        [(0, 64), (4_090, 10), (4_096, 4_096), (1, 20_000), (9_999, 5), (10_000, 1), (50_000, 9), (7, 0)]
    {
        let mut buffer = vec![0; length];
        let read = disk.read_uncached("file", offset as u64, &mut buffer).unwrap();
        let rest = content.get(offset..).unwrap_or_default();
        assert_eq!(buffer[..read], rest[..length.min(rest.len())], "{length} bytes at {offset}");
    }
    std::fs::remove_file(place.path().join("file")).unwrap();
    assert_eq!(disk.read_uncached("file", 0, &mut [0]).unwrap_err().kind(), io::ErrorKind::NotFound);
}

#[test]
fn a_folder_without_its_lock_file_is_still_in_use() {
    let place = tempfile::tempdir().unwrap();
    let _disk = FolderDisk::open(place.path()).unwrap();
    std::fs::remove_file(place.path().join(LOCK)).unwrap();
    assert!(matches!(FolderDisk::open(place.path()), Err(StorageError::InUse(_))));
}

#[test]
fn a_child_process_that_has_inherited_the_locks_does_not_keep_them() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FolderDisk::open(directory.path()).unwrap();
    let files = disk.folder.lock.iter().chain([&disk.folder.handle]);
    let _inherited = Vec::from_iter(files.map(|file| file.try_clone().unwrap()));
    drop(disk);
    FolderDisk::open(directory.path()).expect("the directory is free");
}
