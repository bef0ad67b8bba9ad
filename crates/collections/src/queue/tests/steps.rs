//! Tests results, progress, steps and undoing in the situations that `step_model` doesn't reach: real workers,
//! timeouts, transactions, limits, exports and upgrades.

use std::cell::Cell;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{ClusterTime, Index, Registry, ResourceError, Sequence, Stored, Transaction};
use atomix_testkit::loopback::{Loopback, ready, started};
use bytes::Bytes;

use super::tasks::{SECOND, defaults, numbers, only, take};
use super::{Numbers, loopback, poll};
use crate::queue::op::*;
use crate::queue::*;
use crate::register::bulk_loopback;
use crate::{DistributedMap, register};

const HOUR: Duration = Duration::from_secs(3_600);

fn kept(tasks: &Numbers, task: u8) -> Index {
    ready(tasks.submit_with(&task, TaskOptions::new().keep_result(HOUR))).unwrap().id
}

fn store(task: &TakenTask<u8>, name: &str, output: u8) -> Result<u8, Failure> {
    ready(task.attempt().step(name, async |_| Ok(output)))
}

fn no_result<R>(reason: NoResult) -> Result<R, QueueError> {
    Err(QueueError::NoResult(reason))
}

fn expect_undo_handler(tasks: &Numbers) {
    ready(tasks.handle().command(&SetUndoHandler { is_on: true })).unwrap();
}

#[test]
fn l35_a_retry_skips_finished_steps_and_a_sleep_uses_no_attempt() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().attempts(2));
    let id = kept(&tasks, 5);
    let (runs, keys) = (Cell::new(0), Mutex::new(Vec::new()));
    let mut worker = pin!(tasks.worker().returning().run(async |task, attempt| {
        let double = attempt.step("double", async |_| Ok(runs.replace(runs.get() + 1) + 2 * task)).await?;
        attempt.progress("doubled").await?;
        attempt.sleep("rest", HOUR).await?;
        let flaky = async |step: Step| {
            keys.lock().unwrap().push(step.key().to_owned());
            if attempt.number() == 1 { Err("down".into()) } else { Ok(double + 1) }
        };
        attempt.step("flaky", flaky).await
    }));
    let mut result = started(tasks.result::<u8>(id));
    let mut pass = |time| {
        for _ in 0..3 {
            assert!(poll(&mut worker).is_pending());
        }
        loopback.snapshot_and_restore(register(Registry::new()));
        loopback.advance(time);
    };
    pass(HOUR - SECOND);
    let status = ready(tasks.status(id)).unwrap().unwrap();
    assert_eq!(
        (status.attempts, &status.error, status.progress()),
        (0, &None, Ok(Some("doubled".to_owned())))
    );
    assert!(!format!("{status:?}").contains("doubled") && poll(&mut result.as_mut()).is_pending());
    (0..4).for_each(|_| pass(SECOND));
    assert_eq!((poll(&mut result.as_mut()), runs.get()), (Poll::Ready(Ok(11)), 1));
    assert!(matches!(&keys.lock().unwrap()[..], [first, second] if first == second && first.len() == 32));
    loopback.advance(HOUR);
    assert_eq!(ready(tasks.result::<u8>(id)), no_result(NoResult::NotKept));
}

#[test]
fn l35_a_step_commits_with_its_transaction_once_and_only_while_it_holds_the_task() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().patience(SECOND).backoff(Duration::ZERO, Duration::ZERO));
    let map = ready(DistributedMap::<u8, u8>::open(tasks.handle().session(), "/m")).unwrap();
    let commit = |step: &Step, value: u8| {
        let txn = Transaction::new();
        map.within(&txn).put(&value, &value);
        step.within(&txn).done(&value);
        ready(txn.commit()).is_ok()
    };
    let id = kept(&tasks, 0);
    let old = take(&tasks).unwrap();
    let mut new = None;
    let late = ready(old.attempt().step("s", async |step| {
        loopback.advance(SECOND);
        new = take(&tasks);
        assert!(!commit(&step, 1));
        Ok(1u8)
    }));
    assert!(late.unwrap_err().to_string().contains("no longer holds"));
    assert_eq!(ready(old.attempt().progress(&1)), Ok(false));
    let new = new.unwrap();
    let twice = async |step| {
        assert!(commit(&step, 2) && !commit(&step, 3));
        Ok(4u8)
    };
    assert_eq!((ready(new.attempt().step("s", twice)), ready(map.len())), (Ok(2), Ok(1)));
    assert!(store(&new, "s", 5).unwrap_err().to_string().contains("already used"));
    let txn = Transaction::new();
    new.within(&txn).done_with("answer");
    ready(txn.commit()).unwrap();
    assert_eq!(ready(tasks.result(id)), Ok("answer".to_owned()));
}

