//! A worker's optional parts: the handler that undoes tasks, and the results that its main handler returns.

use std::sync::Arc;

use atomix_resource::encoding::encode_value;
use atomix_resource::grant::Owners;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Attempt, Failure, Worker};
use crate::queue::error::QueueError;
use crate::queue::handle::tasks::{TaskHistory, history};
use crate::queue::op::{Dropped, StepRefusal};

pub(super) type UndoHandler<T> =
    Arc<dyn Fn(T, Attempt) -> BoxFuture<'static, Result<(), Failure>> + Send + Sync>;

/// A task's encoded result, or the reason why it can't be stored.
pub(in crate::queue::handle) type EncodedResult = Result<Bytes, Dropped>;

pub(in crate::queue::handle) fn encode_result<R: Serialize + ?Sized>(result: &R) -> EncodedResult {
    encode_value(result).map_err(|_| Dropped::Unencodable).and_then(Dropped::check)
}

/// # Results and undoing
impl<T: Serialize + DeserializeOwned> Worker<T> {
    /// Lets the handler return a value of type `R`, which becomes the task's
    /// [result](crate::DistributedTaskQueue::result).
    ///
    /// A result that can't be stored never makes the task run again. If it is larger than 256 KiB, can't be
    /// encoded or doesn't fit within a quota, the task is completed without it, and whoever waits for it learns
    /// [why](Dropped).
    pub fn returning<R: Serialize>(self) -> Worker<T, R> {
        let Worker { tasks, location, concurrency, grace, undo, spawns, encode: _ } = self;
        Worker { tasks, location, concurrency, grace, undo, spawns, encode: Some(encode_result::<R>) }
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static, R> Worker<T, R> {
    /// Adds a handler that undoes the work of tasks that will never finish, for example by refunding a payment.
    ///
    /// The handler runs at least once for every task that dies, whatever killed it, and for every canceled or
    /// aborted task that has begun a [step](Attempt::step). It receives the task's errors and steps. It can use
    /// its [`Attempt`] like any other handler, but can't reuse the names of the main handler's steps.
    ///
    /// ```
    /// # use atomix_collections::DistributedTaskQueue;
    /// # use atomix_collections::queue::Worker;
    /// # async fn refund(_: &str) -> std::io::Result<()> { Ok(()) }
    /// fn worker(orders: &DistributedTaskQueue<u64>) -> Worker<u64> {
    ///     orders.worker().undo(async |_order, attempt, history| {
    ///         // A step that began may have taken effect, even if it didn't finish.
    ///         if let Some(charge) = history.step("charge") {
    ///             attempt.step("refund", async |_| Ok(refund(&charge.key).await?)).await?;
    ///         }
    ///         Ok(())
    ///     })
    /// }
    /// ```
    ///
    /// The queue has an undo handler from the time when such a worker first asks for a task until you
    /// [remove](crate::DistributedTaskQueue::remove_undo_handler) it. Tasks that died earlier aren't undone.
    ///
    /// A task that needs undoing is listed as dead, and no longer holds its key or its place in its group. You
    /// can't discard it until it is undone, and you can't revive it once the handler has started. Afterward, a
    /// canceled task leaves the queue, and any other remains dead.
    ///
    /// Every failure of the handler is retried, even a permanent one, after the queue's backoff or the default
    /// one, whichever is longer. To give up on a task, call
    /// [`skip_undo`](crate::DistributedTaskQueue::skip_undo). Undoing goes before other tasks, counts toward the
    /// worker's concurrency, and obeys the queue's pause, rate limit and timeouts.
    ///
    /// Until the cluster has finished upgrading to version 0.3.0, running the worker fails with
    /// [`ResourceError::NotUnderstood`](crate::ResourceError::NotUnderstood).
    #[doc(alias("compensate", "on_failure", "saga"))]
    pub fn undo<H, F>(self, handler: H) -> Self
    where
        H: FnOnce(T, Attempt, TaskHistory) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let undo: UndoHandler<T> = Arc::new(move |task, attempt| {
            let handler = Owners::unchanged(|| handler.clone());
            Box::pin(async move {
                let history = history(&attempt.0.queue, attempt.id()).await?;
                handler(task, attempt, history.ok_or(QueueError::Step(StepRefusal::Lost))?).await
            })
        });
        Worker { undo: Some(undo), ..self }
    }

    /// Makes `run_taken_until` also pass the tasks that need undoing to its handler, for the `atomix` command.
    #[doc(hidden)]
    pub fn undoing(self) -> Self {
        self.undo(async |_, _, _| Err("this worker has no undo handler of its own".into()))
    }
}
