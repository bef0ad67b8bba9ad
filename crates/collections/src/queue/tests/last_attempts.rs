//! Tests which worker gets a task's last attempt in situations that `state::search` doesn't reach: long
//! backlogs, priorities, polling workers, snapshots and upgrades.

use std::future::pending;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use atomix_resource::{Feature, Registry};
use atomix_testkit::loopback::{Loopback, ready, started};
use tokio::sync::Notify;

use super::tasks::{MS, SECOND, defaults, numbers, rules_of_0_1_6, take};
use super::{Numbers, loopback, poll};
use crate::queue::*;
use crate::register;

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);

#[test]
fn a_backlog_survives_a_broken_worker_while_the_others_make_progress() {
    // The broken worker gets a last attempt whenever its backoff is shorter than a run.
    for (run_time, dead) in [(300 * MS, 0), (5 * SECOND, 3), (50 * SECOND, 6)] {
        let loopback = Loopback::new(register(Registry::new()));
        let [sick, sound @ ..] = [(); 4].map(|()| numbers(&loopback, defaults().attempts(5)));
        ready(sick.submit_all(0..72)).unwrap();
        let mut failing = pin!(sick.worker().concurrency(4).run(async |_, _| Err("disk full".into())));
        for _ in 0..20 {
            let running = Vec::from_iter(sound.iter().cycle().take(12).filter_map(take));
            for _ in 0..10 {
                (0..20).for_each(|_| assert!(poll(&mut failing).is_pending()));
                loopback.advance(run_time / 10);
            }
            running.into_iter().for_each(|task| assert_eq!(ready(task.done()), Ok(true)));
        }
        assert_eq!(ready(sick.counts()), Ok(TaskCounts { dead, ..TaskCounts::default() }), "{run_time:?}");
    }
}

fn two_attempts() -> QueueSettings {
    defaults().attempts(2).backoff(Duration::ZERO, Duration::ZERO)
}

/// Lets a worker take a new task.
fn begin_new(worker: &Numbers) -> TakenTask<u8> {
    ready(worker.submit(&7)).unwrap();
    take(worker).unwrap()
}

fn fail_new(worker: &Numbers, tasks: usize) {
    for task in Vec::from_iter((0..tasks).map(|_| begin_new(worker))) {
        ready(task.fail("no")).unwrap();
    }
}

fn dead(tasks: &Numbers) -> u64 {
    ready(tasks.counts()).unwrap().dead
}

/// Returns how long `worker` waits for a task, in whole seconds, and that task.
fn wait_for_task(loopback: &Loopback, worker: &Numbers) -> (u32, TakenTask<u8>) {
    let mut taking = pin!(worker.take());
    for seconds in 0..100 {
        if let Poll::Ready(task) = poll(&mut taking) {
            return (seconds, task.unwrap());
        }
        loopback.advance(SECOND);
    }
    panic!("the worker gets no task");
}

#[test]
fn l28_the_wait_doubles_up_to_a_minute_and_only_the_workers_own_success_resets_it() {
    let loopback = loopback();
    let [broken, healthy] = [(); 2].map(|()| numbers(&loopback, two_attempts()));
    let [_running, first] = [(); 2].map(|()| begin_new(&healthy));
    fail_new(&broken, 12);
    for expected in [1, 2, 4, 8, 16, 32, 60, 60] {
        assert_eq!(wait_for_task(&loopback, &broken).0, expected);
        loopback.snapshot_and_restore(register(Registry::new()));
    }
    loopback.advance(50 * SECOND);
    ready(first.done()).unwrap();
    let (waited, task) = wait_for_task(&loopback, &broken);
    assert_eq!(waited, 60, "another worker's success restarts the wait, but doesn't shorten it");
    ready(task.done()).unwrap();
    drop([(); 3].map(|()| take(&broken).unwrap()));
    fail_new(&broken, 1);
    assert_eq!(wait_for_task(&loopback, &broken).0, 1);
}

