//! Workers, which claim tasks, run the application's handler for each one, and report the results.

mod attempt;
mod calling;
mod claim;
mod failure;
mod handlers;
mod lost;
mod measuring;
pub(super) mod rejections;
mod requesting;
pub(super) mod room;
mod shortage;
mod spawned;
mod steps;
mod storing;
mod taken;
mod undoing;

use std::convert::Infallible;
use std::fmt;
use std::future::{pending, poll_fn};
use std::panic::Location;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use atomix_resource::{HeldBack, ResourceError};
use futures_util::future::{BoxFuture, OptionFuture, join, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

pub use self::attempt::Attempt;
use self::attempt::Phase;
use self::calling::{call_mut, call_shared};
pub(super) use self::claim::persist;
use self::claim::{Claimant, Report, TaskClaim};
pub use self::failure::{Failure, IntoFailure};
use self::handlers::Handlers;
pub(super) use self::lost::LostAttempts;
pub(super) use self::requesting::Upgrade;
pub(super) use self::shortage::Shortage;
pub use self::steps::{Step, StepWithin};
pub use self::taken::TakenTask;
use self::undoing::UndoHandler;
pub(super) use self::undoing::{EncodedResult, encode_result};
use super::tasks::DistributedTaskQueue;
use crate::queue::error::QueueError;
use crate::queue::op::{Leave, QUARANTINE};

/// The maximum number of requests that one worker keeps open. A queue allows 10,000 waiting requests across
/// all of its workers.
const MAX_REQUESTS: usize = 128;
/// How long a worker that is shutting down waits for the cluster to respond to its final commands.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs tasks one at a time until an unrecoverable error occurs, such as the deletion of the queue.
/// `location` identifies the application's call in logs and errors.
pub(super) async fn work<T: Serialize + DeserializeOwned, E>(
    tasks: &DistributedTaskQueue<T>,
    location: &'static Location<'static>,
    mut handler: impl AsyncFnMut(T) -> Result<(), E>,
    into_failure: fn(E) -> Failure,
) -> Result<Infallible, QueueError> {
    let claimant = Claimant { location, phase: None, undoes: false };
    let mut report = None;
    loop {
        // Send the previous task's result and the request for the next task in one packet. We can ignore an
        // error from the former, because any fatal error also makes the request fail.
        let reporting = report.take().map(|(report, held): (Report, HeldBack)| async {
            drop(held);
            report.await
        });
        let claimed = join(tasks.next_claim(&claimant), OptionFuture::from(reporting)).await.0?;
        let attempt = claimed.attempt.clone();
        let handling = async {
            let task = tasks.decode(&attempt)?;
            call_mut(&mut handler, task).await.map(|()| None).map_err(into_failure)
        };
        // Box the handler's future. Otherwise, each future that wraps it would reserve space for its own
        // copy.
        report = claimed.run(Box::pin(handling)).await;
    }
}

/// A worker that takes tasks from a task queue and runs your handler for each one, optionally several at a
/// time.
///
/// Create a worker with [`DistributedTaskQueue::worker`]. In most cases, you should start it with
/// [`Worker::run_spawned_until`], which supports graceful shutdown and runs each attempt in a separate tokio
/// task.
///
/// A task is complete when the handler returns `Ok`. If the handler returns a [`Failure`] or panics, the
/// attempt fails. If the worker loses a task, it cancels the handler as soon as it finds out, as described in
/// the [module documentation](crate::queue). If the client recovers from a lost session, the worker continues
/// in the new session.
///
/// # When a worker is broken
///
/// A broken worker, such as one with a wrong password, can fail tasks much faster than other workers complete
/// them. The queue limits the damage in two ways.
///
/// First, if a worker keeps failing, each task's last attempt waits for a healthy worker for a limited time.
/// See [`QueueSettings::attempts`](crate::queue::QueueSettings::attempts) for the rule.
///
/// Second, if other workers go on to complete the tasks that a worker failed, and that worker continues to
/// fail, the queue marks it as unhealthy. An unhealthy worker has to wait up to 5 seconds between tasks,
/// which leaves more of the backlog to the other workers. One success clears this status.
///
/// # When a task crashes its process
///
/// A task that crashes its process also fails every other task that was running there. If a task was in
/// progress during two crashes in a row, the queue suspects it of causing them. A client that receives a
/// suspect task gets no other task from that queue until the attempt has ended, or for at most 30 seconds.
/// This makes it less likely that the suspect task uses up all the attempts of the tasks that ran alongside
/// it.
#[must_use = "a worker does nothing until you run it"]
pub struct Worker<T, R = ()> {
    tasks: DistributedTaskQueue<T>,
    location: &'static Location<'static>,
    concurrency: usize,
    grace: Option<Duration>,
    undo: Option<UndoHandler<T>>,
    /// Whether each handler runs in its own tokio task.
    spawns: bool,
    /// Encodes the handler's result. This is `None` unless the application called [`Worker::returning`].
    encode: Option<fn(&R) -> EncodedResult>,
}

/// # Settings
impl<T: Serialize + DeserializeOwned, R> Worker<T, R> {
    /// Sets the maximum number of handlers that the worker runs at the same time. The default is 1, and a
    /// value of 0 is treated as 1.
    pub fn concurrency(self, handlers: usize) -> Self {
        Worker { concurrency: handlers.max(1), ..self }
    }

    /// Sets the grace period, which is how long the worker waits for running handlers when it shuts down. By
    /// default, the worker waits until all of them have returned.
    ///
    /// When the grace period is over, the worker cancels the remaining handlers and returns their tasks to
    /// the queue without using up an attempt. The exception is a queue that allows only one attempt, in which
    /// those tasks become dead.
    pub fn grace(self, grace: Duration) -> Self {
        Worker { grace: Some(grace), ..self }
    }
}

/// # Running handlers that borrow
impl<T: Serialize + DeserializeOwned, R> Worker<T, R> {
    /// Runs `handler` for each task until `stop` resolves, and then shuts down gracefully. This method
    /// doesn't spawn any tokio tasks.
    ///
    /// Use this method if your handler borrows data or isn't `Send`. Otherwise, use
    /// [`run_spawned_until`](Self::run_spawned_until), whose documentation also describes the shutdown.
    ///
    /// All handlers run concurrently within the returned future, as they would with `join!`. They therefore
    /// share one CPU core, and a handler that blocks delays all the others.
    ///
    /// # Errors
    /// This method fails in the same cases as [`Worker::run_spawned_until`].
    pub async fn run_until(
        self,
        stop: impl Future,
        handler: impl AsyncFn(T, Attempt) -> Result<R, Failure>,
    ) -> Result<(), QueueError> {
        self.drive(pin!(stop), |claimed| handle(&self, &handler, claimed)).await
    }

    /// Runs `handler` for each task until you drop the returned future or an error occurs. This method
    /// doesn't spawn any tokio tasks.
    ///
    /// Dropping the future cancels the running handlers and returns their tasks to the queue, as described in
    /// the [module documentation](crate::queue). For a graceful shutdown, use [`run_until`](Self::run_until)
    /// instead.
    ///
    /// # Errors
    /// This method fails in the same cases as [`Worker::run_spawned_until`].
    pub async fn run(
        self,
        handler: impl AsyncFn(T, Attempt) -> Result<R, Failure>,
    ) -> Result<Infallible, QueueError> {
        self.run_until(pending::<Infallible>(), handler).await?;
        unreachable!("a worker without a stop signal should only exit with an error")
    }
}

impl<T: Serialize + DeserializeOwned> Worker<T> {
    pub(super) fn new(tasks: DistributedTaskQueue<T>, location: &'static Location<'static>) -> Self {
        Worker { tasks, location, concurrency: 1, grace: None, undo: None, spawns: false, encode: None }
    }
}

impl<T: Serialize + DeserializeOwned, R> Worker<T, R> {
    /// Claims tasks and calls `start` for each one until `stop` resolves, and then shuts the worker down.
    async fn drive<H: Future<Output = Option<(Report, HeldBack)>>>(
        &self,
        mut stop: Pin<&mut impl Future>,
        start: impl Fn(TaskClaim) -> H,
    ) -> Result<(), QueueError> {
        let (phase, receiver) = watch::channel(Phase::Running);
        let claimant =
            Claimant { location: self.location, phase: Some(receiver), undoes: self.undo.is_some() };
        let mut window = Window { size: 1, max: self.concurrency };
        let mut claims = FuturesUnordered::new();
        // A handler that blocks this future must not delay the reports of the others.
        let mut running = Handlers::new(self.spawns || self.concurrency == 1);
        let mut quarantine = None::<BoxFuture<'_, ()>>;
        let end = poll_fn(|cx| {
            if stop.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Ok(()));
            }
            running.poll(cx);
            quarantine.take_if(|time| running.handlers.is_empty() || time.as_mut().poll(cx).is_ready());
            let max = if quarantine.is_some() { 0 } else { self.concurrency };
            while claims.len() < window.size && claims.len() + running.handlers.len() < max {
                claims.push(self.tasks.next_claim(&claimant));
            }
            let mut has_started = false;
            while let Poll::Ready(Some(claimed)) = running.with_reports(|| claims.poll_next_unpin(cx)) {
                let claimed: TaskClaim = claimed?;
                window.follow(claimed.attempt.0.ticket.has_more);
                // The queue would answer our open requests when its own quarantine ends, even if this process
                // has crashed by then. During an upgrade, it has no quarantine at all.
                if claimed.attempt.is_suspect() {
                    window.size = 1;
                    quarantine = Some(self.sleep(QUARANTINE));
                    claims.clear();
                }
                running.handlers.push(start(claimed));
                running.poll(cx);
                has_started = true;
            }
            if has_started {
                // Ask to be polled again, so that we check `stop` and request more tasks. If a handler has
                // already finished, its report waits for those requests.
                cx.waker().wake_by_ref();
            } else {
                running.send();
            }
            Poll::Pending
        })
        .await;
        drop(claims);
        let has_reported = self.wind_down(running, &phase).await;
        end.and(has_reported)
    }

    /// Shuts the worker down. Waits for the running handlers until the grace period ends, and then for the
    /// cluster to confirm their results.
    async fn wind_down<H: Future<Output = Option<(Report, HeldBack)>>>(
        &self,
        mut running: Handlers<H>,
        phase: &watch::Sender<Phase>,
    ) -> Result<(), QueueError> {
        // This command keeps last attempts from waiting for this worker. Its response also confirms that the
        // earlier commands, which withdrew the worker's open requests, were applied.
        let withdrawn = self.tasks.handle().pinned().reserved().command(&Leave::STOPPING);
        let withdrawn = select(withdrawn, self.sleep(STOP_TIMEOUT));
        let give_up = self.report_timeout();
        running.failed_report = None;
        phase.send_replace(Phase::Stopping);
        select(poll_fn(|cx| running.poll_handlers(cx)), self.sleep(self.grace.unwrap_or(Duration::MAX)))
            .await;
        phase.send_replace(Phase::Cancelling);
        select(poll_fn(|cx| running.poll_end(cx)), give_up).await;
        withdrawn.await;
        let cause = match running.failed_report {
            Some(error) => error.to_string(),
            None if running.reports.is_empty() => return Ok(()),
            None => "the cluster didn't respond in time".into(),
        };
        Err(ResourceError::Unknown(
            format!(
                "the worker stopped, but the results of its last tasks may not have been recorded: {cause}"
            )
            .into(),
        )
        .into())
    }

    /// Returns a future that resolves when a shutdown that starts now should stop waiting for reports.
    ///
    /// With a grace period, that is `STOP_TIMEOUT` after the period ends. Otherwise, it is when the session
    /// is no longer known to be valid, but no sooner than `STOP_TIMEOUT` from now.
    fn report_timeout(&self) -> BoxFuture<'_, ()> {
        if let Some(grace) = self.grace {
            return self.sleep(grace.saturating_add(STOP_TIMEOUT));
        }
        let session = self.tasks.handle().session();
        let minimum = self.sleep(STOP_TIMEOUT);
        Box::pin(async move {
            minimum.await;
            while session.valid_until() > session.now() {
                session.sleep_until(session.valid_until()).await;
            }
        })
    }

    /// Returns a future that resolves after `time`, measured from this call rather than from the first poll.
    fn sleep(&self, time: Duration) -> BoxFuture<'_, ()> {
        let session = self.tasks.handle().session();
        session.sleep_until(session.now() + time)
    }
}

