//! Workers: the loops that claim tasks, run the program's handler, and report the results.

mod attempt;
mod calling;
mod claim;
mod failure;
mod legacy;
mod taken;

use std::convert::Infallible;
use std::fmt;
use std::future::{pending, poll_fn};
use std::panic::Location;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use atomix_resource::{ResourceError, Sequence};
use futures_util::future::{OptionFuture, join, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

pub use self::attempt::Attempt;
use self::calling::{call_mut, call_shared};
use self::claim::{Claimant, Claimed, Report};
pub(super) use self::claim::{pause, persist};
pub use self::failure::Failure;
pub use self::taken::TakenTask;
use super::error::QueueError;
use super::op::Leave;
use super::tasks::DistributedTaskQueue;

/// Does tasks one after the other, until the queue or the client has ended. `location` is the program's call.
pub(super) async fn work<T: Serialize + DeserializeOwned, E>(
    tasks: &DistributedTaskQueue<T>,
    location: &'static Location<'static>,
    mut handler: impl AsyncFnMut(T) -> Result<(), E>,
) -> Result<Infallible, QueueError> {
    let claimant = Claimant { location, is_stopping: None };
    let mut report = None;
    loop {
        // The report and the next request share one round trip. If the report fails, that request shows whether the client can go on.
        let claimed = match join(OptionFuture::from(report.take()), tasks.next_claim(&claimant)).await.1 {
            Err(QueueError::Resource(ResourceError::NotUnderstood { .. })) => {
                legacy::attempt(&tasks.queue, location, &mut handler).await?;
                continue;
            }
            claimed => claimed?,
        };
        let attempt = claimed.attempt.clone();
        let handling = async {
            let task = tasks.decode(&attempt)?;
            call_mut(&mut handler, task).await.map_err(|error| Failure::of_any(&error))
        };
        report = claimed.run(handling).await;
    }
}

/// Runs a handler for the tasks of a queue, several at a time. [`DistributedTaskQueue::worker`] creates it.
///
/// A task is done when the handler returns `Ok`. A [`Failure`] or a panic is a failed attempt. The worker drops a handler as soon as it
/// has lost the task: see [the module](crate::queue). It goes on through the recoveries of its client.
///
/// All handlers run within the worker's future, as with `join!`. So they may borrow, and the future can be spawned if they are `Send`.
/// A handler that computes for long passes that work to `spawn_blocking`, because it would hold up the others.
///
/// ```
/// # use atomix_collections::{DistributedTaskQueue, register};
/// # use atomix_collections::queue::QueueSettings;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
/// let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", QueueSettings::default()).await?;
/// let stop = mails.submit_and_wait("ada@example.org"); // in a service: `tokio::signal::ctrl_c()`
/// let send = async |address: String, attempt: atomix_collections::queue::Attempt| {
///     println!("attempt {} at a mail to {address}", attempt.number());
///     Ok(())
/// };
/// mails.worker().concurrency(16).run_until(stop, send).await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "a worker does nothing until it runs"]
pub struct Worker<T> {
    tasks: DistributedTaskQueue<T>,
    location: &'static Location<'static>,
    concurrency: usize,
    grace: Duration,
}

impl<T: Serialize + DeserializeOwned> Worker<T> {
    pub(super) fn new(tasks: DistributedTaskQueue<T>, location: &'static Location<'static>) -> Self {
        Worker { tasks, location, concurrency: 1, grace: Duration::MAX }
    }

    /// Runs at most this many handlers at a time. The default is 1, which is also the least.
    pub fn concurrency(self, handlers: usize) -> Self {
        Worker { concurrency: handlers.max(1), ..self }
    }

    /// Waits at most this long for its handlers when it stops. Then it cancels them, and gives their tasks back without using up an
    /// attempt. By default it waits for all.
    pub fn grace(self, grace: Duration) -> Self {
        Worker { grace, ..self }
    }

    /// Does tasks until this future is dropped. The tasks that are under way then return, and their attempts do not count.
    ///
    /// # Errors
    /// As [`Worker::run_until`].
    pub async fn run(
        self,
        handler: impl AsyncFn(T, Attempt) -> Result<(), Failure>,
    ) -> Result<Infallible, QueueError> {
        self.run_until(pending::<Infallible>(), handler).await?;
        unreachable!("only an error ends a worker that is never stopped")
    }

    /// Does tasks until `stop` resolves, and then stops gracefully. The worker takes no new task, and finishes those that it has begun.
    /// When this returns, the cluster has all results, unless it can't be reached.
    ///
    /// # Errors
    /// [`ResourceError::Deleted`]; [`ResourceError::NotDone`] if the session has ended and the client opens no other;
    /// [`ResourceError::NotUnderstood`] while a server has an earlier version. The worker stops gracefully before it returns an error.
    pub async fn run_until(
        self,
        stop: impl Future,
        handler: impl AsyncFn(T, Attempt) -> Result<(), Failure>,
    ) -> Result<(), QueueError> {
        let (is_stopping, receiver) = watch::channel(false);
        let claimant = Claimant { location: self.location, is_stopping: Some(receiver) };
        let (mut stop, mut window) = (pin!(stop), Window { size: 1, most: self.concurrency });
        let (mut claims, mut running) = (FuturesUnordered::new(), Running::new());
        let end = poll_fn(|cx| {
            if stop.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Ok(()));
            }
            let _ = running.poll(cx);
            while claims.len() < window.size && claims.len() + running.handlers.len() < self.concurrency {
                claims.push(self.tasks.next_claim(&claimant));
            }
            while let Poll::Ready(Some(claimed)) = claims.poll_next_unpin(cx) {
                let claimed: Claimed = claimed?;
                window.follow(claimed.attempt.0.ticket.has_more);
                running.handlers.push(handle(&self.tasks, &handler, claimed));
                let _ = running.poll(cx);
                // The next poll looks at `stop`, and makes further requests.
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await;
        drop(claims);
        is_stopping.send_replace(true);
        self.wind_down(running).await;
        end
    }

    /// Waits for the handlers within the grace period, and until the cluster knows what has become of each task.
    async fn wind_down<H: Future<Output = Option<Report>>>(&self, mut running: Running<H>) {
        let queue = self.tasks.handle().pinned();
        let grace_is_over = queue.session().sleep_until(queue.session().now() + self.grace);
        select(poll_fn(|cx| running.poll(cx)), grace_is_over).await;
        running.handlers.clear();
        // This command changes nothing. Its reply follows the commands with which the dropped claims have given their tasks back.
        let last = queue.reserved().command(&Leave::from(Sequence::ZERO));
        poll_fn(|cx| running.poll(cx)).await;
        let _ = last.await;
    }
}

/// Makes one attempt. Returns the report that is on its way.
async fn handle<T: DeserializeOwned, H: AsyncFn(T, Attempt) -> Result<(), Failure>>(
    tasks: &DistributedTaskQueue<T>,
    handler: &H,
    claimed: Claimed,
) -> Option<Report> {
    let attempt = claimed.attempt.clone();
    let handling = async move {
        let task = tasks.decode(&attempt)?;
        call_shared(handler, task, attempt).await
    };
    claimed.run(handling).await
}

/// The handlers of a worker, and the reports of those that have ended. A report holds no place, so that it shares one round trip with the
/// next request.
struct Running<H> {
    handlers: FuturesUnordered<H>,
    reports: FuturesUnordered<Report>,
}

impl<H: Future<Output = Option<Report>>> Running<H> {
    fn new() -> Self {
        Running { handlers: FuturesUnordered::new(), reports: FuturesUnordered::new() }
    }

    /// Is ready when nothing is left. After a failed report, the next request shows whether the client can go on.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while let Poll::Ready(Some(report)) = self.handlers.poll_next_unpin(cx) {
            self.reports.extend(report);
        }
        while let Poll::Ready(Some(_)) = self.reports.poll_next_unpin(cx) {}
        if self.handlers.is_empty() && self.reports.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// How many requests a worker keeps open. An idle worker has one, so that tasks which arrive singly spread over all workers.
struct Window {
    size: usize,
    most: usize,
}

impl Window {
    /// Grows while the queue has further tasks, and shrinks otherwise.
    fn follow(&mut self, has_more: bool) {
        self.size =
            if has_more { self.size + 1 } else { self.size - 1 }.clamp(1, self.most.min(MOST_REQUESTS));
    }
}

/// Most open requests of a worker. A queue has room for 10,000 of all its workers.
const MOST_REQUESTS: usize = 128;

impl<T> fmt::Debug for Worker<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker")
            .field("concurrency", &self.concurrency)
            .field("grace", &self.grace)
            .finish_non_exhaustive()
    }
}
