//! Workers: the loops that claim tasks, run the program's handler, and report the results.

mod attempt;
mod calling;
mod claim;
mod failure;
mod legacy;
mod lost;
mod shortage;
mod spawned;
mod taken;

use std::convert::Infallible;
use std::fmt;
use std::future::{pending, poll_fn};
use std::panic::Location;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use atomix_resource::{ResourceError, Sequence};
use futures_util::future::{BoxFuture, OptionFuture, join, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

pub use self::attempt::Attempt;
use self::attempt::Phase;
use self::calling::{call_mut, call_shared};
use self::claim::{Claimant, Report, TaskClaim};
pub use self::failure::Failure;
pub(super) use self::lost::LostAttempts;
pub(super) use self::shortage::Shortage;
pub use self::taken::TakenTask;
use super::tasks::DistributedTaskQueue;
use crate::queue::error::QueueError;
use crate::queue::op::Leave;

/// Maximum number of open requests of a worker. A queue has room for 10,000 of all its workers.
const MAX_REQUESTS: usize = 128;
/// Maximum time for which a worker runs a suspect task alone.
const QUARANTINE: Duration = Duration::from_secs(30);
/// Time that a stopping worker gives the cluster for its last commands.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Does tasks one after the other, until the queue or the client has ended. `location` is the program's call.
pub(super) async fn work<T: Serialize + DeserializeOwned, E>(
    tasks: &DistributedTaskQueue<T>,
    location: &'static Location<'static>,
    mut handler: impl AsyncFnMut(T) -> Result<(), E>,
) -> Result<Infallible, QueueError> {
    let claimant = Claimant { location, phase: None };
    let mut report = None;
    loop {
        // The report and the next request share one round trip. If the report fails, that request shows
        // whether the client can go on.
        let claimed = match join(OptionFuture::from(report.take()), tasks.next_claim(&claimant)).await.1 {
            Err(QueueError::Resource(ResourceError::NotUnderstood { .. })) => {
                Box::pin(legacy::attempt(&tasks.queue, location, &mut handler)).await?;
                continue;
            }
            claimed => claimed?,
        };
        let attempt = claimed.attempt.clone();
        let handling = async {
            let task = tasks.decode(&attempt)?;
            call_mut(&mut handler, task).await.map_err(|error| Failure::of_any(&error))
        };
        // Each level below would keep room for another copy of an unboxed handler.
        report = claimed.run(Box::pin(handling)).await;
    }
}

/// Runs a handler for the tasks of a queue, several at a time. [`DistributedTaskQueue::worker`] creates it.
///
/// A task is done when the handler returns `Ok`. A [`Failure`] or a panic is a failed attempt. The worker
/// drops a handler as soon as it has lost the task: see [the module](crate::queue). If the client recovers,
/// the worker continues in the new session.
///
/// Start a worker with [`Worker::run_spawned_until`]. That method stops gracefully, and a busy handler delays
/// no other handler.
///
/// If a worker keeps failing tasks that other workers then do, it pauses between tasks for up to 5 s, until it
/// succeeds. So one broken instance does not use up the attempts of a backlog, provided that a task's backoffs
/// together outlast several runs of the handler.
///
/// If a task was in progress at two crashes in a row, it may have caused them. Its worker then begins no
/// other task until this one has ended, for 30 s at most. So a task that ends its process does not use up all
/// attempts of the tasks beside it.
#[must_use = "a worker does nothing until it runs"]
pub struct Worker<T> {
    tasks: DistributedTaskQueue<T>,
    location: &'static Location<'static>,
    concurrency: usize,
    grace: Option<Duration>,
}

/// # Settings
impl<T: Serialize + DeserializeOwned> Worker<T> {
    /// Runs at most this many handlers at a time. The default is 1, which is also the minimum.
    pub fn concurrency(self, handlers: usize) -> Self {
        Worker { concurrency: handlers.max(1), ..self }
    }

    /// Sets how long a stopping worker waits for its handlers. By default, it waits until all have returned.
    ///
    /// After this time, the worker cancels the handlers and gives their tasks back. That uses up no attempt,
    /// unless a task has only one.
    pub fn grace(self, grace: Duration) -> Self {
        Worker { grace: Some(grace), ..self }
    }
}

/// # Running handlers that borrow
impl<T: Serialize + DeserializeOwned> Worker<T> {
    /// Prefer this to [`run_spawned_until`](Self::run_spawned_until) if the handler must borrow, or is not
    /// `Send`.
    ///
    /// All handlers run within this future, as with `join!`. So they share one core, and a handler that
    /// blocks delays all others.
    ///
    /// # Errors
    /// The same as for [`Worker::run_spawned_until`].
    pub async fn run_until(
        self,
        stop: impl Future,
        handler: impl AsyncFn(T, Attempt) -> Result<(), Failure>,
    ) -> Result<(), QueueError> {
        let (phase, receiver) = watch::channel(Phase::Running);
        let claimant = Claimant { location: self.location, phase: Some(receiver) };
        let mut stop = pin!(stop);
        let mut window = Window { size: 1, max: self.concurrency };
        let mut claims = FuturesUnordered::new();
        let mut running = Handlers::new();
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
            while let Poll::Ready(Some(claimed)) = claims.poll_next_unpin(cx) {
                let claimed: TaskClaim = claimed?;
                window.follow(claimed.attempt.0.ticket.has_more);
                if claimed.attempt.is_suspect() {
                    window.size = 1;
                    quarantine = Some(self.sleep(QUARANTINE));
                    claims.clear();
                }
                running.handlers.push(handle(&self.tasks, &handler, claimed));
                running.poll(cx);
                // The next poll looks at `stop`, and makes further requests.
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await;
        drop(claims);
        let has_reported = self.wind_down(running, &phase).await;
        end.and(has_reported)
    }

    /// Prefer this to [`run_until`](Self::run_until) if the worker needs no graceful stop. When this future
    /// is dropped, the tasks in progress return to the queue: see [the module](crate::queue).
    ///
    /// # Errors
    /// The same as for [`Worker::run_spawned_until`].
    pub async fn run(
        self,
        handler: impl AsyncFn(T, Attempt) -> Result<(), Failure>,
    ) -> Result<Infallible, QueueError> {
        self.run_until(pending::<Infallible>(), handler).await?;
        unreachable!("only an error ends a worker that is never stopped")
    }
}

impl<T: Serialize + DeserializeOwned> Worker<T> {
    pub(super) fn new(tasks: DistributedTaskQueue<T>, location: &'static Location<'static>) -> Self {
        Worker { tasks, location, concurrency: 1, grace: None }
    }

    /// Waits for the handlers within the grace period, and until the cluster knows what has become of each
    /// task.
    async fn wind_down<H: Future<Output = Option<Report>>>(
        &self,
        mut running: Handlers<H>,
        phase: &watch::Sender<Phase>,
    ) -> Result<(), QueueError> {
        // This command changes nothing. Its reply follows the commands that have withdrawn the requests.
        let withdrawn = self.tasks.handle().pinned().reserved().command(&Leave::from(Sequence::ZERO));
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
            None => "the cluster has not answered in time".into(),
        };
        Err(ResourceError::Unknown(format!("the worker has stopped, but a last result may be lost: {cause}"))
            .into())
    }

    /// Returns a future that ends when a stop, which begins with the call, waits for no more reports.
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

    /// Returns a future that ends this long after the call.
    fn sleep(&self, time: Duration) -> BoxFuture<'_, ()> {
        let session = self.tasks.handle().session();
        session.sleep_until(session.now() + time)
    }
}

