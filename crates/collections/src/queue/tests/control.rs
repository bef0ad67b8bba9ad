//! Tests aborting tasks, running them early, timed pauses, reruns and waiting for outcomes, in the situations
//! that `task_model` doesn't reach: real workers, ended sessions, transactions and upgrades.

use std::cell::RefCell;
use std::future::pending;
use std::pin::pin;
use std::sync::{Arc, Mutex, mpsc};
use std::task::Poll;
use std::time::Duration;

use atomix_resource::grant::Wait;
use atomix_resource::management::delete;
use atomix_resource::{ClusterTime, Index, Registry, ResourceError, SessionId, Stored, Transaction};
use atomix_testkit::loopback::{Loopback, ready};

use super::tasks::{MS, SECOND, defaults, numbers, only, rules_of_0_1_6, take};
use super::{Numbers, loopback, poll};
use crate::queue::op::{Abort, Aborted, Claim, PauseFor, Reader, RunNow, Selector, Stopping};
use crate::queue::*;
use crate::{DistributedMap, MapError, register};

const DAY: Duration = Duration::from_secs(86_400);
/// How long a thread waits for another one before the test fails.
const DEADLINE: Duration = Duration::from_secs(60);

/// Submits the tasks 1 and 2 in one group, and returns the ID of the first.
fn submit_group(tasks: &Numbers) -> Index {
    ready(tasks.submit_all_with([1, 2].map(|task| (task, TaskOptions::new().group("g"))))).unwrap()[0].id
}

#[test]
fn l17_an_aborted_task_is_fenced_at_once_and_holds_up_its_group_until_its_attempt_ends() {
    for ending in ["done", "fail", "give back", "patience", "time limit", "expiry", "close", "abort"] {
        let loopback = loopback();
        let settings = match ending {
            "patience" => defaults().patience(DAY),
            "time limit" => defaults().time_limit(DAY),
            _ => defaults(),
        };
        let [worker, other] = [(); 2].map(|()| numbers(&loopback, settings));
        let results = ready(DistributedMap::<u8, u8>::open(worker.handle().session(), "/results")).unwrap();
        let id = submit_group(&other);
        let task = take(&worker).unwrap();
        assert!(!only(&other, TaskState::InHand).is_aborted);
        assert_eq!(ready(other.abort(id)), Ok(true));
        assert!(
            only(&other, TaskState::InHand).is_aborted && ready(other.get(id)).unwrap().unwrap().is_aborted
        );
        loopback.snapshot_and_restore(register(Registry::new()));
        assert!(poll(&mut pin!(task.lost())).is_ready());
        assert!(matches!(ready(results.fenced(&task).put(&1, &1)), Err(MapError::Fenced(_))));
        assert_eq!(ready(task.attempt().extend(2 * DAY)), Ok(false));
        let txn = Transaction::new();
        results.within(&txn).put(&1, &1);
        task.within(&txn).done();
        assert!(ready(txn.commit()).is_err() && ready(results.get(&1)) == Ok(None));

        let mut next = pin!(other.take());
        loopback.advance(DAY - MS);
        assert!(poll(&mut next).is_pending(), "{ending}: the group continues too early");
        match ending {
            "done" => assert_eq!(ready(task.done()), Ok(false)),
            "fail" => assert_eq!(ready(task.fail("no")), Ok(false)),
            "give back" => assert_eq!(ready(task.give_back()), Ok(false)),
            "expiry" => loopback.expire(worker.handle().session().id()),
            "close" => loopback.close(worker.handle().session().id()),
            "abort" => assert_eq!(ready(other.abort(id)), Ok(true)),
            _ => loopback.advance(MS),
        }
        assert!(ready(ready(next).unwrap().done()).unwrap(), "{ending}");
        assert_eq!(ready(other.counts()), Ok(TaskCounts::default()), "{ending}");
    }
}

#[test]
fn restarting_a_key_repeatedly_does_not_overlap_with_its_aborted_handler() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults());
    ready(tasks.submit_with(&0, TaskOptions::new().key("k"))).unwrap();
    let _running = take(&tasks).unwrap();
    for restart in 1..4 {
        assert_eq!(ready(tasks.abort_by_key("k")), Ok(true));
        ready(tasks.submit_with(&restart, TaskOptions::new().key("k"))).unwrap();
        assert!(take(&tasks).is_none());
    }
}

#[test]
fn a_worker_stops_an_aborted_handler_and_continues_with_a_new_task_of_the_same_key() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().attempts(1));
    let outcome = tasks.submit_and_wait_with(&1, TaskOptions::new().key("k"));
    let begun = RefCell::new(Vec::new());
    let mut worker = pin!(tasks.worker().concurrency(2).run(async |task, _| {
        begun.borrow_mut().push(task);
        pending().await
    }));
    let mut run = || (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
    run();
    ready(tasks.submit_with(&2, TaskOptions::new().key("k").rerun())).unwrap();
    assert_eq!(ready(tasks.abort_by_key("k")), Ok(true));
    assert!(ready(tasks.submit_with(&3, TaskOptions::new().key("k"))).unwrap().is_new);
    assert_eq!(*only(&tasks, TaskState::Waiting).task.as_ref().unwrap(), 3);
    run();
    assert_eq!(*begun.borrow(), [1, 3]);
    assert_eq!(ready(outcome), Ok(Outcome::Removed));
    assert_eq!(ready(tasks.counts()), Ok(TaskCounts { in_hand: 1, ..TaskCounts::default() }));
}

