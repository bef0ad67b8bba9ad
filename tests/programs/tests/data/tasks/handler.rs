//! The handler for one attempt at a task. The seed decides how it behaves.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use atomix::queue::{Attempt, Failure};
use atomix::resource::fencing::Fencing;
use atomix::{DistributedMap, DistributedTaskQueue, Error, MapError, Session};
use atomix_programs::{in_steps, is_confirmed};
use atomix_sim::{mark, now};
use tokio::time::sleep;

use super::ledger::{ASKED_WAIT, End, Ledger, Run, at_least};
use super::release::{Job, MIN_PATIENCE, NEW_ATTEMPTS, QUEUE};
use crate::data::program::{Program, Step, excuse};

/// The beginning of the message with which a handler panics on purpose.
pub(super) const PANIC: &str = "a planned panic";
/// The time for which a handler extends its attempt.
const EXTENSION: Duration = Duration::from_millis(900);
/// One task in so many fails in each run.
const DOOMED: i64 = 11;

/// One release in one process.
pub(super) struct Service<'a> {
    pub(super) program: &'a Program,
    pub(super) ledger: &'a Ledger,
    pub(super) tasks: DistributedTaskQueue<Job>,
    /// The token of the last write for each task.
    writes: DistributedMap<i64, u64>,
    /// Stands for the present session, also after a recovery.
    session: Arc<dyn Session>,
    /// Time at which the next release replaces this one.
    pub(super) end: Option<Duration>,
}

impl<'a> Service<'a> {
    pub(super) async fn open(program: &'a Program, ledger: &'a Ledger, end: Option<Duration>) -> Step<Self> {
        let tasks = program.atomix.get(QUEUE).await?;
        let writes = program.atomix.map("/writes").await?;
        let session = program.atomix.session().await?;
        Ok(Service { program, ledger, tasks, writes, session, end })
    }

    /// Writes with the token of a run. Returns whether the write was accepted, or `None` after a fault.
    pub(super) async fn write(&self, serial: i64, run: usize) -> Option<bool> {
        let asked = now();
        let token = self.ledger.of(serial).runs[run].token?;
        let is_stale = self.ledger.of(serial).has_passed_from(run);
        let earlier = match self.writes.fenced(&token).put(&serial, &token.token.0).await {
            Err(MapError::Fenced(_)) => {
                mark("write.refused");
                return Some(false);
            }
            written => excused(written)?,
        };
        let mut task = self.ledger.of(serial);
        let is_in_order = earlier <= Some(token.token.0);
        assert!(!is_stale && is_in_order, "a task has two valid owners: run {run} has written, {task:?}");
        task.alive_at = task.alive_at.max(asked);
        mark("write.accepted");
        if earlier.is_some_and(|earlier| earlier < token.token.0) {
            mark("write.after_earlier_attempt");
        }
        Some(true)
    }
}

/// Returns the result of a call, or `None` if a fault has ended it.
pub(super) fn excused<T>(result: Result<T, impl Into<Error>>) -> Option<T> {
    result.map_err(|error| excuse(&error.into())).ok()
}

/// A run that is in progress. Dropping it records that it was cancelled, also in a crash.
pub(super) struct Handler<'a> {
    service: &'a Service<'a>,
    pub(super) serial: i64,
    /// Its position among the runs of the task.
    pub(super) run: usize,
    attempt: Option<Attempt>,
    /// Whether the run is dropped when it loses its task.
    pub(super) is_cancellable: bool,
    /// The patience surely lasts until then, because the run has extended it.
    pub(super) extended_until: Duration,
    hangs: bool,
}

impl<'a> Handler<'a> {
    pub(super) fn begin(service: &'a Service<'a>, job: Job, attempt: Option<Attempt>) -> Self {
        let mut task = service.ledger.of(job.serial());
        let (token, number) =
            attempt.as_ref().map(|attempt| (attempt.fencing_token(), attempt.number())).unzip();
        tracing::info!("begins run {} of {job:?}: {attempt:?}", task.runs.len());
        task.runs.push(Run { token, number, began: now(), end: None, has_counted: false });
        assert!(task.due <= now(), "a task runs before its delay has ended: {task:?}");
        if !task.due.is_zero() {
            mark("run.delayed");
        }
        if let Some(attempt) = &attempt {
            task.has_id(attempt.id());
            assert_eq!(attempt.key(), task.key.as_deref(), "an attempt has another key");
            assert!((1..=NEW_ATTEMPTS).contains(&attempt.number()), "a task has too many attempts: {task:?}");
            assert!(
                !attempt.is_last() || attempt.number() >= task.attempts,
                "an early last attempt: {task:?}"
            );
        }
        let serial = task.serial;
        let run = task.runs.len() - 1;
        Handler {
            service,
            serial,
            run,
            attempt,
            is_cancellable: true,
            extended_until: Duration::ZERO,
            hangs: false,
        }
    }

