//! Tests that entries from superseded log segments never reappear, even if the newer data is later lost.

use crate::support::workload::{
    SEGMENT, Step, after, append, entries, entry, id, identify, index, replace, run, term,
};
use crate::support::{CrashDisk, Image, OpenStorage, open};

fn single(of: u64) -> impl Fn(u64) -> Step {
    move |at| append(entries(of, at..=at, 61))
}

/// Opens a directory. Checks that the entries follow the snapshot and each other, and that the log can
/// continue. Returns the last index.
fn check(image: Image, text: &str) -> u64 {
    let disk = CrashDisk::new(image);
    let OpenStorage { mut storage, recovered, entries } = open(&disk, SEGMENT).unwrap();
    let snapshot = recovered.snapshot.map_or(0, |meta| meta.last.index.0);
    let found: Vec<u64> = entries.iter().map(|entry| entry.id.index.0).collect();
    assert!(
        found.iter().copied().eq((snapshot + 1..).take(found.len())),
        "{text}: {found:?} behind {snapshot}"
    );
    let last = found.last().copied().unwrap_or(snapshot);
    run(&mut storage, &append(vec![entry(term(9), index(last + 1), 5)])).unwrap();
    drop(storage);
    let again = open(&disk, SEGMENT).unwrap().entries;
    assert_eq!(again.last().map(|entry| entry.id), Some(id(term(9), index(last + 1))), "{text}: continued");
    assert_eq!(again.len(), found.len() + 1, "{text}: continued");
    last
}

/// Checks the directory with each segment lost, and with each corrupt at its end. Returns how often the whole
/// log was found.
fn check_losses(image: &Image, last: u64) -> usize {
    let mut whole = 0;
    for name in image.named("log-") {
        let mut lost = image.clone();
        lost.remove(&name);
        whole += usize::from(check(lost, &format!("{name} lost")) == last);
        let mut damaged = image.clone();
        let end = image.used(&name) - 1;
        damaged.file_mut(&name)[end] ^= 1;
        whole += usize::from(check(damaged, &format!("{name} corrupt")) == last);
    }
    whole
}

/// The start of the log was lost, and a leader sent everything again.
#[test]
fn entries_follow_each_other_after_two_losses() {
    let steps: Vec<Step> = std::iter::once(identify()).chain((1..=30).map(single(1))).collect();
    let mut image = after(Image::default(), &steps).image();
    image.remove(&image.named("log-")[0].clone());
    let mut whole = 0;
    for snapshot in 8..24 {
        let disk = CrashDisk::new(image.clone());
        let OpenStorage { mut storage, entries: found, .. } = open(&disk, SEGMENT).unwrap();
        assert_eq!(found, []);
        for step in (1..=24).map(single(1)).chain([Step::Publish(id(term(1), index(snapshot)))]) {
            run(&mut storage, &step).unwrap();
        }
        drop(storage);
        whole += check_losses(&disk.image(), 24);
    }
    assert!(whole > 0);
}

/// A leader replaced the end of the log, and a later snapshot was taken.
#[test]
fn entries_follow_each_other_after_a_truncation_and_a_loss() {
    let mut whole = 0;
    for kept in [4, 9, 14] {
        for snapshot in kept + 1..kept + 12 {
            let mut steps: Vec<Step> = std::iter::once(identify()).chain((1..=40).map(single(1))).collect();
            steps.push(replace(id(term(1), index(kept)), Vec::new()));
            steps.extend((kept + 1..=kept + 25).map(single(2)));
            steps.push(Step::Publish(id(term(2), index(snapshot))));
            whole += check_losses(&after(Image::default(), &steps).image(), kept + 25);
        }
    }
    // Most of the corruption is in replaced segments, and loses nothing.
    assert!(whole > 600, "{whole}");
}

/// The log continued after a snapshot that a leader had sent. That snapshot was lost, and the next leader
/// sends an older one.
#[test]
fn entries_from_before_a_lost_snapshot_never_come_back() {
    let mut steps: Vec<Step> = std::iter::once(identify()).chain((1..=10).map(single(1))).collect();
    steps.push(Step::Publish(id(term(2), index(18))));
    steps.push(replace(id(term(2), index(18)), Vec::new()));
    steps.extend((19..=25).map(single(2)));
    let mut image = after(Image::default(), &steps).image();
    for name in image.named("snapshot-") {
        image.remove(&name);
    }
    let disk = CrashDisk::new(image);
    let OpenStorage { mut storage, entries: found, .. } = open(&disk, SEGMENT).unwrap();
    assert_eq!(found, []);
    run(&mut storage, &Step::Publish(id(term(1), index(6)))).unwrap();
    drop(storage);
    assert_eq!(check(disk.image(), "an older snapshot"), 6);
}