#[test]
fn a_spawned_handler_that_blocks_holds_up_its_group_until_it_has_stopped() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults());
    let id = submit_group(&tasks);
    // The worker runs on this thread, and its handler on the thread that drives the runtime.
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let _entered = runtime.enter();
    let (begun, has_begun) = mpsc::channel();
    let (unblock, blocked) = mpsc::channel();
    let blocked = Arc::new(Mutex::new(blocked));
    let mut worker = pin!(tasks.worker().run_spawned(async move |task, _| {
        if task == 1 {
            begun.send(()).unwrap();
            _ = blocked.lock().unwrap().recv_timeout(DEADLINE);
        }
        pending().await
    }));
    let mut run = || (0..20).for_each(|_| assert!(poll(&mut worker).is_pending()));
    run();
    let while_blocked = std::thread::scope(|scope| {
        // The scope waits for the handler's thread even after a panic, which must therefore drop the sender.
        let unblock = unblock;
        scope.spawn(|| runtime.block_on(tokio::task::yield_now()));
        has_begun.recv_timeout(DEADLINE).expect("the handler begins");
        ready(tasks.abort(id)).unwrap();
        run();
        let found = ready(tasks.get(id));
        unblock.send(()).unwrap();
        found
    });
    assert!(while_blocked.unwrap().is_some(), "the worker confirms while its handler is still running");
    runtime.block_on(tokio::task::yield_now());
    assert_eq!(only(&tasks, TaskState::InHand).task, Ok(2));
}

#[test]
fn a_rerun_brings_a_delay_forward_but_only_run_now_ends_a_backoff() {
    for (registry, is_current) in [(register(Registry::new()), true), (rules_of_0_1_6(), false)] {
        let tasks = numbers(&Loopback::new(registry), defaults().backoff(DAY, DAY));
        let rerun = |delay, priority| {
            ready(tasks.submit_with(&1, TaskOptions::new().key("k").rerun().delay(delay).priority(priority)))
                .unwrap();
            let task = only(&tasks, TaskState::Waiting);
            (task.delay, task.priority)
        };
        rerun(DAY, 0);
        let merged = if is_current { (Duration::ZERO, 5) } else { (DAY, 0) };
        assert_eq!([rerun(Duration::ZERO, 5), rerun(DAY, 1)], [merged; 2]);
        if is_current {
            ready(take(&tasks).unwrap().fail("no")).unwrap();
            assert!(rerun(Duration::ZERO, 0).0 > DAY / 2);
            assert_eq!(ready(tasks.run_now_by_key("k")), Ok(true));
            assert_eq!(take(&tasks).unwrap().attempt().number(), 2);
        }
    }
}

#[test]
fn a_timed_pause_outlasts_its_caller_and_never_ends_a_longer_one() {
    let loopback = loopback();
    let caller = numbers(&loopback, defaults());
    assert_eq!([ready(caller.pause_for(DAY)), ready(caller.pause_for(SECOND))], [Ok(true), Ok(false)]);
    loopback.expire(caller.handle().session().id());
    loopback.snapshot_and_restore(register(Registry::new()));
    let tasks = numbers(&loopback, defaults());
    let left = ready(tasks.resumes_in()).unwrap().unwrap();
    assert!(ready(tasks.is_paused()).unwrap() && DAY - left < 60 * SECOND, "{left:?}");
    ready(tasks.submit(&1)).unwrap();
    let mut next = pin!(tasks.take());
    loopback.advance(left - MS);
    assert!(poll(&mut next).is_pending());
    loopback.advance(MS);
    assert!(poll(&mut next).is_ready());

    assert_eq!([ready(tasks.pause_for(SECOND)), ready(tasks.pause())], [Ok(true), Ok(true)]);
    assert_eq!(ready(tasks.pause_for(SECOND)), Ok(false));
    loopback.advance(DAY);
    assert_eq!((ready(tasks.is_paused()), ready(tasks.resumes_in())), (Ok(true), Ok(None)));
}