/// Runs one attempt. Returns the pending report of its result, or `None` if the worker lost the task.
async fn handle<T: DeserializeOwned, R, H: AsyncFn(T, Attempt) -> Result<R, Failure>>(
    worker: &Worker<T, R>,
    handler: &H,
    claimed: TaskClaim,
) -> Option<(Report, HeldBack)> {
    let attempt = claimed.attempt.clone();
    let handling = async move {
        if let Some(undo) = worker.undo.as_ref().filter(|_| attempt.is_undo()) {
            let undoing = undo(worker.tasks.decode(&attempt)?, attempt);
            return undoing.await.map(|()| None);
        }
        let task = worker.tasks.decode(&attempt)?;
        let result = call_shared(handler, task, attempt).await?;
        Ok(worker.encode.map(|encode| encode(&result)))
    };
    claimed.run(Box::pin(handling)).await
}

/// The number of requests that a worker keeps open. An idle worker keeps only one, so that tasks that arrive
/// one at a time are spread across all workers.
struct Window {
    size: usize,
    max: usize,
}

impl Window {
    /// Grows the window if the queue has more tasks available, and shrinks it otherwise.
    fn follow(&mut self, has_more: bool) {
        self.size = if has_more { self.size + 1 } else { self.size - 1 }.clamp(1, self.max.min(MAX_REQUESTS));
    }
}

impl<T, R> fmt::Debug for Worker<T, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker")
            .field("concurrency", &self.concurrency)
            .field("grace", &self.grace)
            .finish_non_exhaustive()
    }
}