#[test]
fn a_value_that_cannot_be_stored_never_repeats_the_work() {
    let tasks = numbers(&bulk_loopback(), defaults());
    let large = "x".repeat(RESULT_BYTES);
    let [first, second, third] = [0, 1, 2].map(|task| kept(&tasks, task));
    assert_eq!(ready(take(&tasks).unwrap().done_with(&large)), Ok(true));
    assert_eq!(ready(tasks.result::<String>(first)), no_result(NoResult::Dropped(Dropped::TooLarge)));

    let task = take(&tasks).unwrap();
    assert_eq!(ready(task.attempt().progress(&large)), Err(StepRefusal::ProgressTooLarge.into()));
    let step =
        |name, bytes| ready(task.attempt().step(name, async |_| Ok(large[..bytes].to_owned()))).map(drop);
    for name in ["a", "b", "c"] {
        step(name, OUTPUT_BYTES - 100).unwrap();
    }
    let failure = step("d", 1_000).unwrap_err();
    assert_eq!(failure, Failure::permanent(failure.clone()));
    ready(task.fail(failure)).unwrap();
    let error = ready(tasks.result::<()>(second)).unwrap_err().to_string();
    assert!(error.starts_with("the task is dead: step \"d\""), "{error}");

    // An output of another type fails the attempt, and doesn't run the step again.
    let task = take(&tasks).unwrap();
    store(&task, "s", 1).unwrap();
    ready(task.give_back()).unwrap();
    let task = take(&tasks).unwrap();
    let changed =
        ready(task.attempt().step::<String, _>("s", async |_| unreachable!("the step has an output")));
    assert!(changed.unwrap_err().to_string().contains("step \"s\" can't be decoded"));
    ready(task.done()).unwrap();
    assert_eq!(ready(tasks.result(third)), Ok(()));
}

#[test]
fn l36_a_task_is_undone_whatever_ended_it() {
    for ending in ["fail", "expiry", "patience", "time limit", "abort", "cancel", "clear", "group"] {
        let loopback = loopback();
        let settings = match ending {
            "patience" => defaults().patience(HOUR),
            "time limit" => defaults().time_limit(HOUR),
            _ => defaults(),
        };
        let [tasks, other] = [(); 2].map(|()| numbers(&loopback, settings.attempts(1)));
        ready(tasks.submit(&0)).unwrap();
        ready(take(&tasks).unwrap().fail("before there was a handler")).unwrap();
        let id = ready(tasks.submit_with(&1, TaskOptions::new().group("g"))).unwrap().id;
        let task = take(&other).unwrap();
        store(&task, "paid", 7).unwrap();
        ready(task.attempt().step::<(), _>("sent", async |_| Err("down".into()))).unwrap_err();

        let seen = Arc::new(Mutex::new(Vec::new()));
        let notes = seen.clone();
        let worker = tasks.worker().undo(async move |task, attempt, history| {
            let unfinished = Vec::from_iter(history.unfinished().map(|step| step.name.clone()));
            notes.lock().unwrap().push((
                task,
                history.output::<u8>("paid")?,
                unfinished,
                history.errors.len(),
            ));
            if attempt.number() == 1 { Err(Failure::permanent("not yet")) } else { Ok(()) }
        });
        let mut worker = pin!(worker.run(async |_, _| panic!("the task runs again")));
        assert!(poll(&mut worker).is_pending());
        let is_canceled = matches!(ending, "abort" | "cancel" | "clear" | "group");
        match ending {
            "fail" => _ = ready(task.fail("no")),
            "expiry" => loopback.expire(other.handle().session().id()),
            "abort" => _ = (ready(tasks.abort(id)), ready(task.done())),
            _ if is_canceled => _ = ready(task.fail(Failure::postpone(HOUR, "later"))),
            _ => loopback.advance(HOUR),
        }
        match ending {
            "cancel" => assert_eq!(ready(tasks.cancel(id)), Ok(true)),
            "clear" => _ = ready(tasks.handle().command(&Clear {})),
            "group" => assert_eq!(ready(tasks.cancel_group("g")), Ok(1)),
            _ => {}
        }
        for round in 0..3 {
            (0..3).for_each(|_| assert!(poll(&mut worker).is_pending()));
            if round == 0 {
                assert_eq!((ready(tasks.revive(id)), ready(tasks.discard(id))), (Ok(false), Ok(false)));
            }
            loopback.snapshot_and_restore(register(Registry::new()));
            loopback.advance(SECOND);
        }
        let expected = (1, Some(7), vec!["sent".to_owned()], usize::from(ending != "abort"));
        assert_eq!(*seen.lock().unwrap(), [expected.clone(), expected], "{ending}");
        assert_eq!(ready(tasks.discard_all()), Ok(if is_canceled { 1 } else { 2 }), "{ending}");
    }
}

