//! Workers whose handlers are tasks of the runtime.

use std::convert::Infallible;
use std::future::pending;
use std::panic::resume_unwind;
use std::sync::Arc;

use atomix_resource::grant::{Lost, WeakHold};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tracing::Instrument;

use super::{Attempt, Failure, Worker};
use crate::queue::error::QueueError;

/// # Running
impl<T: Serialize + DeserializeOwned + Send + 'static> Worker<T> {
    /// Runs `handler` for each task until `stop` resolves, and then stops gracefully.
    ///
    /// Each attempt runs a clone of `handler` as a tokio task. So a handler that computes or blocks delays no
    /// other handler while the runtime has a free thread.
    ///
    /// After `stop`, the worker takes no new task, and finishes the tasks that it has begun. When the call
    /// returns `Ok`, the cluster has their results. The worker waits for the cluster until a second after the
    /// [grace period](Worker::grace). Without a grace period, an outage delays the stop by about a session
    /// timeout at most.
    ///
    /// The tokio task checks its grant before each poll of the handler. So a handler that has lost its task
    /// is dropped, even while the worker's own future is blocked. Only that future reports results.
    ///
    /// A handler can be dropped only at an await point. Until then it counts for the concurrency, but a worker
    /// that stops does not wait for it beyond the grace period.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::QueueSettings;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", QueueSettings::default()).await?;
    /// let sender = std::sync::Arc::new("noreply@example.org");
    /// let stop = mails.submit_and_wait("ada@example.org"); // in a service: `tokio::signal::ctrl_c()`
    /// mails.worker().concurrency(16).run_spawned_until(stop, async move |address, _attempt| {
    ///     println!("a mail from {sender} to {address}");
    ///     Ok(())
    /// }).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// - [`ResourceError::Unknown`](crate::ResourceError::Unknown) if the result of a last task may not have
    ///   reached the cluster.
    /// - [`ResourceError::Deleted`](crate::ResourceError::Deleted) if the queue was deleted.
    /// - [`ResourceError::NotDone`](crate::ResourceError::NotDone) if the session has ended, and the client
    ///   does not recover.
    /// - [`ResourceError::NotUnderstood`](crate::ResourceError::NotUnderstood) while a server has an earlier
    ///   version.
    ///
    /// The worker stops gracefully before it returns an error.
    pub async fn run_spawned_until<H, F>(self, stop: impl Future, handler: H) -> Result<(), QueueError>
    where
        H: FnOnce(T, Attempt) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let places = Arc::new(Semaphore::new(self.concurrency.min(Semaphore::MAX_PERMITS)));
        let spawning = move |task, attempt: Attempt| {
            let (handler, places) = (handler.clone(), places.clone());
            let hold = attempt.0.hold.clone();
            spawned(hold, async move {
                let _place = places.acquire().await;
                handler(task, attempt).await
            })
        };
        self.run_until(stop, spawning).await
    }

    /// Prefer this to [`run_spawned_until`](Self::run_spawned_until) if the worker needs no graceful stop.
    /// When this future is dropped, the tasks in progress return to the queue.
    ///
    /// # Errors
    /// The same as for [`Worker::run_spawned_until`].
    pub async fn run_spawned<H, F>(self, handler: H) -> Result<Infallible, QueueError>
    where
        H: FnOnce(T, Attempt) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        self.run_spawned_until(pending::<Infallible>(), handler).await?;
        unreachable!("only an error ends a worker that is never stopped")
    }
}

/// Runs a handler under its grant, as a task that is aborted when this future is dropped.
///
/// The worker keeps the hold, so that a handler which blocks for ever delays neither a stop nor a recovery.
async fn spawned(
    hold: WeakHold,
    handler: impl Future<Output = Result<(), Failure>> + Send + 'static,
) -> Result<(), Failure> {
    // Each level below would keep room for another copy of an unboxed handler.
    let handler = Box::pin(handler);
    let guarded = async move { hold.run(handler).await };
    let mut task = JoinSet::new();
    task.spawn(guarded.in_current_span());
    match task.join_next().await {
        Some(Ok(Ok(result))) => result,
        // The worker sees the same loss, and drops this future.
        Some(Ok(Err(Lost))) => pending().await,
        Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
        // The runtime shuts down, and drops the worker too.
        Some(Err(_)) | None => pending().await,
    }
}
