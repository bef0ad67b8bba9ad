//! Tests steps and undoing where they meet transactions, crashes, groups, imports and upgrades.

use std::time::Duration;

use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{Index, Registry, Sequence, Transaction};
use atomix_testkit::loopback::{Loopback, ready};

use super::tasks::{MS, SECOND, defaults, numbers, take};
use super::{Numbers, loopback};
use crate::queue::op::*;
use crate::queue::*;
use crate::register;
use crate::register::bulk_loopback;

const HOUR: Duration = Duration::from_secs(3_600);

/// Claims a task as a worker with an undo handler would.
fn claim(tasks: &Numbers) -> Option<(Sequence, Ticket)> {
    let mut request = Sequence::ZERO;
    let claim = ClaimWith { wait: Wait::No, reader: Reader::ANY, undoes: true };
    let verdict = ready(tasks.handle().command_numbered(&claim, |sequence| request = sequence)).unwrap().1;
    let Verdict::Granted(Given::Item(item)) = verdict else { return None };
    Some((request, postcard::take_from_bytes(&item.value).unwrap().0))
}

fn fail(tasks: &Numbers, request: Sequence, retry: Retry) {
    assert!(ready(tasks.handle().command(&Fail { request, error: String::new(), retry })).unwrap().1);
}

/// Adds a task that needs undoing.
fn bury(tasks: &Numbers) -> Index {
    ready(tasks.submit(&0)).unwrap();
    let (request, ticket) = claim(tasks).unwrap();
    fail(tasks, request, Retry::Never);
    ticket.id
}

#[test]
fn l35_an_output_that_no_transaction_can_store_fails_its_task_permanently() {
    let tasks = numbers(&bulk_loopback(), defaults());
    ready(tasks.submit(&0)).unwrap();
    let task = take(&tasks).unwrap();
    let step = |name, bytes| {
        ready(task.attempt().step(name, async |step: Step| {
            let txn = Transaction::new();
            step.within(&txn).done(&"x".repeat(bytes));
            txn.commit().await?;
            Ok(String::new())
        }))
    };
    for name in ["a", "b", "c"] {
        step(name, OUTPUT_BYTES - 100).unwrap();
    }
    // The client rejects the first output, and the queue rejects the second.
    for (name, bytes) in [("d", OUTPUT_BYTES), ("e", 1_000)] {
        let failure = step(name, bytes).unwrap_err();
        assert_eq!(failure, Failure::permanent(failure.clone()));
    }
    let failure = ready(task.attempt().step::<(), _>("f", async |_| Err("down".into()))).unwrap_err();
    assert_eq!(failure, Failure::new("down"));
}

#[test]
fn l35_a_transaction_can_complete_a_task_before_it_stores_a_step() {
    let tasks = numbers(&loopback(), defaults());
    ready(tasks.submit(&0)).unwrap();
    let task = take(&tasks).unwrap();
    let output = ready(task.attempt().step("last", async |step: Step| {
        let txn = Transaction::new();
        task.within(&txn).done();
        step.within(&txn).done(&1u8);
        txn.commit().await?;
        Ok(2u8)
    }));
    assert_eq!((output, ready(tasks.counts())), (Ok(1), Ok(TaskCounts::default())));
}

#[test]
fn during_an_upgrade_a_transaction_completes_a_task_without_its_result() {
    let tasks = numbers(&Loopback::new(register(Registry::new()).as_of("std/queue", 54)), defaults());
    ready(tasks.submit(&0)).unwrap();
    let (task, txn) = (take(&tasks).unwrap(), Transaction::new());
    task.within(&txn).done_with("answer");
    ready(txn.commit()).unwrap();
    assert_eq!(ready(tasks.counts()), Ok(TaskCounts::default()));
}

#[test]
fn l28_an_undo_handler_that_crashed_runs_alone() {
    let loopback = loopback();
    let [tasks, crashing] = [(); 2].map(|()| numbers(&loopback, defaults()));
    let id = bury(&tasks);
    assert!(!claim(&crashing).unwrap().1.is_suspect);
    loopback.expire(crashing.handle().session().id());
    loopback.advance(SECOND);
    ready(tasks.submit(&1)).unwrap();
    let (request, ticket) = claim(&tasks).unwrap();
    assert!(ticket.id == id && ticket.is_suspect && claim(&tasks).is_none());
    loopback.snapshot_and_restore(register(Registry::new()));
    assert!(claim(&tasks).is_none());
    ready(tasks.handle().command(&Done { request })).unwrap();
    assert!(claim(&tasks).is_some());
}

