//! `atomix tasks run`, which handles a single task, and `atomix tasks work`, which handles tasks until it is
//! stopped.

mod attempt;
mod feedback;
#[cfg(test)]
mod second_occurrence;
mod shutdown;

use std::cell::{OnceCell, RefCell};
use std::time::Duration;

use atomix::collections::queue::TakenTask;
use atomix::resource::encoding::Any;
use atomix::{Atomix, Index, QueueError, SessionEnd};
use rustix::process::Signal;
use tokio::sync::Notify;
use tokio::time::sleep;

use self::attempt::{Attempts, End};
use self::shutdown::Shutdown;
use super::{AnyTasks, settings};
use crate::args::{At, Handler, TaskSettings, WaitLimit};
use crate::client::session;
use crate::exit::{Exit, Failure, Result, bail};
use crate::job;
use crate::output::stderr;
use crate::resources::holders::announced;
use crate::signals::Signals;

/// How long a worker waits before retrying after an error.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs `atomix tasks run`. Returns the exit code.
pub(super) async fn run_one(
    at: &At,
    wait: &WaitLimit,
    handler: &Handler,
    given: &TaskSettings,
) -> Result<u8> {
    let attempts = Attempts::new(at, handler, true)?;
    let mut signals = Signals::to_pass_on(at.cluster.exit_with_stdin)?;
    let atomix = signals.interrupt(session::connect(&at.cluster, handler.job.session_timeout, false)).await?;
    let result = async {
        job::check_granted_timeout(&atomix, attempts.grace)?;
        let tasks = signals.interrupt(settings::open(&atomix, &at.path, given)).await?;
        let taken = tokio::select! {
            biased;
            _ = signals.next() => bail!(Interrupted, "interrupted"),
            taken = announced(&atomix, &at.path, take(&tasks, wait)) => taken,
        };
        let Some(task) = taken? else { bail!("{} has no task", at.path) };
        tasks.note_stopping();
        let shutdown = Shutdown::of_run(signals, handler.stop_timeout);
        match attempts.make(task, shutdown.clone()).await? {
            End::Exited { code, .. } if shutdown.has_begun() => {
                let result = if code == 0 { "the task is done" } else { "the attempt failed" };
                bail!(Interrupted, "interrupted; {result}")
            }
            End::Exited { code, .. } | End::NotStarted(code) => Ok(code),
            End::Requeued(Some(code)) if !shutdown.has_begun() => Ok(code),
            End::Requeued(_) => bail!(Interrupted, "interrupted; the task was returned to the queue"),
            End::Undeliverable(failure) | End::Lost(failure) => Err(failure),
        }
    };
    job::close(&atomix, at, result.await).await
}

pub(super) async fn take(tasks: &AnyTasks, wait: &WaitLimit) -> Result<Option<TakenTask<Any>>, QueueError> {
    match wait.limit() {
        Some(limit) => tasks.take_for(limit).await,
        None => tasks.take().await.map(Some),
    }
}

/// Runs `atomix tasks work`.
pub(super) async fn work(
    at: &At,
    concurrency: usize,
    handler: &Handler,
    undo: Option<&str>,
    given: &TaskSettings,
) -> Result {
    let attempts = Attempts::new(at, handler, false)?.undoing_with(undo);
    // These signals are meant for the commands. Catch them here so that they don't kill an idle worker.
    let _caught = Signals::to(&[Signal::USR1, Signal::USR2])?;
    let shutdown = Shutdown::of_work(Signals::to_pass_on(at.cluster.exit_with_stdin)?, handler.stop_timeout);
    let mut worker = Worker { attempts, concurrency, shutdown, given: Some(given), lost: RefCell::default() };
    loop {
        let connect = session::connect(&at.cluster, handler.job.session_timeout, false);
        let (result, has_lost_session) = match worker.shutdown.unless_begun(connect).await {
            None => return Ok(()),
            Some(Err(failure)) => (Err(failure), false),
            Some(Ok(atomix)) => {
                let result = session::explained(&atomix, worker.serve(&atomix).await);
                let has_lost_session = atomix.session_end().is_some_and(|end| end != SessionEnd::Closed);
                session::close(&atomix, session::CLOSE_TIMEOUT).await;
                (result, has_lost_session)
            }
        };
        let Err(failure) = result else { return Ok(()) };
        let is_outage = has_lost_session || matches!(failure.exit, Exit::Unreachable | Exit::OutcomeUnknown);
        let has_worked = worker.given.is_none();
        if !is_outage || !has_worked {
            return Err(failure);
        }
        stderr::tell(format_args!("{failure}; this worker will continue when it can reach the cluster"));
        worker.shutdown.unless_begun(sleep(PAUSE)).await;
    }
}

