//! Workloads in which the disk fills up and space is later freed.

use super::repairs::hole;
use crate::crash_points::acts::{Act, Begin, Workload, after, both, workload};
use crate::support::workload::{
    Step, append, entries, id, identify, index, repair_until, replace, term, vote,
};

pub(crate) fn all() -> Vec<Workload> {
    let lost_copy = Workload { begin: lost_copy(), full: true, ..workload("a start on a full disk", owed()) };
    let damaged = Workload {
        begin: damaged_and_lost_copy(),
        full: true,
        ..workload("a start on a full disk with corruption", owed_repair())
    };
    vec![
        workload("the reserve", reserve()),
        workload("the reserve, twice", twice()),
        workload("a full disk with snapshots", older_snapshot()),
        workload("no room for a snapshot", no_snapshot()),
        Workload { prepares: true, ..workload("space is given back", reclaimed()) },
        lost_copy,
        damaged,
        Workload { begin: hole(), ..workload("a full disk in a repair", repair()) },
    ]
}

fn reserve() -> Vec<Act> {
    let third = append(entries(1, 3..=3, 500));
    vec![
        Act::Do(identify()),
        Act::Do(append(entries(1, 1..=1, 500))),
        Act::Fill(true),
        Act::Do(append(entries(1, 2..=2, 500))),
        Act::HasRoom(false),
        Act::Do(vote(term(3))),
        Act::Refused(third),
        Act::Restart,
        Act::Refused(both(4, 3..=3, 500)),
        Act::Fill(false),
        Act::Do(both(4, 3..=3, 500)),
        Act::HasRoom(true),
    ]
}

fn twice() -> Vec<Act> {
    vec![
        Act::Do(both(1, 1..=1, 700)),
        Act::Fill(true),
        Act::Do(append(entries(1, 2..=2, 700))),
        Act::HasRoom(false),
        Act::Fill(false),
        Act::HasRoom(true),
        Act::Fill(true),
        Act::Do(append(entries(1, 3..=3, 700))),
        Act::HasRoom(false),
        Act::Refused(replace(id(term(1), index(2)), entries(2, 3..=3, 700))),
        Act::Fill(false),
        Act::Do(replace(id(term(1), index(2)), entries(2, 3..=3, 700))),
    ]
}

/// The older snapshot is deleted, and the segment that only it needed becomes the reserve. The server does
/// not request another compaction before there is room.
fn older_snapshot() -> Vec<Act> {
    vec![
        Act::Do(identify()),
        Act::Do(append(entries(1, 1..=2, 350))),
        Act::Do(append(entries(1, 3..=4, 350))),
        Act::Do(Step::Publish(id(term(1), index(3)))),
        Act::Do(Step::Publish(id(term(1), index(4)))),
        Act::Do(Step::Compact(index(4))),
        Act::Fill(true),
        Act::Do(append(entries(1, 5..=5, 700))),
        Act::Do(append(entries(1, 6..=6, 700))),
        Act::HasRoom(true),
        Act::Do(append(entries(1, 7..=7, 700))),
        Act::HasRoom(false),
    ]
}

/// A segment ends early. The next snapshot replaces it, and the older snapshot.
fn reclaimed() -> Vec<Act> {
    vec![
        Act::Do(both(1, 1..=2, 100)),
        Act::Do(Step::Publish(id(term(1), index(1)))),
        Act::Do(append(entries(1, 3..=3, 200))),
        Act::Do(Step::PrepareReclaim),
        Act::Do(append(entries(1, 4..=4, 50))),
        Act::Do(Step::Publish(id(term(1), index(3)))),
        Act::Do(Step::Compact(index(3))),
        Act::Do(Step::Reclaim),
        Act::Do(append(entries(1, 5..=5, 300))),
    ]
}

/// The unfinished snapshot is deleted, and the log continues.
fn no_snapshot() -> Vec<Act> {
    vec![
        Act::Do(identify()),
        Act::Do(append(entries(1, 1..=3, 150))),
        Act::Fill(true),
        Act::Refused(Step::Publish(id(term(1), index(2)))),
        Act::Do(append(entries(1, 4..=4, 150))),
        Act::Do(append(entries(1, 5..=5, 400))),
        Act::Refused(Step::Publish(id(term(1), index(4)))),
        Act::Fill(false),
        Act::Do(Step::Publish(id(term(1), index(4)))),
        Act::Do(Step::Compact(index(4))),
        Act::Do(append(entries(2, 6..=7, 300))),
        Act::HasRoom(true),
    ]
}

fn lost_copy() -> Begin {
    let steps = [identify(), vote(term(2)), append(entries(1, 1..=3, 90)), append(entries(2, 4..=4, 300))];
    let mut image = after(&Begin::default(), &steps).image();
    image.remove("manifest-1");
    Begin::with(image)
}

/// There is no room for a copy of the manifest. Nothing is written without it.
fn owed() -> Vec<Act> {
    vec![
        Act::HasRoom(false),
        Act::Refused(append(entries(2, 5..=5, 10))),
        Act::Restart,
        Act::Fill(false),
        Act::Do(append(entries(2, 5..=5, 10))),
        Act::HasRoom(true),
        Act::Do(vote(term(3))),
        Act::Restart,
    ]
}

fn damaged_and_lost_copy() -> Begin {
    let mut image = hole().image;
    image.remove("manifest-0");
    let begin = Begin::with(image);
    assert!(begin.model.recovered.abstention.is_some());
    begin
}

/// There is no room to store that the server must not vote. Nothing is repaired before that is durable.
fn owed_repair() -> Vec<Act> {
    let rest = || replace(id(term(1), index(4)), [entries(1, 5..=6, 50), entries(2, 7..=11, 130)].concat());
    vec![
        Act::HasRoom(false),
        Act::Refused(rest()),
        Act::Restart,
        Act::Refused(rest()),
        Act::Fill(false),
        Act::Do(rest()),
        Act::HasRoom(true),
        Act::Do(repair_until(None)),
        Act::Restart,
        Act::Do(append(entries(3, 12..=12, 200))),
    ]
}

fn repair() -> Vec<Act> {
    let last = hole().model.last();
    let some = || entries(1, last.index.0 + 1..=6, 50);
    vec![
        Act::Fill(true),
        Act::Do(replace(last, some())),
        Act::HasRoom(false),
        Act::Refused(append(entries(2, 7..=11, 180))),
        Act::Restart,
        Act::Refused(append(entries(2, 7..=11, 180))),
        Act::Fill(false),
        Act::Do(append(entries(2, 7..=11, 180))),
        Act::HasRoom(true),
        Act::Do(repair_until(None)),
        Act::Restart,
        Act::Do(append(entries(3, 12..=12, 200))),
    ]
}
