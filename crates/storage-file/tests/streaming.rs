//! Tests reading a snapshot while the storage is still verifying it.

use std::io::Read;

use atomix_protocol::EntryId;
use atomix_storage::Storage;
use atomix_storage_file::{FileOptions, FileStorage};

use crate::support::workload::{SEGMENT, Step, after, id, index, log, snapshot_data, term};
use crate::support::{CrashDisk, Image};

/// Returns a directory with two snapshots, and their last entries.
fn directory() -> (Image, [EntryId; 2]) {
    let lasts = [id(term(1), index(3)), id(term(2), index(8))];
    let steps = Vec::from_iter(log().into_iter().chain(lasts.map(Step::Publish)));
    (after(Image::default(), &steps).image(), lasts)
}

/// Returns the snapshot that the storage has chosen, and what `read` has made of each one that it was offered.
fn recover<T>(image: Image, read: impl Fn(&mut dyn Read) -> T) -> (EntryId, Vec<T>) {
    let options = FileOptions { segment_bytes: SEGMENT };
    let mut storage = FileStorage::open(Box::new(CrashDisk::new(image)), options).unwrap();
    let mut results = Vec::new();
    let recovered =
        storage.recover_streaming(&mut |_, bytes| results.push(read(bytes)), &mut |_| ()).unwrap();
    (recovered.snapshot.unwrap().last, results)
}

fn whole(input: &mut dyn Read) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes).ok().map(|_| bytes)
}

#[test]
fn only_the_newest_snapshot_is_read() {
    let (image, [_, newest]) = directory();
    assert_eq!(recover(image, whole), (newest, vec![Some(snapshot_data(newest))]));
}

#[test]
fn damage_fails_the_read_and_is_found_even_if_the_server_reads_nothing() {
    let (mut image, [older, newest]) = directory();
    let name = image.named("snapshot-").pop().unwrap();
    let data = snapshot_data(newest);
    let start = image.file(&name).windows(data.len()).position(|window| window == data).unwrap();
    image.file_mut(&name)[start + data.len() - 1] ^= 1;
    assert_eq!(recover(image.clone(), whole), (older, vec![None, Some(snapshot_data(older))]));
    assert_eq!(recover(image, |_| ()).0, older);
}
