//! Tests that a worker runs a task alone if that task may be crashing its workers.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::time::Duration;

use atomix_resource::{Feature, Registry};
use atomix_testkit::loopback::{Loopback, ready, started};

use super::tasks::{MS, SECOND, defaults, numbers, take};
use super::{Numbers, loopback, poll};
use crate::queue::op::{Acquit, QUARANTINE};
use crate::queue::{QueueSettings, TakenTask, TaskOptions};
use crate::register;

fn settings() -> QueueSettings {
    defaults().backoff(Duration::ZERO, Duration::ZERO)
}

fn without_quarantine() -> Registry {
    register(Registry::new()).as_of(Feature::Quarantine.name(), 0)
}

/// Submits tasks that are delivered in the given order, with priorities from `highest` down.
fn submit_in_order(tasks: &Numbers, values: &[u8], highest: i8) {
    let options = (0..=highest).rev().map(|priority| TaskOptions::new().priority(priority));
    for (value, options) in values.iter().zip(options) {
        ready(tasks.submit_with(value, options)).unwrap();
    }
}

/// Opens the queue with tasks that were in progress during two crashes.
fn with_suspects(loopback: &Loopback, settings: QueueSettings, suspects: &[u8]) -> Numbers {
    let tasks = numbers(loopback, settings);
    submit_in_order(&tasks, suspects, 3);
    for _ in 0..2 {
        let crashing = numbers(loopback, settings);
        let _taken = Vec::from_iter(suspects.iter().map(|_| take(&crashing).unwrap()));
        loopback.expire(crashing.handle().session().id());
        loopback.settle();
    }
    tasks
}

#[test]
fn l28_a_session_with_a_suspect_gets_no_other_task_until_the_attempt_or_the_quarantine_ends() {
    type End = fn(&Loopback, &Numbers, TakenTask<u8>) -> Option<TakenTask<u8>>;
    let rows: [(&str, QueueSettings, End); 7] = [
        ("done", settings(), |_, _, suspect| ready(suspect.done()).ok().and(None)),
        ("failed", settings(), |_, _, suspect| ready(suspect.fail("no")).ok().and(None)),
        ("given back", settings(), |_, _, suspect| ready(suspect.give_back()).ok().and(None)),
        ("aborted", settings(), |_, tasks, suspect| {
            assert_eq!(ready(tasks.abort(suspect.attempt().id())), Ok(true));
            assert!(take(tasks).is_none(), "the handler is still running");
            None
        }),
        ("acquitted", settings(), |_, tasks, suspect| {
            ready(tasks.handle().command(&Acquit { attempts: vec![(suspect.attempt().id(), 2)] })).unwrap();
            Some(suspect)
        }),
        ("too slow", settings().patience(SECOND), |loopback, _, suspect| {
            loopback.advance(SECOND);
            Some(suspect)
        }),
        ("still running", settings(), |loopback, tasks, suspect| {
            loopback.advance(QUARANTINE - MS);
            assert!(take(tasks).is_none());
            loopback.advance(MS);
            Some(suspect)
        }),
    ];
    for (row, settings, end) in rows {
        let loopback = loopback();
        // A short patience would end the attempts before their sessions expire.
        let tasks = with_suspects(&loopback, self::settings(), &[1]);
        ready(tasks.configure(settings)).unwrap();
        let suspect = take(&tasks).unwrap();
        let mut next = started(tasks.take());
        ready(tasks.submit_all([2, 3, 4])).unwrap();
        loopback.snapshot_and_restore(register(Registry::new()));
        assert!(poll(&mut next.as_mut()).is_pending() && take(&tasks).is_none(), "{row}");
        let other = take(&numbers(&loopback, settings));
        assert_eq!(other.as_deref(), Some(&2), "{row}: other workers continue");
        let _kept = end(&loopback, &tasks, suspect);
        assert!(poll(&mut next.as_mut()).is_ready(), "{row}");
    }
}

#[test]
fn requests_that_wait_together_get_one_suspect_at_a_time() {
    let loopback = loopback();
    let tasks = with_suspects(&loopback, settings(), &[1, 2]);
    ready(tasks.pause()).unwrap();
    let [first, mut second] = [(); 2].map(|()| started(tasks.take()));
    ready(tasks.resume()).unwrap();
    let first = ready(first).unwrap();
    assert!(poll(&mut second.as_mut()).is_pending());
    ready(first.done()).unwrap();
    assert_eq!(*ready(second).unwrap(), 2);
}

#[test]
fn a_last_attempt_is_not_left_to_a_worker_in_quarantine() {
    let loopback = loopback();
    let settings = settings().attempts(3);
    let quarantined = with_suspects(&loopback, settings, &[1]);
    let _suspect = take(&quarantined).unwrap();
    let _next = started(quarantined.take());
    let other = numbers(&loopback, settings);
    ready(other.submit(&2)).unwrap();
    for _ in 0..3 {
        assert_eq!(ready(take(&other).unwrap().fail("no")), Ok(true));
    }
}

#[test]
fn logs_of_0_2_0_deliver_tasks_beside_a_suspect() {
    let loopback = Loopback::new(without_quarantine());
    let tasks = with_suspects(&loopback, settings(), &[1, 2, 3]);
    let taken = [(); 2].map(|()| take(&tasks).unwrap());
    assert!(taken.iter().all(|task| task.attempt().is_suspect()));
    loopback.snapshot_and_restore(register(Registry::new()));
    let mut next = started(tasks.take());
    assert!(poll(&mut next.as_mut()).is_pending(), "the upgrade starts the quarantine");
    loopback.advance(QUARANTINE);
    assert_eq!(*ready(next).unwrap(), 3);
}

/// Each task is the number of seconds that its handler runs. The worker receives the `earlier` tasks first,
/// then the suspect ones, and finally two harmless ones.
#[test]
fn a_worker_has_a_quarantine_for_each_suspect_even_during_an_upgrade() {
    for (row, earlier, suspects, starts) in [
        ("both suspects keep running", &[][..], &[90, 90][..], &[0, 30, 60, 60][..]),
        ("both suspects finish early", &[], &[5, 5], &[0, 5, 10, 10]),
        ("only the first suspect finishes early", &[], &[5, 90], &[0, 5, 35, 35]),
        ("the first suspect finishes during the second quarantine", &[], &[40, 90], &[0, 30, 60, 60]),
        ("an earlier task finishes", &[5], &[90], &[0, 0, 30, 30]),
    ] {
        for loopback in [loopback(), Loopback::new(without_quarantine())] {
            let tasks = with_suspects(&loopback, settings(), suspects);
            submit_in_order(&tasks, earlier, 4);
            submit_in_order(&tasks, &[90, 90], 1);
            let (now, begun) = (Cell::new(0), RefCell::new(Vec::new()));
            let session = tasks.handle().session();
            let mut worker = pin!(tasks.worker().concurrency(8).run(async |seconds, _| {
                begun.borrow_mut().push(now.get());
                session.sleep_until(session.now() + u32::from(seconds) * SECOND).await;
                Ok(())
            }));
            while now.get() < 70 {
                (0..10).for_each(|_| assert!(poll(&mut worker).is_pending()));
                loopback.advance(5 * SECOND);
                now.set(now.get() + 5);
            }
            assert_eq!(*begun.borrow(), starts, "{row}");
        }
    }
}