#[test]
fn an_export_has_neither_an_aborted_task_nor_a_timed_pause() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().attempts(2));
    let id = submit_group(&tasks);
    let _running = take(&tasks).unwrap();
    ready(tasks.abort(id)).unwrap();
    ready(tasks.pause_for(DAY)).unwrap();
    let snapshot = loopback.snapshot();
    let start = snapshot.windows(9).rposition(|kind| kind == b"std/queue").unwrap() + 9;
    let range = start as u64..snapshot.len() as u64;
    let read_at = move |at: u64, into: &mut [u8]| {
        into.copy_from_slice(&snapshot[at as usize..][..into.len()]);
        Ok(())
    };
    let stored = stored_queue(Stored::new(read_at, range), ClusterTime::ZERO).unwrap();
    assert!(!stored.is_paused && stored.resumes_in >= Some(DAY));
    assert_eq!(Vec::from_iter(stored.records.map(|record| record.unwrap().0)), [Some(id.next())]);
}

#[test]
fn callers_with_the_same_key_share_an_outcome_and_a_deletion_makes_it_unknown() {
    // This needs nothing new from the servers.
    let loopback = Loopback::new(rules_of_0_1_6());
    let tasks = numbers(&loopback, defaults());
    let mut waits =
        ["a", "a", "b"].map(|key| Box::pin(tasks.submit_and_wait_with(&1, TaskOptions::new().key(key))));
    let mut outcomes = || {
        loopback.advance(SECOND);
        waits.each_mut().map(|wait| poll(&mut wait.as_mut()))
    };
    assert!(outcomes().iter().all(Poll::is_pending));
    ready(take(&tasks).unwrap().done()).unwrap();
    assert_eq!(outcomes(), [Poll::Ready(Ok(Outcome::Done)), Poll::Ready(Ok(Outcome::Done)), Poll::Pending]);
    ready(delete(tasks.handle().session(), "/q", true)).unwrap();
    loopback.advance(SECOND);
    let [.., last] = waits;
    assert!(ready(last).unwrap_err().is_unknown());
}

#[test]
fn the_new_calls_are_not_done_before_the_upgrade_is_finished() {
    let tasks = numbers(&Loopback::new(rules_of_0_1_6()), defaults());
    let id = ready(tasks.submit_with(&1, TaskOptions::new().delay(DAY))).unwrap().id;
    for result in [ready(tasks.abort(id)), ready(tasks.run_now(id)), ready(tasks.pause_for(DAY))] {
        let error = result.unwrap_err();
        assert!(matches!(error, QueueError::Resource(ResourceError::NotUnderstood { .. })), "{error}");
        assert!(error.to_string().contains("doesn't support this call yet"), "{error}");
        assert!(error.is_not_done() && error.to_string().contains("atomix upgrade finish"), "{error}");
    }
    assert_eq!((ready(tasks.is_paused()), ready(tasks.resumes_in())), (Ok(false), Ok(None)));
    assert_eq!(only(&tasks, TaskState::Waiting).delay, DAY);
    ready(tasks.submit(&2)).unwrap();
    let _task = take(&tasks).unwrap();
    assert!(!only(&tasks, TaskState::InHand).is_aborted);
}

#[test]
fn the_bytes_of_task_control_never_change() {
    let commands = (
        Abort { task: Selector::Id(Index(5)) },
        RunNow { task: Selector::Key("k".into()) },
        PauseFor { ms: 6 },
        Stopping { worker: SessionId(7) },
    );
    assert_eq!(postcard::to_allocvec(&commands).unwrap(), [0, 5, 1, 1, b'k', 6, 7]);
    assert_eq!(postcard::to_allocvec(&Aborted { first: Index(8), last: Index(9) }).unwrap(), [8, 9]);

    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().attempts(2));
    ready(tasks.submit(&1)).unwrap();
    ready(tasks.handle().command(&Claim { wait: Wait::No, reader: Reader::ANY })).unwrap();
    ready(tasks.abort(only(&tasks, TaskState::InHand).id)).unwrap();
    ready(tasks.pause_for(SECOND)).unwrap();
    tasks.note_stopping();
    ready(tasks.counts()).unwrap();
    let snapshot = loopback.snapshot();
    let state = snapshot.windows(9).rposition(|kind| kind == b"std/queue").unwrap() + 9;
    assert_eq!(
        snapshot[state..].escape_ascii().to_string(),
        concat!(
            r"\x01\x02\x00\x00\x00\x01\x01\x02\x04\xa0\x1f\x01\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00",
            r"\x00\x00\x00\x00\x01\xfa\x01\xe0\xa7\x12\x00\x01\x88\'\x01\x00\x00\x00\x00\x00\x00\x00",
            r"\x01\x01\x02\x04\xa0\x1f\x01\x88\'\x00\x00\x00\x01\x01\x00\x00\x00\x00\x00\x01\x00\x01",
            r"\x00\x00\x00\x00\x00\x00\x00\x01\x00\x01\x00\x01\x00\x00\x01\x01\x01\x00\x88\'\x00\x00",
            r"\x00\x00\x01\x00\x00\x00\x00\x01\x01\x01\x00\x00\x00\x00\x01\x01\xa0\x1f\x01\xe8\x07\x01",
            r"\x00\xe8\x07\x00\x01\x01\x00\x00\x01\xe7\x00\x00\x00\x00\x00\x00\x00",
        )
    );
}