#[test]
fn l36_an_undo_that_times_out_is_delivered_again_unless_it_resumes_first() {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().patience(HOUR));
    expect_undo_handler(&tasks);
    let id = kept(&tasks, 0);
    ready(take(&tasks).unwrap().fail(Failure::permanent("no"))).unwrap();
    let queue = tasks.handle();
    let claim = || {
        let mut request = Sequence::ZERO;
        let claim = ClaimWith { wait: Wait::No, reader: Reader::ANY, undoes: true };
        let verdict = ready(queue.command_numbered(&claim, |sequence| request = sequence)).unwrap().1;
        matches!(verdict, Verdict::Granted(_)).then_some(request)
    };
    let first = claim().unwrap();
    loopback.advance(HOUR + SECOND);
    loopback.snapshot_and_restore(register(Registry::new()));
    assert!(ready(queue.command(&Extend { request: first, by_ms: 1_000 })).unwrap().1 && claim().is_none());
    loopback.advance(2 * SECOND);
    let second = claim().unwrap();
    assert_eq!(
        [first, second].map(|request| ready(queue.command(&Done { request })).unwrap().1),
        [false, true]
    );
    let status = ready(tasks.status(id)).unwrap().unwrap();
    assert!(status.undo.as_ref().is_some_and(|undo| undo.is_done && undo.attempts == 2), "{status:?}");
    assert_eq!(status.result::<()>(), no_result(NoResult::Dead("no".into())));
}

#[test]
fn a_rerun_follows_a_sleeping_task_and_run_now_wakes_it() {
    let tasks = numbers(&loopback(), defaults());
    let options = TaskOptions::new().key("k").rerun();
    let id = ready(tasks.submit_with(&1, options.clone())).unwrap().id;
    let task = take(&tasks).unwrap();
    let asleep = ready(task.attempt().sleep("rest", HOUR)).unwrap_err();
    ready(task.fail(asleep)).unwrap();
    assert!(ready(tasks.submit_with(&2, options)).unwrap().is_new && take(&tasks).is_none());
    ready(tasks.run_now(id)).unwrap();
    let task = take(&tasks).unwrap();
    assert_eq!((*task, ready(task.attempt().sleep("rest", HOUR))), (1, Ok(())));
}

#[test]
fn l28_a_last_attempt_with_steps_does_not_wait_for_an_older_worker() {
    let loopback = loopback();
    let settings = defaults().attempts(2).backoff(Duration::ZERO, Duration::ZERO);
    let [new, old] = [(); 2].map(|()| numbers(&loopback, settings));
    ready(new.submit_all(0..3)).unwrap();
    let running = [(); 3].map(|()| take(&new).unwrap());
    let claim = Claim { wait: Wait::Forever, reader: Reader::ANY };
    assert_eq!(ready(old.handle().command(&claim)).unwrap().1, Verdict::Waiting);
    for task in running {
        store(&task, "s", 0).unwrap();
        ready(task.fail("no")).unwrap();
    }
    assert_eq!(
        (ready(old.handle().command(&Pop {})).unwrap().1, ready(old.counts()).unwrap().due),
        (None, 3)
    );
    assert!(take(&new).is_some());
}