    /// Runs as the handler of a worker.
    pub(super) async fn handle(mut self) -> Result<(), Failure> {
        let Service { program, session, .. } = self.service;
        let end = in_steps(program.process, || is_confirmed(&**session), Box::pin(self.perform())).await;
        let result = self.finish(end);
        assert!(end != End::Panicked, "{PANIC} in run {}", self.run);
        result
    }

    /// Records the end of the run, and returns its result.
    pub(super) fn finish(&self, end: End) -> Result<(), Failure> {
        self.service.ledger.of(self.serial).runs[self.run].end = Some((end, now()));
        tracing::info!("ends run {} of task {}: {end:?}", self.run, self.serial);
        mark(&format!("run.{end:?}"));
        let text = format!("an error in run {}", self.run);
        match end {
            End::Done => Ok(()),
            End::RetryAfter => Err(Failure::retry_after(ASKED_WAIT, text)),
            End::Permanent => Err(Failure::permanent(text)),
            End::Postponed => Err(Failure::postpone(ASKED_WAIT, text)),
            End::Failed | End::Panicked | End::GivenBack | End::Dropped => Err(Failure::new(text)),
        }
    }

    /// Takes its time, writes, and chooses an end.
    pub(super) async fn perform(&mut self) -> End {
        let program = self.service.program;
        self.look_back().await;
        match program.random(0..16) {
            0 if self.is_cancellable => {
                self.hangs = true;
                pending::<()>().await;
            }
            0..3 => sleep(Duration::from_millis(program.random(500..1_800).unsigned_abs())).await,
            3 | 4 => {
                if self.make_progress().await {
                    mark("stop.postponed");
                    return End::Postponed;
                }
            }
            _ => sleep(Duration::from_millis(program.random(0..150).unsigned_abs())).await,
        }
        if self.service.write(self.serial, self.run).await == Some(false) {
            self.expect_cancellation().await;
        }
        match program.random(0..24) {
            0 | 1 => End::Panicked,
            2 | 3 => End::RetryAfter,
            4 | 5 => End::Postponed,
            6 => End::Permanent,
            7..10 => End::Failed,
            _ if self.serial % DOOMED == 0 => End::Failed,
            _ => End::Done,
        }
    }

    /// Checks the errors of the earlier runs. Then writes with the token of the last one, as a request that
    /// was long on its way would.
    async fn look_back(&self) {
        let Service { ledger, tasks, .. } = self.service;
        let id = ledger.of(self.serial).id();
        let asked = now();
        let Some((id, last)) = id.zip(self.run.checked_sub(1)) else { return };
        if let Some(info) = excused(tasks.get(id).await).flatten() {
            ledger.shown(&info, asked);
        }
        self.service.write(self.serial, last).await;
    }

    /// Works for longer than the patience, and extends its time. Returns whether it has broken off, because
    /// its worker stops.
    async fn make_progress(&mut self) -> bool {
        let Some(attempt) = self.attempt.clone() else { return false };
        for _ in 0..3 {
            tokio::select! {
                () = sleep(MIN_PATIENCE * 2 / 3) => {}
                () = attempt.stopping() => return true,
            }
            let asked = now();
            let is_stale = self.service.ledger.of(self.serial).has_passed_from(self.run);
            match excused(attempt.extend(EXTENSION).await) {
                Some(true) => {
                    assert!(!is_stale, "a task has two valid owners: {attempt:?} was extended");
                    self.extended_until = asked + at_least(EXTENSION);
                    mark("run.extended");
                }
                Some(false) => self.expect_cancellation().await,
                None => {}
            }
        }
        false
    }

    /// The queue has refused this run. So its worker must cancel it while the client still hears from the
    /// cluster.
    async fn expect_cancellation(&self) {
        if self.is_cancellable {
            sleep(Duration::from_secs(1)).await;
            let is_connected = excused(self.service.tasks.inspect().await).is_some();
            assert!(!is_connected, "a handler goes on without its task: {:?}", self.attempt);
        }
    }
}

impl Drop for Handler<'_> {
    fn drop(&mut self) {
        if self.service.ledger.of(self.serial).runs[self.run].end.is_none() {
            let _ = self.finish(End::Dropped);
        }
        if self.hangs {
            mark("run.hang_cancelled");
        }
    }
}
