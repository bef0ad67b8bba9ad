//! Tests pausing a queue, its rate limit, and the throttling of workers that keep failing.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use atomix_resource::{Feature, Registry};
use atomix_testkit::loopback::{Loopback, ready};

use super::tasks::{MS, SECOND, defaults, numbers, rules_of_0_1_6, take, without_evidence};
use super::{Numbers, loopback, poll};
use crate::queue::{Failure, QueueError, TaskCounts, TaskOptions};
use crate::register;
use crate::register::bulk_loopback;

#[test]
fn a_paused_queue_takes_tasks_and_hands_them_out_after_its_pause() {
    let loopback = loopback();
    assert_eq!(ready(numbers(&loopback, defaults()).pause()), Ok(true));
    loopback.snapshot_and_restore(register(Registry::new()));
    let tasks = numbers(&loopback, defaults());
    let mut waiting = pin!(tasks.take());
    ready(tasks.submit(&1)).unwrap();
    loopback.advance(3 * SECOND);
    assert_eq!((ready(tasks.pause()), ready(tasks.longest_wait())), (Ok(false), Ok(3 * SECOND)));
    assert!(poll(&mut waiting).is_pending() && take(&tasks).is_none());
    assert_eq!(ready(tasks.resume()), Ok(true));
    assert_eq!(*ready(waiting).unwrap(), 1);
}

#[test]
fn l27_no_period_has_more_attempts_than_the_rate_limit() {
    for (limit, period) in [(1, 7), (3, 50), (100, 640)] {
        let loopback = bulk_loopback();
        let settings = defaults().rate_limit(limit, period * MS);
        let workers = [(); 2].map(|()| numbers(&loopback, settings));
        let now = Cell::new(0);
        let begun = RefCell::new(Vec::new());
        let handler = async |_| {
            begun.borrow_mut().push(now.get());
            Ok::<(), ()>(())
        };
        let mut running = workers.each_ref().map(|worker| Box::pin(worker.work(&handler)));
        for time in 0..5 * period {
            now.set(time);
            // Tasks arrive at twice the rate.
            let arrivals = 2 * limit * (time + 1) / period - 2 * limit * time / period;
            ready(workers[0].submit_all(vec![0; arrivals as usize])).unwrap();
            running.iter_mut().for_each(|worker| assert!(poll(&mut worker.as_mut()).is_pending()));
            loopback.advance(MS);
        }
        let begun = begun.borrow();
        let limit = limit as usize;
        assert!(begun.windows(limit + 1).all(|times| times[limit] - times[0] >= period), "{begun:?}");
        assert!(begun.len() >= 4 * limit, "the limit is not used: {begun:?}");
    }
}

/// Runs a worker that fails at once for 20 s, beside one that needs 100 ms. Returns how often the first has failed.
fn failures_beside(loopback: &Loopback, is_other_sound: bool) -> u32 {
    let settings = defaults().attempts(1);
    let [sick, other] = [(); 2].map(|()| numbers(loopback, settings));
    ready(sick.submit_all(vec![0; 900])).unwrap();
    let failures = Cell::new(0);
    let mut worker = pin!(sick.work(async |_| Err(failures.replace(failures.get() + 1).to_string())));
    for _ in 0..200 {
        let Some(task) = take(&other) else { break };
        assert!(poll(&mut worker).is_pending());
        loopback.advance(100 * MS);
        if is_other_sound { ready(task.done()) } else { ready(task.fail("no")) }.unwrap();
    }
    failures.get()
}

#[test]
fn logs_of_released_versions_slow_workers_down_by_their_own_rules() {
    assert!((5..=15).contains(&failures_beside(&Loopback::new(without_evidence()), true)));
    assert!(
        (150..=210).contains(&failures_beside(&Loopback::new(without_evidence()), false)),
        "all fail, so the pause stays short"
    );
    let released = Loopback::new(without_evidence().as_of("(0.1.3 task queues)", 0));
    assert_eq!(failures_beside(&released, true), 899);
}

#[test]
fn tasks_that_find_no_room_use_no_attempt_and_hold_up_no_other() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().attempts(2));
    ready(tasks.submit_all([0; 10])).unwrap();
    let (failures, done, is_full) = (Cell::new(0), Cell::new(0), Cell::new(true));
    let mut worker = pin!(tasks.work(async |task: u8| {
        if task == 0 && is_full.get() {
            failures.set(failures.get() + 1);
            return Err(QueueError::Full);
        }
        done.set(done.get() + 1);
        Ok(())
    }));
    let mut run = || (0..50).for_each(|_| assert!(poll(&mut worker).is_pending()));
    for healthy in 1..=60 {
        ready(tasks.submit(&1)).unwrap();
        run();
        assert_eq!(done.get(), healthy);
        loopback.advance(SECOND);
    }
    assert!((50..=80).contains(&failures.get()), "the delay grows despite other successes: {failures:?}");
    is_full.set(false);
    loopback.advance(30 * SECOND);
    run();
    assert_eq!(ready(tasks.counts()), Ok(TaskCounts::default()));
}

#[test]
fn the_longest_wait_includes_tasks_behind_a_delayed_one_of_their_group() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults());
    let in_group = || TaskOptions::new().group("g");
    ready(tasks.submit_all_with((0..40).map(|task| (task, in_group().delay(100 * SECOND))))).unwrap();
    ready(tasks.submit_with(&40, in_group())).unwrap();
    loopback.advance(3 * SECOND);
    assert_eq!(ready(tasks.longest_wait()), Ok(3 * SECOND));
}

