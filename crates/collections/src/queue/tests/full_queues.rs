//! Tests when a rejection by a full queue postpones the handler's task, and when it uses up an attempt.

use std::future::pending;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use atomix_resource::{Transaction, is_shortage};
use atomix_testkit::loopback::{Loopback, ready};
use tokio::sync::Notify;

use super::tasks::{SECOND, defaults, numbers, only, take};
use super::{Numbers, loopback, poll};
use crate::queue::*;

const NEVER_FITS: &str = "can never fit, because the queue's capacity is";

/// Opens a queue for a handler to submit to. It has one task already.
fn parts(loopback: &Loopback, path: &str, capacity: u64) -> Numbers {
    let parts = ready(Numbers::open(&loopback.session(), path, defaults().capacity(capacity))).unwrap();
    ready(parts.submit(&0)).unwrap();
    parts
}

/// Runs one attempt of a task. Returns its error if the attempt counted, or `None` if the task was postponed.
fn counted_error(
    capacity: u64,
    handler: impl AsyncFn(&Numbers, &Numbers) -> Result<(), Failure>,
) -> Option<String> {
    let loopback = loopback();
    let (jobs, parts) = (numbers(&loopback, defaults().capacity(5)), parts(&loopback, "/parts", capacity));
    ready(jobs.submit(&1)).unwrap();
    let mut worker = pin!(jobs.worker().run(async |_, _| handler(&jobs, &parts).await));
    (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
    if ready(jobs.counts()).unwrap().in_hand > 0 {
        // The handler is waiting for free space.
        loopback.advance(30 * SECOND);
        (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
    }
    let task = only(&jobs, TaskState::Waiting);
    assert!(!task.delay.is_zero(), "the handler failed: {task:?}");
    (task.attempts > 0).then(|| task.errors[0].text.clone())
}

#[track_caller]
fn check(error: Option<String>, never_fits: bool) {
    assert_eq!(
        error.as_ref().map(|error| error.contains(NEVER_FITS)),
        never_fits.then_some(true),
        "{error:?}"
    );
}

#[test]
fn only_a_batch_above_the_capacity_uses_an_attempt() {
    for (capacity, size) in [(4, 4), (4, 5), (1_500, 1_500), (1_500, 1_501)] {
        let batch =
            async |_: &Numbers, parts: &Numbers| Ok(parts.submit_all(vec![7; size]).await.map(drop)?);
        check(counted_error(capacity, batch), size as u64 > capacity);
    }
}

#[test]
fn tasks_with_the_same_key_need_one_place() {
    for keys in [4, 5] {
        let batch = async |_: &Numbers, parts: &Numbers| {
            let tasks = (0..20u8).map(|task| (task, TaskOptions::new().key((task % keys).to_string())));
            parts.submit_all_with(tasks).await.map(drop).map_err(Failure::new)
        };
        check(counted_error(4, batch), keys > 4);
    }
}

#[test]
fn a_running_task_needs_a_place_in_its_own_queue() {
    let batch = async |jobs: &Numbers, _: &Numbers| Ok(jobs.submit_all([7; 5]).await.map(drop)?);
    check(counted_error(4, batch), true);
}

#[test]
fn a_transaction_is_a_batch_too() {
    for size in [4, 5] {
        let batch = async |_: &Numbers, parts: &Numbers| {
            let txn = Transaction::new();
            (0..size).for_each(|task| _ = parts.within(&txn).submit(&task));
            let error = txn.commit().await.unwrap_err();
            assert_eq!(is_shortage(&error), !error.to_string().contains(NEVER_FITS));
            Err(error.into())
        };
        check(counted_error(4, batch), size > 4);
    }
}

#[test]
fn canceling_other_tasks_does_not_make_a_transaction_fit() {
    for size in [4, 5] {
        let replacing = async |_: &Numbers, parts: &Numbers| {
            let txn = Transaction::new();
            for task in 0..size {
                let key = task.to_string();
                _ = parts.within(&txn).cancel_by_key(&key);
                _ = parts.within(&txn).submit_with(&task, TaskOptions::new().key(key));
            }
            Ok(txn.commit().await.map(drop)?)
        };
        check(counted_error(4, replacing), size > 4);
    }
}

#[test]
fn a_running_task_needs_a_place_unless_the_transaction_completes_it() {
    for completes in [false, true] {
        let loopback = loopback();
        let jobs = numbers(&loopback, defaults().capacity(3));
        ready(jobs.submit(&1)).unwrap();
        ready(jobs.submit_with(&2, TaskOptions::new().delay(Duration::from_secs(3_600)))).unwrap();
        let error = Mutex::new(None);
        let handler = async |_, attempt: Attempt| {
            let txn = Transaction::new();
            (0..3).for_each(|task| _ = jobs.within(&txn).submit(&task));
            if completes {
                attempt.within(&txn).done();
            }
            *error.lock().unwrap() = txn.commit().await.err();
            pending().await
        };
        let mut worker = pin!(jobs.worker().run(handler));
        (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
        let error = error.lock().unwrap().take().expect("the queue rejected the transaction");
        assert_eq!(is_shortage(&error), completes, "{error}");
    }
}

#[test]
fn a_handler_that_splits_its_batch_is_postponed_when_the_queue_fills_up() {
    let splitting = async |_: &Numbers, parts: &Numbers| {
        assert_eq!(parts.submit_all(0..5).await, Err(QueueError::Full));
        for task in 0..5 {
            parts.submit(&task).await?;
        }
        Ok(())
    };
    check(counted_error(4, splitting), false);
}

#[test]
fn concurrent_handlers_are_judged_separately() {
    let loopback = loopback();
    let (jobs, parts) = (numbers(&loopback, defaults()), parts(&loopback, "/parts", 4));
    ready(jobs.submit_all([4, 5])).unwrap();
    let both_rejected = Notify::new();
    let handler = async |size, _| {
        let result = parts.submit_all(0..size).await;
        both_rejected.notified().await;
        Ok(result.map(drop)?)
    };
    let mut worker = pin!(jobs.worker().concurrency(2).run(handler));
    for _ in 0..2 {
        (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
        both_rejected.notify_waiters();
    }
    let tasks = ready(jobs.list(TaskState::Waiting, None)).unwrap();
    assert_eq!(Vec::from_iter(tasks.iter().map(|task| task.attempts)), [0, 1]);
}

#[test]
fn a_custom_loop_uses_an_attempt_for_an_oversized_batch() {
    let loopback = loopback();
    let (jobs, parts) = (numbers(&loopback, defaults()), parts(&loopback, "/parts", 4));
    // If another test in this process meets a full queue during the attempt, the task is postponed instead.
    let counts = |_| {
        let id = ready(jobs.submit_with(&1, TaskOptions::new())).unwrap().id;
        let task = take(&jobs).unwrap();
        ready(task.fail(ready(parts.submit_all(0..5)).unwrap_err())).unwrap();
        ready(jobs.get(id)).unwrap().unwrap().attempts == 1
    };
    assert!((0..1_000).any(counts));
}

#[test]
fn a_handler_that_fans_out_waits_for_room_and_submits_each_task_once() {
    let loopback = loopback();
    let (jobs, parts) = (numbers(&loopback, defaults()), parts(&loopback, "/parts", 3));
    ready(jobs.submit(&1)).unwrap();
    let mut worker = pin!(jobs.worker().run(async |_, _| {
        for part in [1, 5, 9] {
            parts.submit(&part).await?;
            parts.submit_with(&(part + 1), TaskOptions::new().group("g")).await?;
            parts.submit_all([part + 2, part + 3]).await?;
        }
        Ok(())
    }));
    // The whole run takes longer than one submission may wait.
    for expected in 0..=12 {
        (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
        let part = take(&parts).unwrap();
        assert_eq!(*part, expected);
        ready(part.done()).unwrap();
        loopback.advance(10 * SECOND);
    }
    assert_eq!(
        [ready(jobs.counts()), ready(parts.counts())],
        [Ok(TaskCounts::default()), Ok(TaskCounts::default())]
    );
}

#[test]
fn a_submission_fails_at_once_wherever_waiting_could_do_harm() {
    for situation in ["first", "own queue", "transaction", "oversized", "shutdown", "waits"] {
        let loopback = loopback();
        let (jobs, full) = (numbers(&loopback, defaults().capacity(1)), parts(&loopback, "/full", 1));
        let other = parts(&loopback, "/other", 9);
        ready(jobs.submit(&1)).unwrap();
        let (stop, has_failed) = (Notify::new(), Mutex::new(false));
        let handler = async |_, _| {
            if situation != "first" {
                other.submit(&1).await?;
            }
            *has_failed.lock().unwrap() = match situation {
                "own queue" => jobs.submit(&1).await.is_err(),
                "oversized" => full.submit_all([1, 2]).await.is_err(),
                "transaction" => {
                    let txn = Transaction::new();
                    _ = full.within(&txn).submit(&1);
                    txn.commit().await.is_err()
                }
                _ => full.submit(&1).await.is_err(),
            };
            pending().await
        };
        let mut worker = pin!(jobs.worker().run_until(stop.notified(), handler));
        (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
        if situation == "shutdown" {
            stop.notify_one();
        }
        (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
        assert_eq!(*has_failed.lock().unwrap(), situation != "waits", "{situation}");
    }
}

#[test]
fn a_wait_for_room_ends_before_the_attempt_times_out() {
    for settings in [defaults().time_limit(8 * SECOND), defaults().patience(8 * SECOND)] {
        let loopback = loopback();
        let (jobs, parts) = (numbers(&loopback, settings), parts(&loopback, "/parts", 2));
        ready(jobs.submit(&1)).unwrap();
        let mut worker = pin!(jobs.worker().run(async |_, _| {
            parts.submit(&1).await?;
            Ok(parts.submit(&2).await?)
        }));
        for _ in 0..6 {
            (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
            only(&jobs, TaskState::InHand);
            loopback.advance(SECOND);
        }
        (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
        assert_eq!(only(&jobs, TaskState::Waiting).attempts, 0, "{settings}");
    }
}

#[test]
fn concurrent_waits_for_outcomes_also_wait_for_room() {
    let loopback = loopback();
    let (jobs, parts) = (numbers(&loopback, defaults()), parts(&loopback, "/parts", 3));
    ready(jobs.submit(&1)).unwrap();
    let mut worker = pin!(jobs.worker().run(async |_, _| {
        futures_util::future::try_join_all((1..5).map(|part| parts.submit_and_wait(&part))).await?;
        Ok(())
    }));
    for _ in 0..5 {
        (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
        only(&jobs, TaskState::InHand);
        ready(take(&parts).unwrap().done()).unwrap();
        loopback.advance(SECOND);
    }
    (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
    assert!(take(&parts).is_none() && ready(jobs.counts()) == Ok(TaskCounts::default()));
}