/// Makes one attempt. Returns the report that is on its way.
async fn handle<T: DeserializeOwned, H: AsyncFn(T, Attempt) -> Result<(), Failure>>(
    tasks: &DistributedTaskQueue<T>,
    handler: &H,
    claimed: TaskClaim,
) -> Option<Report> {
    let attempt = claimed.attempt.clone();
    let handling = async move {
        let task = tasks.decode(&attempt)?;
        call_shared(handler, task, attempt).await
    };
    claimed.run(Box::pin(handling)).await
}

/// The handlers of a worker, and the reports of those that have ended. A report holds no place, so that it
/// shares one round trip with the next request.
struct Handlers<H> {
    handlers: FuturesUnordered<H>,
    reports: FuturesUnordered<Report>,
    /// The error of the last report that has failed. While the worker runs, its next request shows whether
    /// the client can go on.
    failed_report: Option<QueueError>,
}

impl<H: Future<Output = Option<Report>>> Handlers<H> {
    fn new() -> Self {
        Handlers { handlers: FuturesUnordered::new(), reports: FuturesUnordered::new(), failed_report: None }
    }

    fn poll(&mut self, cx: &mut Context<'_>) {
        while let Poll::Ready(Some(report)) = self.handlers.poll_next_unpin(cx) {
            self.reports.extend(report);
        }
        while let Poll::Ready(Some(reported)) = self.reports.poll_next_unpin(cx) {
            self.failed_report = reported.err().or(self.failed_report.take());
        }
    }

    /// Is ready when no handler is left.
    fn poll_handlers(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll(cx);
        if self.handlers.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Is ready when nothing is left.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll(cx);
        if self.handlers.is_empty() && self.reports.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// How many requests a worker keeps open. An idle worker has one, so that tasks which arrive singly spread
/// over all workers.
struct Window {
    size: usize,
    max: usize,
}

impl Window {
    /// Grows while the queue has further tasks, and shrinks otherwise.
    fn follow(&mut self, has_more: bool) {
        self.size = if has_more { self.size + 1 } else { self.size - 1 }.clamp(1, self.max.min(MAX_REQUESTS));
    }
}

impl<T> fmt::Debug for Worker<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker")
            .field("concurrency", &self.concurrency)
            .field("grace", &self.grace)
            .finish_non_exhaustive()
    }
}