#[test]
fn l28_no_last_attempt_waits_for_a_worker_that_is_stopping() {
    let loopback = loopback();
    let [flaky, old] = [(); 2].map(|()| numbers(&loopback, two_attempts()));
    ready(old.submit(&0)).unwrap();
    let stop = Notify::new();
    let mut draining = pin!(old.worker().run_until(stop.notified(), async |_, _| pending().await));
    (0..5).for_each(|_| assert!(poll(&mut draining).is_pending()));
    fail_new(&flaky, 4);
    let mut taking = pin!(flaky.take());
    assert!(poll(&mut taking).is_pending());
    stop.notify_one();
    assert!(poll(&mut draining).is_pending());
    assert!(poll(&mut taking).is_ready());
    loopback.snapshot_and_restore(register(Registry::new()));
    assert!(take(&flaky).is_some());

    let _running = take(&old).unwrap();
    assert!(take(&flaky).is_none(), "a session that takes tasks again counts again");
    ready(flaky.note_caller_stopping(old.handle().session().id())).unwrap();
    assert!(take(&flaky).is_some());
}

#[test]
fn in_logs_of_0_1_6_a_broken_worker_gets_one_last_attempt_every_five_minutes() {
    let loopback = Loopback::new(rules_of_0_1_6());
    let [broken, healthy] = [(); 2].map(|()| numbers(&loopback, two_attempts()));
    let _running = begin_new(&healthy);
    healthy.note_stopping();
    fail_new(&broken, 20);
    let mut failing = pin!(broken.worker().concurrency(4).run(async |_, _| Err("disk full".into())));
    for minute in 1..=60 {
        loopback.advance(MINUTE);
        loopback.snapshot_and_restore(rules_of_0_1_6());
        (0..20).for_each(|_| assert!(poll(&mut failing).is_pending()));
        assert_eq!(dead(&healthy), minute / 5, "after {minute} minutes");
    }
    loopback.snapshot_and_restore(register(Registry::new()));
    loopback.advance(5 * MINUTE);
    (0..20).for_each(|_| assert!(poll(&mut failing).is_pending()));
    loopback.advance(2 * SECOND);
    (0..20).for_each(|_| assert!(poll(&mut failing).is_pending()));
    assert_eq!(dead(&healthy), 14, "after the upgrade, the backoff applies");
}

#[test]
fn the_oldest_last_attempt_is_released_first_whatever_its_priority() {
    let loopback = loopback();
    let [broken, healthy] = [(); 2].map(|()| numbers(&loopback, two_attempts()));
    let _running = begin_new(&healthy);
    let oldest = begin_new(&broken);
    ready(broken.submit_all_with((0..3).map(|task| (task, TaskOptions::new().priority(1))))).unwrap();
    let urgent = [(); 3].map(|()| take(&broken).unwrap());
    let id = oldest.attempt().id();
    drop(oldest);
    loopback.advance(SECOND);
    drop(urgent);
    loopback.advance(5 * MINUTE);
    assert_eq!(take(&broken).unwrap().attempt().id(), id);
    assert!(take(&broken).is_none());
}

#[test]
fn a_healthy_worker_that_polls_an_empty_queue_is_not_stalled() {
    let loopback = loopback();
    let [broken, healthy] = [(); 2].map(|()| numbers(&loopback, two_attempts()));
    ready(begin_new(&healthy).done()).unwrap();
    loopback.advance(DAY);
    assert!(take(&healthy).is_none());
    fail_new(&broken, 3);
    assert!(take(&broken).is_none());
}

#[test]
fn a_healthy_worker_that_the_rate_limit_turns_away_makes_no_progress() {
    let loopback = loopback();
    let [broken, healthy] = [(); 2].map(|()| numbers(&loopback, two_attempts().rate_limit(1, SECOND)));
    ready(broken.submit_all(0..5)).unwrap();
    loopback.advance(SECOND);
    while take(&broken).is_some() {
        assert!(take(&healthy).is_none());
        loopback.advance(3 * SECOND);
    }
    assert_eq!(dead(&broken), 2, "the waits of one and two seconds run out");
}

#[test]
fn l28_a_last_attempt_waits_one_session_timeout_for_a_worker_between_two_tasks() {
    let loopback = loopback();
    let broken = numbers(&loopback, two_attempts());
    let healthy =
        ready(Numbers::open(&loopback.session_with_timeout(9 * SECOND), "/q", two_attempts())).unwrap();
    ready(begin_new(&healthy).done()).unwrap();
    fail_new(&broken, 4);
    for expected in [1, 2, 4] {
        assert_eq!(wait_for_task(&loopback, &broken).0, expected);
    }
    let mut taking = pin!(broken.take());
    loopback.advance(2 * SECOND - MS);
    assert!(poll(&mut taking).is_pending());
    loopback.advance(MS);
    assert!(poll(&mut taking).is_ready(), "the task waits for a worker that has stopped");
}

