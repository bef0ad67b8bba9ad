//! The data of a removed member is set aside in one step (U4).

use atomix_storage::{Recovered, Storage};

use crate::support::workload::{SEGMENT, Step, after, append, entries, id, identify, index, term};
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
                let found = open(&CrashDisk::new(point.image(fate)), SEGMENT).unwrap();
                let is_whole = found.recovered == whole.recovered && found.entries == whole.entries;
                let is_empty = found.recovered == Recovered::default() && found.entries.is_empty();
                assert!(is_whole || is_empty, "after {prefix} operations, keeping {kept:b}");
                outcomes[usize::from(is_empty)] += 1;
            }
        }
        assert!(!outcomes.contains(&0));
    }
}
