//! Workers that run each handler in a separate tokio task.

use std::convert::Infallible;
use std::future::pending;
use std::panic::resume_unwind;
use std::sync::{Arc, OnceLock};

use atomix_resource::grant::{Lost, Owners, WeakHold};
use atomix_resource::{Handle, Sequence};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tracing::Instrument;

use super::rejections::Rejections;
use super::{Attempt, Failure, Worker};
use crate::queue::error::QueueError;
use crate::queue::op::Leave;
use crate::queue::state::Queue;

/// # Running a worker
impl<T: Serialize + DeserializeOwned + Send + 'static, R: Send + 'static> Worker<T, R> {
    /// Runs `handler` for each task until `stop` resolves, and then shuts down gracefully.
    ///
    /// Each attempt runs a clone of `handler` in a separate tokio task. A handler that is CPU-heavy or blocks
    /// therefore doesn't delay the others, as long as the runtime has a free thread.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::QueueSettings;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", QueueSettings::default()).await?;
    /// let sender = std::sync::Arc::new("noreply@example.org");
    /// let stop = mails.submit_and_wait("ada@example.org"); // A service would use `tokio::signal::ctrl_c()`.
    /// mails.worker().concurrency(16).run_spawned_until(stop, async move |address, _attempt| {
    ///     println!("a mail from {sender} to {address}");
    ///     Ok(())
    /// }).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Graceful shutdown
    ///
    /// Once `stop` resolves, the worker stops taking tasks and waits for its running handlers to finish. If
    /// this method returns `Ok`, the cluster has received their results.
    ///
    /// If the cluster is unreachable, the worker stops waiting for it at most one second after the [grace
    /// period](Worker::grace) ends. Without a grace period, an outage delays the shutdown by at most about
    /// one session timeout.
    ///
    /// # Handler cancellation
    ///
    /// Before each poll of a handler, the spawned future checks that the worker still owns the task. A
    /// handler that lost its task is therefore canceled even while the future returned by this method is
    /// blocked. However, only that future reports results to the cluster, so you must keep polling it.
    ///
    /// A handler can be canceled only at an await point. Until it reaches one, it still counts toward the
    /// worker's concurrency, but a worker that is shutting down doesn't wait for it beyond the grace period.
    ///
    /// # Errors
    /// - Returns [`ResourceError::Unknown`](crate::ResourceError::Unknown) if the result of one of the final
    ///   tasks may not have reached the cluster.
    /// - Returns [`ResourceError::Deleted`](crate::ResourceError::Deleted) if the queue was deleted.
    /// - Returns [`ResourceError::NotDone`](crate::ResourceError::NotDone) if the session ended and the
    ///   client doesn't recover.
    ///
    /// The worker shuts down gracefully before it returns an error.
    pub async fn run_spawned_until<H, F>(mut self, stop: impl Future, handler: H) -> Result<(), QueueError>
    where
        H: FnOnce(T, Attempt) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<R, Failure>> + Send + 'static,
    {
        self.spawns = true;
        let places = Arc::new(Semaphore::new(self.concurrency.min(Semaphore::MAX_PERMITS)));
        if let Some(undo) = self.undo.take() {
            let places = places.clone();
            self.undo = Some(Arc::new(move |task, attempt: Attempt| {
                Box::pin(spawn_in(places.clone(), &attempt.clone(), undo(task, attempt)))
            }));
        }
        let spawning = move |task, attempt: Attempt| {
            let handler = Owners::unchanged(|| handler.clone());
            spawn_in(places.clone(), &attempt.clone(), async move { handler(task, attempt).await })
        };
        self.run_until(stop, spawning).await
    }

    /// Runs `handler` for each task until you drop the returned future or an error occurs. Each attempt runs
    /// in a separate tokio task.
    ///
    /// Dropping the future cancels the running handlers and returns their tasks to the queue, as described in
    /// the [module documentation](crate::queue). For a graceful shutdown, use
    /// [`run_spawned_until`](Self::run_spawned_until) instead.
    ///
    /// # Errors
    /// This method fails in the same cases as [`Worker::run_spawned_until`].
    pub async fn run_spawned<H, F>(self, handler: H) -> Result<Infallible, QueueError>
    where
        H: FnOnce(T, Attempt) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<R, Failure>> + Send + 'static,
    {
        self.run_spawned_until(pending::<Infallible>(), handler).await?;
        unreachable!("a worker without a stop signal should only exit with an error")
    }
}

/// Lives for as long as a spawned handler's future does, which can be longer than the worker holds its task.
#[derive(Default)]
pub(super) struct SpawnedHandler(OnceLock<(Handle<Queue>, Sequence)>);

impl SpawnedHandler {
    /// Makes the end of the handler confirm to the queue that the attempt of `request` has stopped.
    pub(super) fn leave_when_dropped(&self, queue: Handle<Queue>, request: Sequence) {
        self.0.get_or_init(|| (queue, request));
    }
}

impl Drop for SpawnedHandler {
    fn drop(&mut self) {
        if let Some((queue, request)) = self.0.get() {
            queue.command_detached(&Leave::from(*request));
        }
    }
}

/// Spawns a handler, which starts once it has one of the worker's `places`.
fn spawn_in<R: Send + 'static, F: Future<Output = Result<R, Failure>> + Send + 'static>(
    places: Arc<Semaphore>,
    attempt: &Attempt,
    handler: F,
) -> impl Future<Output = Result<R, Failure>> + Send + use<R, F> {
    let presence = Arc::<SpawnedHandler>::default();
    attempt.0.spawned.get_or_init(|| Arc::downgrade(&presence));
    spawned(attempt.0.hold.clone(), attempt.0.rejections.clone(), async move {
        let _presence = presence;
        let _place = places.acquire().await;
        handler.await
    })
}

/// Runs a handler in a new tokio task for as long as this client holds the queue's task. Dropping this future
/// aborts the tokio task.
///
/// The tokio task gets only a weak reference to the hold, so a handler that blocks forever can't delay a
/// shutdown or a session recovery.
async fn spawned<R: Send + 'static>(
    hold: WeakHold,
    rejections: Arc<Rejections>,
    handler: impl Future<Output = Result<R, Failure>> + Send + 'static,
) -> Result<R, Failure> {
    // Box the handler's future. Otherwise, each future that wraps it would reserve space for its own copy.
    let handler = rejections.watch(Box::pin(handler));
    let guarded = async move { hold.run(handler).await };
    let mut task = JoinSet::new();
    task.spawn(guarded.in_current_span());
    match task.join_next().await {
        Some(Ok(Ok(result))) => result,
        // The worker also detects that the task was lost, and then drops this future.
        Some(Ok(Err(Lost))) => pending().await,
        Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
        // The runtime is shutting down, so it will drop the worker too.
        Some(Err(_)) | None => pending().await,
    }
}
