//! Runs the storage conformance suite against the redb backend.

use std::rc::Rc;

use atomix_storage::Storage;
use atomix_storage_redb::{RedbOptions, RedbStorage};
use atomix_testkit::conformance::storage;

#[test]
fn the_storage_conforms_in_a_directory() {
    storage::suite(&mut || {
        let folder = Rc::new(tempfile::tempdir().expect("a temporary directory"));
        Box::new(move || {
            let storage = RedbStorage::open(folder.path().join("data"), RedbOptions::default());
            Box::new(storage.expect("opens")) as Box<dyn Storage>
        })
    });
}

#[test]
fn a_directory_tells_its_space() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut storage = RedbStorage::open(folder.path().join("data"), RedbOptions::default()).expect("opens");
    storage.recover(&mut |_| {}).expect("recovers");
    let space = storage.space().expect("a space");
    assert!(space.used > 0 && space.free <= space.total && space.headroom == space.free, "{space:?}");
}

#[test]
fn only_one_storage_opens_a_directory() {
    storage::exclusive(&mut || {
        let folder = Rc::new(tempfile::tempdir().expect("a temporary directory"));
        Box::new(move || {
            let storage = RedbStorage::open(folder.path().join("data"), RedbOptions::default())?;
            Ok(Box::new(storage) as Box<dyn Storage>)
        })
    });
}

#[test]
fn u4_a_directory_is_empty_after_its_data_was_set_aside() {
    use atomix_protocol::{Identity, Incarnation, WriteBatch};
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut storage = RedbStorage::open(folder.path(), RedbOptions::default()).expect("opens");
    for life in 1..=4 {
        assert_eq!(storage.recover(&mut |_| {}).expect("recovers").identity, None);
        let identity = Some(Identity { incarnation: Incarnation(life) });
        storage.write(&WriteBatch { identity, ..WriteBatch::default() }).expect("writes");
        storage.set_aside().expect("renames");
    }
    drop(storage);
    assert!(!folder.path().join("atomix.redb.2.removed").exists());
    for (life, name) in
        [(1, "atomix.redb.removed"), (3, "atomix.redb.3.removed"), (4, "atomix.redb.4.removed")]
    {
        std::fs::rename(folder.path().join(name), folder.path().join("atomix.redb")).expect("kept");
        let mut storage = RedbStorage::open(folder.path(), RedbOptions::default()).expect("opens");
        let identity = storage.recover(&mut |_| {}).expect("recovers").identity;
        assert_eq!(identity, Some(Identity { incarnation: Incarnation(life) }));
    }
}