#[test]
fn l36_an_undo_handler_always_waits_before_a_retry_unless_it_is_run_now() {
    let tasks = numbers(&loopback(), defaults());
    let id = bury(&tasks);
    for retry in [Retry::After(0), Retry::Postponed(0), Retry::After(3_600_000)] {
        let (request, _) = claim(&tasks).unwrap();
        assert_eq!(ready(tasks.run_now(id)), Ok(false));
        fail(&tasks, request, retry);
        assert!(claim(&tasks).is_none(), "{retry:?}");
        assert_eq!(ready(tasks.run_now(id)), Ok(true));
    }
    assert!(claim(&tasks).is_some());
}

#[test]
fn l26_after_the_limit_is_lowered_the_older_task_goes_first() {
    let tasks = numbers(&loopback(), defaults().group_concurrency(2));
    ready(tasks.submit_all_with([0, 1].map(|task| (task, TaskOptions::new().group("g"))))).unwrap();
    let [older, newer] = [(); 2].map(|()| claim(&tasks).unwrap());
    fail(&tasks, older.0, Retry::After(0));
    ready(tasks.configure(defaults().group_concurrency(1))).unwrap();
    assert!(claim(&tasks).is_none());
    fail(&tasks, newer.0, Retry::After(3_600_000));
    assert_eq!(claim(&tasks).unwrap().1.id, older.1.id);
}

#[test]
fn l26_a_new_limit_reaches_many_groups_in_batches_and_clearing_them_keeps_few_outcomes() {
    let loopback = bulk_loopback();
    let tasks = numbers(&loopback, defaults().keep_results(HOUR));
    let members = (0..2 * BATCH_TASKS).map(|task| (0, TaskOptions::new().group((task / 2).to_string())));
    let ids = ready(tasks.submit_all_with(Vec::from_iter(members))).unwrap();
    let before = loopback.applied().0;
    let policy = Policy { group_concurrency: Some(2), keep_results_ms: None };
    ready(tasks.handle().command(&Adjust { policy, settings: None })).unwrap();
    loopback.snapshot_and_restore(register(Registry::new()));
    (0..3).for_each(|_| loopback.advance(MS));
    assert!(loopback.applied().0 > before.plus(1));
    for _ in &ids {
        claim(&tasks).unwrap();
    }

    let tracked = ready(tasks.submit_with(&0, TaskOptions::new().keep_result(HOUR))).unwrap().id;
    let plain = ready(tasks.submit_all(vec![0; 3 * BATCH_TASKS])).unwrap()[0].id;
    ready(tasks.handle().command(&Clear {})).unwrap();
    assert!(ready(tasks.status(tracked)).unwrap().is_some() && ready(tasks.status(plain)).unwrap().is_none());
}

#[test]
fn l36_an_imported_task_whose_key_is_taken_is_undone_unless_it_is_a_copy() {
    let tasks = numbers(&loopback(), defaults());
    assert!(claim(&tasks).is_none());
    let record = |seed| {
        let task = TaskRecord {
            task: NewTask { value: vec![0].into(), delay_ms: 0, priority: 0, key: Some("k".into()) },
            extras: Extras::default(),
            is_dead: false,
            attempts: 0,
            returned: None,
            age_ms: 0,
            tick: None,
            errors: Vec::new(),
        };
        let steps = vec![("a".into(), StepState::Begun)];
        (
            QueueRecord::Task(task),
            Some(WorklogRecord { seed: KeySeed([seed; 16]), steps, ..WorklogRecord::default() }),
        )
    };
    let import = ImportWith { import: ImportId([0; 16]), first: 0, records: [1, 1, 2].map(record).into() };
    ready(tasks.handle().command(&import)).unwrap().1.unwrap();
    assert_eq!(ready(tasks.counts()), Ok(TaskCounts { due: 1, dead: 1, ..TaskCounts::default() }));
    let (request, _) = claim(&tasks).unwrap();
    ready(tasks.handle().command(&Done { request })).unwrap();
    assert_eq!(ready(tasks.counts()), Ok(TaskCounts { due: 1, ..TaskCounts::default() }));
}