#[test]
fn the_new_settings_only_change_when_they_are_named() {
    let loopback = loopback();
    let found = |tasks: &Numbers| {
        let settings = ready(tasks.inspect()).unwrap().settings;
        (settings.get_group_concurrency(), settings.get_keep_results())
    };
    drop(numbers(&loopback, defaults().attempts(3).group_concurrency(4).keep_results(HOUR)));
    // These calls send the same commands as version 0.2.0.
    let tasks = numbers(&loopback, defaults().attempts(5));
    assert_eq!(found(&tasks), (Some(4), Some(HOUR)));
    assert_eq!(
        found(&numbers(&loopback, defaults().attempts(5).group_concurrency(2))),
        (Some(2), Some(HOUR))
    );
    ready(tasks.configure(defaults())).unwrap();
    assert_eq!(found(&numbers(&loopback, defaults().group_concurrency(9))), (Some(2), Some(HOUR)));
    ready(tasks.configure(defaults().keep_results(Duration::ZERO))).unwrap();
    assert_eq!(found(&tasks), (Some(2), Some(Duration::ZERO)));
}

#[test]
fn a_large_group_is_canceled_in_batches_and_a_transaction_aborts_and_discards() {
    let tasks = numbers(&bulk_loopback(), defaults().group_concurrency(2));
    let ids =
        ready(tasks.submit_all_with(vec![(0, TaskOptions::new().group("g")); 2 * BATCH_TASKS + 5])).unwrap();
    ready(take(&tasks).unwrap().fail(Failure::permanent("no"))).unwrap();
    let running = take(&tasks).unwrap();
    assert_eq!(ready(tasks.cancel_group("g")), Ok(2 * BATCH_TASKS as u64 + 3));
    let txn = Transaction::new();
    let (aborted, discarded) = (tasks.within(&txn).abort(ids[1].id), tasks.within(&txn).discard(ids[0].id));
    ready(txn.commit()).unwrap();
    assert_eq!((aborted.get(), discarded.get(), ready(running.done())), (Ok(true), Ok(true), Ok(false)));
    assert_eq!(ready(tasks.counts()), Ok(TaskCounts::default()));
}

#[test]
fn during_an_upgrade_only_the_new_features_fail() {
    let loopback = Loopback::new(register(Registry::new()).as_of("std/queue", 54));
    let tasks = numbers(&loopback, defaults().attempts(3));
    let mut worker = pin!(tasks.worker().returning().run(async |task, attempt| {
        if task == 1 { attempt.step("s", async |_| panic!("the step runs")).await } else { Ok(task) }
    }));
    let mut pass = |time| {
        (0..3).for_each(|_| assert!(poll(&mut worker).is_pending()));
        loopback.advance(time);
    };
    // The worker keeps asking for tasks, although each of its requests times out.
    (0..3).for_each(|_| pass(HOUR));
    ready(tasks.submit_all([0, 1])).unwrap();
    pass(Duration::ZERO);
    pass(Duration::ZERO);
    assert!(only(&tasks, TaskState::Waiting).errors[0].text.contains("doesn't support this call yet"));
    let is_new = |error| matches!(error, QueueError::Resource(ResourceError::NotUnderstood { .. }));
    assert!(ready(tasks.submit_with(&2, TaskOptions::new().keep_result(HOUR))).is_err_and(is_new));
    assert!(ready(tasks.configure(defaults().group_concurrency(2))).is_err_and(is_new));
    assert!(ready(tasks.worker().undo(async |_, _, _| Ok(())).run(async |_, _| Ok(()))).is_err_and(is_new));
    assert_eq!(ready(tasks.inspect()).unwrap().settings, defaults().attempts(3));
}

/// Returns a cluster whose queue has all of the state that version 0.3.0 added, and the task that is in progress.
fn with_everything() -> (Loopback, TakenTask<u8>) {
    let loopback = loopback();
    let tasks = numbers(&loopback, defaults().attempts(2).group_concurrency(2));
    expect_undo_handler(&tasks);
    let [.., aborted] = [0, 1, 2].map(|task| kept(&tasks, task));
    ready(take(&tasks).unwrap().done_with(&9)).unwrap();
    ready(take(&tasks).unwrap().fail(Failure::permanent("e"))).unwrap();
    let task = take(&tasks).unwrap();
    store(&task, "s", 8).unwrap();
    ready(task.attempt().sleep("z", SECOND)).unwrap_err();
    ready(task.attempt().progress(&7)).unwrap();
    ready(tasks.abort(aborted)).unwrap();
    (loopback, task)
}

fn state_of(loopback: &Loopback) -> Bytes {
    let snapshot = loopback.snapshot();
    snapshot.slice(snapshot.windows(9).rposition(|kind| kind == b"std/queue").unwrap() + 9..)
}

