//! The part of the service that submits, cancels and lists tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix::collections::queue::{Outcome, Submitted};
use atomix::queue::{TaskOptions, TaskState};
use atomix::{DistributedTaskQueue, QueueError};
use atomix_sim::{mark, now};
use tokio::time::timeout;

use super::handler::Service;
use super::ledger::{Fate, Ledger, Task, at_least};
use super::release::{Job, NEW_ATTEMPTS, OLD_ATTEMPTS};
use crate::data::program::Step;

/// Number of different keys.
const KEYS: i64 = 3;

/// Makes one call, or none.
pub(super) async fn step(service: &Service<'_>) -> Step {
    let Service { program, ledger, tasks, .. } = service;
    if ledger.is_closed.get() {
        return Ok(());
    }
    let _step = ledger.step();
    match program.random(0..40) {
        0 => {
            let job = new_job(service);
            refused(ledger, &[job], tasks.submit(&job).await)?;
            ledger.of(job.serial()).is_added = Some(true);
            mark("submit.plain");
        }
        1 => submit_and_wait(service).await?,
        2..6 => {
            let (job, options) = with_options(service);
            submitted(ledger, job, refused(ledger, &[job], tasks.submit_with(&job, options).await)?);
            mark("submit.options");
        }
        6 => {
            let batch: Vec<_> = (0..program.random(2..7)).map(|_| with_options(service)).collect();
            let jobs: Vec<Job> = batch.iter().map(|(job, _)| *job).collect();
            let results = refused(ledger, &jobs, tasks.submit_all_with(batch).await)?;
            assert_eq!(results.len(), jobs.len());
            jobs.into_iter().zip(results).for_each(|(job, result)| submitted(ledger, job, result));
            mark("submit.batch");
        }
        7 => cancel(service).await?,
        8 if program.one_in(2) => cancel_by_key(service).await?,
        9..12 => list(tasks, ledger, TaskState::Waiting).await?,
        12 => list(tasks, ledger, TaskState::InHand).await?,
        _ => {}
    }
    Ok(())
}

fn new_job(service: &Service<'_>) -> Job {
    let serial = service.program.serial();
    let attempts = if service.ledger.has_new_settings.get() { NEW_ATTEMPTS } else { OLD_ATTEMPTS };
    service.ledger.add(Task::new(serial, attempts));
    let is_new_release = service.end.is_none();
    if is_new_release && service.program.one_in(2) { Job::Report(serial) } else { Job::Mail(serial) }
}

fn with_options(service: &Service<'_>) -> (Job, TaskOptions) {
    let program = service.program;
    let job = new_job(service);
    let mut task = service.ledger.of(job.serial());
    task.priority = i8::try_from(program.random(-1..2)).expect("a priority");
    let mut options = TaskOptions::new().priority(task.priority);
    if program.one_in(3) {
        let delay = Duration::from_millis(program.random(100..2_000).unsigned_abs());
        task.due = now() + at_least(delay);
        options = options.delay(delay);
    }
    if program.one_in(2) {
        options = options.key(task.key.insert(new_key(service)).as_str());
    }
    (job, options)
}

fn new_key(service: &Service<'_>) -> String {
    format!("key-{}", service.program.random(0..KEYS))
}

/// Records that the queue has none of the tasks, if the result says so.
fn refused<T>(ledger: &Ledger, jobs: &[Job], result: Result<T, QueueError>) -> Step<T> {
    if result.as_ref().is_err_and(QueueError::is_not_done) {
        jobs.iter().for_each(|job| ledger.of(job.serial()).is_added = Some(false));
    }
    Ok(result?)
}

fn submitted(ledger: &Ledger, job: Job, Submitted { id, is_new, .. }: Submitted) {
    ledger.of(job.serial()).is_added = Some(is_new);
    if is_new {
        return ledger.of(job.serial()).has_id(id);
    }
    let key = ledger.of(job.serial()).key.clone();
    let strangers = ledger.find(|task| task.id() == Some(id) && task.key != key);
    assert!(key.is_some() && strangers.is_empty(), "{job:?} is no duplicate of {id:?}");
    mark("submit.duplicate");
}

async fn submit_and_wait(service: &Service<'_>) -> Step {
    let job = new_job(service);
    let outcome = timeout(Duration::from_secs(1), service.tasks.submit_and_wait(&job)).await;
    let Ok(outcome) = outcome else { return Ok(()) };
    let fate = match refused(service.ledger, &[job], outcome)? {
        Outcome::Done => Fate::Done,
        Outcome::Dead => Fate::Dead,
        _ => Fate::Cancelled,
    };
    let mut task = service.ledger.of(job.serial());
    task.is_added = Some(true);
    task.ends_as(fate);
    mark("submit.outcome");
    Ok(())
}

/// Cancels one of the latest tasks.
async fn cancel(service: &Service<'_>) -> Step {
    let ledger = service.ledger;
    let known = ledger.find(|task| task.id().is_some());
    let Some(&serial) = known.get(service.program.random(0..6).unsigned_abs() as usize) else {
        return Ok(());
    };
    let id = ledger.of(serial).id().expect("an id");
    let asked = now();
    let had_ended = ledger.of(serial).fate.is_some();
    ledger.of(serial).cancels += 1;
    let is_cancelled = service.tasks.cancel(id).await?;
    let mut task = ledger.of(serial);
    if is_cancelled {
        assert!(!had_ended, "a task is cancelled after its end: {task:?}");
        task.alive_at = task.alive_at.max(asked);
        task.ends_as(Fate::Cancelled);
        mark("cancel.id");
    } else {
        task.cancels -= 1;
    }
    Ok(())
}

/// Cancels the task with a key of its own. With a shared key, the reply would not tell which task is gone.
async fn cancel_by_key(service: &Service<'_>) -> Step {
    let Service { ledger, tasks, .. } = service;
    let job = new_job(service);
    let key = format!("own-{}", job.serial());
    ledger.of(job.serial()).key = Some(key.clone());
    let options = TaskOptions::new().key(&key).delay(Duration::from_millis(50));
    submitted(ledger, job, refused(ledger, &[job], tasks.submit_with(&job, options).await)?);
    ledger.of(job.serial()).cancels += 1;
    if tasks.cancel_by_key(&key).await? {
        ledger.of(job.serial()).ends_as(Fate::Cancelled);
        mark("cancel.key");
    } else {
        ledger.of(job.serial()).cancels -= 1;
    }
    Ok(())
}

/// Checks all tasks in a state. They fit into one page.
pub(super) async fn list(tasks: &DistributedTaskQueue<Job>, ledger: &Ledger, state: TaskState) -> Step {
    let asked = now();
    let mut keys = BTreeSet::new();
    for info in tasks.list(state, None).await? {
        ledger.shown(&info, asked);
        let is_unique = state == TaskState::Dead || info.key.clone().is_none_or(|key| keys.insert(key));
        assert!(is_unique, "two tasks have one key at once: {info:?}");
    }
    Ok(())
}
