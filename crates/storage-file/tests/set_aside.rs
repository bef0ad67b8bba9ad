//! Tests that a removed member's data is set aside atomically (U4), and that startup discards no other data.

use atomix_protocol::{ClusterId, Configuration, WriteBatch};
use atomix_storage::{Recovered, Storage, StorageError};

use crate::support::workload::{SEGMENT, Step, after, append, entries, id, identify, index, term, vote};
use crate::support::{CrashDisk, Fate, Image, open};

fn with_data(image: Image) -> Image {
    after(image, &[identify(), append(entries(1, 1..=9, 200)), Step::Publish(id(term(1), index(2)))]).image()
}

fn set_aside(image: Image) -> CrashDisk {
    let disk = CrashDisk::new(image);
    let mut storage = open(&disk, SEGMENT).unwrap().storage;
    storage.set_aside().unwrap();
    assert_eq!(storage.recover(&mut |entry| panic!("{entry:?} is left")).unwrap(), Recovered::default());
    disk
}

fn removed(image: &Image) -> Vec<String> {
    image.names().into_iter().filter(|name| name.ends_with(".removed")).collect()
}

#[test]
fn u4_a_crash_leaves_all_data_or_none() {
    let first = with_data(Image::default());
    let whole = open(&CrashDisk::new(first.clone()), SEGMENT).unwrap();
    // The second time, the directory has the files of the first.
    for image in [first.clone(), with_data(set_aside(first).image())] {
        let disk = set_aside(image);
        assert!(disk.image().names().contains(&"manifest-0.removed".to_owned()));
        let mut outcomes = [0; 2];
        for prefix in 0..=disk.operations().len() {
            let point = disk.crash_point(prefix);
            for kept in 0..1_u32 << point.pending.len().min(8) {
                let fate =
                    |place: usize| if kept >> (place % 8) & 1 == 1 { Fate::Kept } else { Fate::Dropped };
                let crashed = CrashDisk::new(point.image(fate));
                let found = open(&crashed, SEGMENT).unwrap();
                let is_whole = found.recovered == whole.recovered && found.entries == whole.entries;
                let is_empty = found.recovered == Recovered::default() && found.entries.is_empty();
                assert!(is_whole || is_empty, "after {prefix} operations, keeping {kept:b}");
                assert!(is_whole || removed(&crashed.image()) == removed(&disk.image()), "after {prefix}");
                outcomes[usize::from(is_empty)] += 1;
            }
        }
        assert!(!outcomes.contains(&0));
    }
}

#[test]
fn u4_the_first_set_and_the_last_two_stay() {
    let mut image = Image::default();
    let mut manifests = Vec::new();
    for life in 1..=5 {
        image = after(with_data(image), &[vote(term(life))]).image();
        manifests.push(image.file("manifest-0").to_vec());
        image = set_aside(image).image();
    }
    let names = ["manifest-0.4.removed", "manifest-0.5.removed", "manifest-0.removed"];
    assert_eq!(image.named("manifest-0"), names);
    assert!(names.map(|name| image.file(name)) == [3, 4, 0].map(|life: usize| &manifests[life][..]));
}

/// Adopts another cluster than that of the workloads' snapshots.
fn join_other() -> Step {
    let configuration = Some(Configuration { cluster: ClusterId(7), ..Configuration::default() });
    Step::Write(WriteBatch { configuration, ..WriteBatch::default() })
}

#[test]
fn a_directory_that_was_set_aside_may_join_another_cluster() {
    let emptied = set_aside(with_data(Image::default())).image();
    let joined = after(emptied, &[identify(), join_other()]);
    assert_eq!(open(&joined, SEGMENT).unwrap().recovered.snapshot, None);
}

#[test]
fn the_snapshot_of_another_cluster_does_not_empty_the_log() {
    let mut image =
        after(Image::default(), &[identify(), join_other(), append(entries(2, 1..=3, 20))]).image();
    let other = with_data(Image::default());
    for name in other.named("snapshot-") {
        image.add(&name, other.file(&name).to_vec());
    }
    let disk = CrashDisk::new(image);
    assert!(matches!(open(&disk, SEGMENT), Err(StorageError::Foreign(_))));
    assert!(disk.operations().is_empty());
}
