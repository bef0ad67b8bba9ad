//! Tests that only one process at a time can open a storage backend's data.

use atomix_protocol::{Index, WriteBatch};
use atomix_storage::{Storage, StorageError};

use super::server::{entries, identity};

/// A function that tries to open the same server's data each time it is called.
///
/// The tests call it even while a storage from an earlier call still exists, so the data may be in use.
pub type Door = Box<dyn FnMut() -> Result<Box<dyn Storage>, StorageError>>;

/// Runs the tests that check that only one process at a time can use a storage backend's data.
///
/// Each call to `fresh` must return a [`Door`] to a location that contains no data yet.
///
/// # Panics
/// Panics if the backend violates the contract of [`Storage`]. The message identifies the requirement that it
/// failed.
pub fn exclusive(fresh: &mut dyn FnMut() -> Door) {
    let mut door = fresh();
    let mut first = opened(&mut door).expect("nobody uses it");
    let batch =
        WriteBatch { identity: Some(identity()), entries: entries(1, 1..=3), ..WriteBatch::default() };
    first.write(&batch).expect("writes");
    refused(&mut door, "it is open");
    let more = WriteBatch { entries: entries(1, 4..=5), ..WriteBatch::default() };
    first.write(&more).expect("nothing has happened to the first");
    let mut reader = first.reader().expect("a reader");
    let writer = first.snapshot_writer().expect("a snapshot writer");
    drop(first);
    refused(&mut door, "its side objects live");
    drop(writer);
    refused(&mut door, "one of its side objects lives");
    let _ = reader.entries(Index(1), Index(5), u64::MAX);
    drop(reader);
    let mut found = Vec::new();
    let mut second = door().expect("it is free again");
    let recovered = second.recover(&mut |entry| found.push(entry)).expect("recovers");
    assert_eq!(recovered.identity, Some(identity()));
    assert_eq!(found, entries(1, 1..=5));
}

fn opened(door: &mut Door) -> Result<Box<dyn Storage>, StorageError> {
    let mut storage = door()?;
    storage.recover(&mut |_| {})?;
    Ok(storage)
}

fn refused(door: &mut Door, why: &str) {
    let second = opened(door).map(|_| ());
    assert!(matches!(second, Err(StorageError::InUse(_))), "opened though {why}: {second:?}");
}
