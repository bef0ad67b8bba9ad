//! Tests of the format version that keeps releases before 0.1.3 from opening a database (M13).

use atomix_protocol::feature::Feature;
use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::{Entry, Term, WriteBatch, mark};
use atomix_storage::Storage;
use redb::{Builder, ReadableDatabase};

use super::device::Device;
use super::{batch, entry, id, identify, snapshot, start};
use crate::tables::{FORMAT, META};

fn version(device: &Device) -> u8 {
    let database = Builder::new().create_with_backend(device.backend()).expect("opens");
    let meta = database.begin_read().expect("begins").open_table(META).expect("opens");
    meta.get(FORMAT).expect("reads").expect("is there").value()[0]
}

fn raise(feature: Feature, index: u64) -> Entry {
    let raise = RaiseLevel { kind: feature.name().into(), level: 1, decided_in: Term(1) };
    Entry { payload: SessionEntry::RaiseLevel(raise).encode(), ..entry(index, 0) }
}

#[test]
fn m13_only_the_entry_or_a_snapshot_with_the_mark_raises_the_version() {
    for (feature, head, expected) in [
        (Feature::IdempotencyKeys, b"\x08sessions\x02\x00", 1),
        (Feature::Mark, b"\x08sessions\x02\x00", 2),
        (Feature::IdempotencyKeys, mark::SNAPSHOT_HEAD, 2),
    ] {
        let device = Device::default();
        let (mut storage, ..) = start(&device);
        storage.write(&identify()).expect("writes");
        storage.write(&batch(vec![raise(feature, 1)])).expect("writes");
        snapshot(&mut storage, id(1, 1), head);
        drop(storage);
        assert!(start(&device).1.snapshot.is_some());
        assert_eq!(version(&device), expected, "{feature:?}");
    }
}

#[test]
fn m13_the_version_goes_back_with_an_entry_that_a_later_leader_replaces() {
    for (kept, has_snapshot, expected) in [(1, false, 1), (2, false, 2), (1, true, 2)] {
        let device = Device::default();
        let (mut storage, ..) = start(&device);
        storage.write(&identify()).expect("writes");
        storage.write(&batch(vec![entry(1, 9), raise(Feature::Mark, 2), entry(3, 9)])).expect("writes");
        if has_snapshot {
            snapshot(&mut storage, id(1, 1), mark::SNAPSHOT_HEAD);
        }
        let replacing = WriteBatch { truncate_after: Some(id(1, kept)), ..batch(vec![entry(kept + 1, 9)]) };
        storage.write(&replacing).expect("writes");
        drop(storage);
        assert_eq!(version(&device), expected, "{kept} entries are kept");
    }
}