#[test]
fn a_last_attempt_prefers_an_idle_worker_unless_that_one_has_failed_more() {
    for (failures, goes_to_other) in [(0, true), (1, true), (2, false)] {
        let loopback = loopback();
        let settings = defaults().attempts(2).backoff(SECOND, SECOND);
        let [first, other] = [(); 2].map(|()| numbers(&loopback, settings));
        for task in Vec::from_iter((0..failures).map(|_| begin_new(&other))) {
            ready(task.fail(Failure::retry_after(DAY, "no"))).unwrap();
        }
        fail_new(&first, 1);
        let (mut at_first, mut at_other) = (pin!(started(first.take())), pin!(started(other.take())));
        loopback.advance(2 * SECOND);
        let received = (poll(&mut at_first), poll(&mut at_other));
        assert_eq!((received.0.is_ready(), received.1.is_ready()), (!goes_to_other, goes_to_other));
    }
}

/// After an outage, the healthy worker keeps failing too, so it leaves its last attempts to a restarted broken one.
#[test]
fn a_restarted_broken_worker_is_recognized_by_tasks_that_also_failed_elsewhere() {
    let loopback = loopback();
    let settings = two_attempts().attempts(3);
    let [one, two, broken] = [(); 3].map(|()| numbers(&loopback, settings));
    ready(one.submit_all(0..9)).unwrap();
    for worker in [&one, &two] {
        drop([(); 9].map(|()| take(worker).unwrap()));
    }
    ready(begin_new(&one).done()).unwrap();
    while take(&broken).is_some() {}
    assert_eq!(dead(&one), 3);
}

/// Turning a feature on doesn't wake a queue, so the manual says to pause and resume one that is stuck.
#[test]
fn a_wait_that_began_under_0_1_5_ends_when_the_queue_is_next_used() {
    let loopback = Loopback::new(rules_of_0_1_6().as_of(Feature::BoundedWaits.name(), 0));
    let [flaky, busy] = [(); 2].map(|()| numbers(&loopback, two_attempts()));
    let _running = begin_new(&busy);
    fail_new(&flaky, 1);
    let mut taking = pin!(flaky.take());
    loopback.advance(DAY);
    assert!(poll(&mut taking).is_pending());
    loopback.snapshot_and_restore(register(Registry::new()));
    ready(busy.pause()).unwrap();
    ready(busy.resume()).unwrap();
    assert!(poll(&mut taking).is_ready());
}

#[test]
fn a_last_attempt_waits_only_for_workers_that_can_read_the_task() {
    let loopback = loopback();
    let [sick, sound] = [(); 2].map(|()| numbers(&loopback, two_attempts()));
    let other =
        ready(DistributedTaskQueue::<String>::open(&loopback.session(), "/q", two_attempts())).unwrap();
    let running = begin_new(&sound);
    fail_new(&sick, 3);
    let mut declining = pin!(other.take());
    (0..3).for_each(|_| assert!(poll(&mut declining).is_pending()));
    assert_eq!(ready(sick.counts()).unwrap().unreadable, 3);
    assert!(take(&sick).is_none());
    ready(running.done()).unwrap();
    loopback.close(sound.handle().session().id());
    assert!(take(&sick).is_some());
}

#[test]
fn two_sick_workers_leave_each_other_s_tasks_to_a_sound_one() {
    let loopback = loopback();
    let [one, two, sound] = [(); 3].map(|()| numbers(&loopback, two_attempts()));
    let _running = begin_new(&sound);
    drop([&one, &two].map(|sick| [(); 3].map(|()| begin_new(sick))));
    assert!(take(&one).is_none() && take(&two).is_none());
    assert!(take(&sound).unwrap().attempt().is_last());
}

#[test]
fn a_worker_that_has_been_busy_since_before_the_upgrade_counts() {
    let loopback = Loopback::new(
        rules_of_0_1_6().as_of(Feature::LastAttempts.name(), 0).as_of(Feature::BoundedWaits.name(), 0),
    );
    let [sick, sound] = [(); 2].map(|()| numbers(&loopback, two_attempts()));
    let _running = begin_new(&sound);
    loopback.snapshot_and_restore(register(Registry::new()));
    fail_new(&sick, 3);
    assert!(take(&sick).is_none());
}