#[test]
fn an_export_has_results_and_steps_and_an_aborted_task_waits_to_be_undone() {
    let (loopback, _task) = with_everything();
    let state = state_of(&loopback);
    let range = 0..state.len() as u64;
    let read_at = move |at: u64, into: &mut [u8]| {
        into.copy_from_slice(&state[at as usize..][..into.len()]);
        Ok(())
    };
    let stored = stored_queue(Stored::new(read_at, range), ClusterTime::ZERO).unwrap();
    assert!(stored.has_undo_handler && stored.settings.get_group_concurrency() == Some(2));
    let worklogs = stored.records.map(|record| record.unwrap().1.1.unwrap());
    let found = worklogs.map(|worklog| (worklog.steps.len(), worklog.undo.unwrap().is_removed));
    assert_eq!(Vec::from_iter(found), [(0, false), (2, true)]);
    assert_eq!(Vec::from_iter(stored.results.map(|result| result.unwrap().ttl_ms)), [3_600_000]);
}

#[test]
fn the_bytes_of_steps_never_change() {
    let (token, request, name, value) = (Index(1), Sequence(2), || "s".to_owned(), Bytes::from_static(&[3]));
    let commands = (
        ClaimWith { wait: Wait::No, reader: Reader(4), undoes: true },
        [Ok(value.clone()), Err(Dropped::NoRoom)].map(|result| Complete { request, result }),
        BeginStep { token, name: name(), call: 5, sleep_ms: Some(6) },
        FinishStep { token, name: name(), output: value.clone(), must_be_first: true },
        SetProgress { token, value: value.clone() },
        Adjust { policy: Policy { keep_results_ms: Some(7), group_concurrency: Some(8) }, settings: None },
        CancelGroup { group: name(), from: None },
    );
    let expected = [
        0, 4, 1, 2, 0, 1, 3, 2, 1, 2, 1, 1, b's', 5, 1, 6, 1, 1, b's', 1, 3, 1, 1, 1, 3, 1, 7, 1, 8, 0, 1,
        b's', 0,
    ];
    assert_eq!(postcard::to_allocvec(&commands).unwrap(), expected);
    let begun = [Begun::Run { key: name() }, Begun::Stored(value), Begun::Sleeping { ms: 4 }, Begun::Slept];
    let replies = (begun, StepRefusal::Lost, StepRefusal::OtherHandler);
    assert_eq!(postcard::to_allocvec(&replies).unwrap(), [0, 1, b's', 1, 1, 3, 2, 4, 3, 0, 9]);
    assert_eq!(KeySeed([0; 16]).key_of("s"), "54597a91f0a3348a8057a14068392e64");
    let (loopback, _task) = with_everything();
    assert_eq!(
        state_of(&loopback).escape_ascii().to_string(),
        concat!(
            r"\x01\x02\x00\x00\x00\x01\x01\x02\x0c\xc0>\x01\x02\x01\x00\x01\xd86\x01\x01\x01\x01\x01",
            r"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\xfa\x01\xe0\xa7\x12\x00\x01\xc8e\x01\x00",
            r"\x00\x00\x00\x00\x00\x00\x01\x01\x02\x0c\xc0>\x01\xc8e\x00\x00\x00\x01\x01\x00\x00\x00",
            r"\x01\x00\x00\x00\x00\x00\x00\x00\x00\x01\x01\x00\x00\x00\x01\x00\x00\x01\x00\x01\x01\x01",
            r"e\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00\x01\x00\x01\x00",
            r"\x00\x01\x01\x01\x00\x88\'\n\x00\x00\x00\x01\x02\xd86\xc0>\x01\xf0.\x00\x00\x01\x00\x01",
            r"\x01\x01\x00\x00\x00\x00\x01\x01\xc0>\x00\x00\x00\x00\x01\x00\x01\x02\x01\x00\x01\x01",
            r"\x01\x80\xdd\xdb\x01\x01\x01\x80\xdd\xdb\x01\x00\x00\x00\x00",
            r"\x00\x01\xc0>\x80\xdd\xdb\x01\x01\x01",
            r"\x07y\xae\x7f\xc2\x95n\\\xe1\xf8\x8dO-\xb6fs\xb6\x02\x01s\x01\x01\x08\xc8e\x00\x01z\x02",
            r"\xe8\x07\xc8e\x01\x00\x01\xd86\x80\xdd\xdb\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00",
            r"\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x01\x00\x01\xf0.\x80\xdd\xdb",
            r"\x01\x01\x00\x01\t\x01\x00\x00}\x01\x00\x00\x00\x00\x00\x00",
        )
    );
}
