//! Tests every crash point of small workloads by simulating a power cut after each disk operation.
//!
//! A workload has at most twelve steps. A step is a storage call (a batch, a snapshot, a compaction or a
//! check for free space), a restart, or a change in whether the disk is full. Each step causes a few disk
//! operations, such as creating, writing, renaming or removing a file, or syncing a file or the directory.
//!
//! In a power cut, each unsynced operation is kept, dropped, torn between sectors or torn within a sector.
//! [`images`] chooses which combinations of these outcomes to try. Identical disk images are deduplicated
//! only within one workload and moment, because the acceptable states differ from one moment to the next.

mod acts;
mod crashes;
mod images;
mod tally;
mod workloads;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use crate::support::Operation;
use acts::{ACTS, ran};
use crashes::crashes;
use tally::Tally;
use workloads::{all, named};

/// Minimum number of images at the full size of the tests.
const IMAGES: usize = 100_000;

// Rule: D1 D2
#[test]
fn every_crash_point() {
    let workloads = all();
    let next = AtomicUsize::new(0);
    let tallies = Mutex::new(Vec::new());
    let work = || {
        while let Some(workload) = workloads.get(next.fetch_add(1, Ordering::Relaxed)) {
            let tally = crashes(workload);
            tallies.lock().unwrap_or_else(PoisonError::into_inner).push((workload.name, tally));
        }
    };
    std::thread::scope(|scope| {
        let running = [scope.spawn(work), scope.spawn(work)];
        running.into_iter().for_each(|thread| thread.join().unwrap());
    });
    let mut sum = Tally::default();
    for (name, tally) in tallies.into_inner().unwrap() {
        let Tally { operations, drawn, images, second, .. } = &tally;
        println!(
            "{name}: {operations} disk operations, {images} images ({drawn} drawn), {second} after a second crash"
        );
        sum.add(tally);
    }
    let Tally { operations, drawn, images, all, second, lost, invented, wrong } = sum;
    println!(
        "{} workloads of up to {ACTS} operations, {operations} disk operations: {images} images that differ at their workload and moment \
         ({drawn} drawn, {} that differ at all), and {second} after a second crash; \
         {lost} acknowledged records lost, {invented} records found that were never written",
        workloads.len(),
        all.len(),
    );
    assert!(wrong.is_empty(), "{} images are wrong; the first:\n{}", wrong.len(), wrong[0]);
    assert_eq!((lost, invented), (0, 0));
    assert!(images >= test_sizes::pick(workloads.len(), IMAGES), "only {images} images");
}

/// Checks that the workloads cover the situations for which they were written.
#[test]
fn the_workloads_are_not_vacuous() {
    for (name, from, to) in [
        ("recycled segments", "log-", "spare.seg"),
        ("recycled segments", "spare.seg", "log-"),
        ("recycled and prepared segments", "spare.seg", "log-"),
        ("recycled segments and truncations", "spare.seg", "log-"),
        ("the reserve", "reserve.seg", "log-"),
        ("the reserve, twice", "reserve.seg", "log-"),
        ("a full disk in a repair", "reserve.seg", "log-"),
        ("a full disk with snapshots", "spare.seg", "reserve.seg"),
    ] {
        let renamed = |done: &Operation| matches!(done, Operation::Rename { from: a, to: b } if a.starts_with(from) && b.starts_with(to));
        assert!(ran(&named(name)).disk.operations().iter().any(renamed), "{name}: {from} never became {to}");
    }
    // After corruption of its end, a segment remains part of the log.
    for workload in workloads::repairs::all().iter().filter(|workload| workload.name != "repair of the end") {
        let operations = ran(workload).disk.operations();
        let gone = |done: &Operation| match done {
            Operation::Rename { from, .. } => from.starts_with("log-"),
            Operation::Remove { name } => name.starts_with("log-"),
            _ => false,
        };
        assert!(operations.iter().any(gone), "{}: no segment was removed from the log", workload.name);
    }
    for workload in all() {
        let with_this_name = all().into_iter().filter(|other| other.name == workload.name).count();
        assert_eq!(with_this_name, 1, "{}", workload.name);
    }
}