#[test]
fn a_pause_of_0_1_3_outlasts_a_snapshot_and_ends_with_the_upgrade() {
    let loopback = Loopback::new(without_evidence());
    let tasks = numbers(&loopback, defaults().attempts(1));
    ready(tasks.submit_all(0..10)).unwrap();
    (0..5).for_each(|_| drop(take(&tasks)));
    loopback.snapshot_and_restore(without_evidence());
    let mut next = pin!(tasks.take());
    assert!(poll(&mut next).is_pending());
    loopback.snapshot_and_restore(register(Registry::new()));
    ready(tasks.submit(&10)).unwrap();
    assert!(poll(&mut next).is_ready());
}

/// Plays a history in a queue that retries at once, and returns the worker that it is about. `f`: the worker
/// fails a task, which is then the next one. `r`: the same with `retry_after`. `d`: it does a task. `F`, `D`:
/// another worker fails or does a task, in a second.
fn worker_after(loopback: &Loopback, history: &str) -> Numbers {
    let [worker, other] =
        [(); 2].map(|()| numbers(loopback, defaults().backoff(Duration::ZERO, Duration::ZERO)));
    let by_priority = (0..16).map(|priority| (0, TaskOptions::new().priority(priority)));
    ready(worker.submit_all_with(by_priority)).unwrap();
    for step in history.chars() {
        let task = take(if step.is_lowercase() { &worker } else { &other }).unwrap();
        loopback.advance(SECOND);
        let has_counted = match step {
            'd' | 'D' => ready(task.done()),
            'r' => ready(task.fail(Failure::retry_after(Duration::ZERO, "later"))),
            _ => ready(task.fail("no")),
        };
        assert_eq!(has_counted, Ok(true));
    }
    worker
}

#[test]
fn l28_a_worker_slows_down_only_if_its_failed_tasks_succeed_elsewhere() {
    for (fault, history, is_slowed) in [
        ("the worker", "fDfDfDf", true),
        ("a task", "DffffffFDDDf", false),
        ("a dependency that has recovered", "fDfDfD", false),
        ("flaky tasks", "fDfDdfDfDf", false),
        ("a service that asks for patience", "rDrDrDr", false),
    ] {
        let loopback = loopback();
        let worker = worker_after(&loopback, history);
        let first = ready(worker.take()).unwrap();
        let mut second = pin!(worker.take());
        assert_eq!(poll(&mut second).is_pending(), is_slowed, "{fault}");
        if is_slowed {
            loopback.snapshot_and_restore(register(Registry::new()));
            ready(first.done()).unwrap();
            assert!(poll(&mut second).is_ready(), "one success ends the pause");
        }
    }
}

#[test]
fn in_logs_of_0_1_4_a_last_attempt_waits_only_briefly_and_once() {
    let loopback = Loopback::new(rules_of_0_1_6().as_of(Feature::LastAttempts.name(), 0));
    let settings = defaults().attempts(2).backoff(Duration::ZERO, Duration::ZERO);
    let [worker, other] = [(); 2].map(|()| numbers(&loopback, settings));
    ready(worker.submit_all([0, 1])).unwrap();
    let _busy = take(&other).unwrap();
    let fail_next = || ready(ready(worker.take()).unwrap().fail("no")).unwrap();
    fail_next();
    let mut last = pin!(worker.take());
    assert!(poll(&mut last).is_pending());
    loopback.advance(4 * SECOND);
    assert!(poll(&mut last).is_pending());
    loopback.advance(2 * SECOND);
    ready(ready(last).unwrap().fail("no")).unwrap();

    ready(worker.submit(&2)).unwrap();
    fail_next();
    fail_next();
    assert_eq!(ready(worker.counts()).unwrap().dead, 2);
}

#[test]
fn the_pauses_of_a_worker_cease_without_new_proofs() {
    let loopback = loopback();
    let worker = worker_after(&loopback, "fDfDfDf");
    let mut pauses = 0;
    for _ in 0..30 {
        let mut next = pin!(worker.take());
        if poll(&mut next).is_pending() {
            pauses += 1;
            loopback.advance(5 * SECOND);
            ready(ready(next).unwrap().fail("no")).unwrap();
        }
    }
    assert!((10..=25).contains(&pauses), "{pauses}");
}

#[test]
fn a_worker_that_outlives_two_outages_makes_no_task_suspect() {
    let loopback = loopback();
    let client = loopback.recovering();
    let settings = defaults().backoff(Duration::ZERO, Duration::ZERO);
    let tasks = ready(Numbers::open(&(client.clone() as _), "/q", settings)).unwrap();
    ready(tasks.submit_all(0..4)).unwrap();
    let begun = RefCell::new(Vec::new());
    let mut worker = pin!(tasks.worker().concurrency(4).run(async |_, attempt| {
        begun.borrow_mut().push((attempt.number(), attempt.is_suspect()));
        pending().await
    }));
    let mut run = || (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
    for attempt in 1..=3 {
        run();
        assert_eq!(begun.take(), [(attempt, false); 4]);
        loopback.expire(client.current().id());
        loopback.settle();
        run();
        loopback.recover(&client);
    }
}
