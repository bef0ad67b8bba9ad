//! Tests how long a queue keeps outcomes, and how they are encoded. `task_model` checks that each task has
//! the right outcome.

use std::pin::pin;

use atomix_resource::{Index, Registry};
use atomix_testkit::loopback::{Loopback, ready};

use super::tasks::{SECOND, defaults, numbers, take};
use super::{Numbers, loopback, poll};
use crate::queue::TaskOptions;
use crate::queue::op::*;
use crate::register;

fn submit(tasks: &Numbers) -> Index {
    ready(tasks.submit_tracked(&1, TaskOptions::new())).unwrap().id
}

#[test]
fn an_outcome_outlasts_all_handles_for_ten_minutes_from_the_end_of_its_task() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults());
    let ids = [(); 20].map(|()| submit(&tasks));
    loopback.advance(700 * SECOND);
    ready(take(&tasks).unwrap().done()).unwrap();
    loopback.advance(599 * SECOND);
    ready(tasks.handle().command(&Clear {})).unwrap();
    drop(tasks);
    loopback.advance(599 * SECOND);
    loopback.snapshot_and_restore(register(Registry::new()));
    let track = |id| ready(numbers(&loopback, defaults()).track(id)).unwrap();
    assert_eq!([ids[0], ids[19]].map(track), [Outcome::Done, Outcome::Removed].map(Tracking::Ended));
    loopback.advance(3 * SECOND);
    assert_eq!(ids.map(track), [Tracking::Untracked; 20]);
    loopback.assert_undone();
}

#[test]
fn no_tracked_task_is_added_before_an_upgrade_is_finished() {
    let loopback = Loopback::new(register(Registry::new()).as_of("std/queue", 46));
    let tasks = numbers(&loopback, defaults());
    assert!(ready(tasks.submit_tracked(&1, TaskOptions::new())).unwrap_err().is_not_done());
    assert!(take(&tasks).is_none());
}

#[test]
fn a_submitter_polls_for_its_outcome_until_an_upgrade_is_finished() {
    let loopback = Loopback::new(register(Registry::new()).as_of("std/queue", 54));
    let tasks = numbers(&loopback, defaults());
    let mut outcome = pin!(tasks.submit_and_wait(&1));
    assert!(poll(&mut outcome).is_pending());
    ready(take(&tasks).unwrap().done()).unwrap();
    loopback.advance(SECOND);
    assert_eq!(ready(outcome), Ok(Outcome::Done));
}

#[test]
fn the_bytes_of_outcomes_never_change() {
    let task = NewTask { value: vec![7].into(), delay_ms: 2, priority: 3, key: None };
    let replies = [Tracking::Untracked, Tracking::Pending, Tracking::Ended(Outcome::Dead)];
    let messages = (AddTracked { task, extras: Extras::default() }, Track { task: Index(5) }, replies);
    assert_eq!(postcard::to_allocvec(&messages).unwrap(), [1, 7, 2, 3, 0, 0, 0, 0, 5, 0, 1, 2, 1]);
    assert_eq!(postcard::to_allocvec(&AwaitOutcome { task: Index(5) }).unwrap(), [5]);

    let loopback = loopback();
    let tasks = numbers(&loopback, defaults());
    ready(tasks.cancel(submit(&tasks))).unwrap();
    submit(&tasks);
    let snapshot = loopback.snapshot();
    let state = snapshot.windows(9).rposition(|kind| kind == b"std/queue").unwrap() + 9;
    assert_eq!(
        snapshot[state..].escape_ascii().to_string(),
        concat!(
            r"\x00\x00\x00\x01\xf0.\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01",
            r"\xfa\x01\xe0\xa7\x12\x00\x01\xf0.\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x01\x00\x00\x00",
            r"\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00\x01\x00\x01\x00\x00\x01\x00\x00",
            r"\x01\x01\xf0.\x01\xa0\x1f\x02\x00\x01\x00\xc0\x00\x00\x00\x00\x00\x00\x00",
        )
    );
}