/// The state that `atomix tasks work` keeps across sessions.
struct Worker<'a> {
    attempts: Attempts<'a>,
    concurrency: usize,
    shutdown: Shutdown,
    /// The settings from the command line, or `None` once the queue has been opened with them. Later sessions
    /// accept the queue's current settings, which an operator may have changed.
    given: Option<&'a TaskSettings>,
    /// The attempts that this process recently lost even though it didn't crash, as pairs of task ID and
    /// attempt number. We report them in the next session, so that the queue doesn't suspect those tasks of
    /// crashing a worker.
    lost: RefCell<Vec<(Index, u32)>>,
}

impl Worker<'_> {
    /// Handles tasks in one session until shutdown starts or an error occurs. Either way, waits for the
    /// running commands before returning.
    async fn serve(&mut self, atomix: &Atomix) -> Result {
        job::check_granted_timeout(atomix, self.attempts.grace)?;
        let path = &self.attempts.at.path;
        let open = async {
            let tasks = settings::open(atomix, path, self.given.unwrap_or(&TaskSettings::default())).await?;
            // Fail early during an unfinished upgrade that would also reject taking a task.
            tasks.get_by_key("").await?;
            Ok::<_, Failure>(tasks)
        };
        let Some(tasks) = self.shutdown.unless_begun(open).await.transpose()? else { return Ok(()) };
        self.given = None;
        tasks.note_outlived(self.lost.take());
        stderr::tell(format_args!("working on {path}, {} at a time", self.concurrency));
        let (failure, has_failed) = (OnceCell::new(), Notify::new());
        let stop = self.shutdown.unless_begun(has_failed.notified());
        let handler = async |task| {
            if let Err(error) = self.attempt(task).await {
                failure.get_or_init(|| error);
                has_failed.notify_one();
            }
        };
        let worker = tasks.worker().concurrency(self.concurrency);
        let worker = if self.attempts.undo.is_some() { worker.undoing() } else { worker };
        worker.run_taken_until(stop, handler).await?;
        failure.into_inner().map_or(Ok(()), Err)
    }

    /// Runs one attempt, and prints the outcome unless it succeeded. Returns an error only for problems that
    /// would affect other tasks too.
    async fn attempt(&self, task: TakenTask<Any>) -> Result {
        let id = task.attempt().id();
        let number = task.attempt().number();
        let end = match self.attempts.make(task, self.shutdown.clone()).await? {
            End::Exited { error: None, .. } => return Ok(()),
            End::Exited { error: Some(error), .. } => error,
            End::Requeued(_) => "returned to the queue".into(),
            End::NotStarted(_) => {
                bail!(Usage, "the command can't be started; task {id} was returned to the queue")
            }
            End::Undeliverable(failure) => failure.message,
            End::Lost(failure) => {
                let mut lost = self.lost.borrow_mut();
                // Losing a session loses at most `concurrency` attempts, so drop the oldest entry beyond that
                // number.
                if lost.len() >= self.concurrency {
                    lost.remove(0);
                }
                lost.push((id, number));
                failure.message
            }
        };
        stderr::tell(format_args!("task {id}, attempt {number}: {end}"));
        Ok(())
    }
}
