//! The methods that start a worker.

use std::convert::Infallible;
use std::panic::Location;

use atomix_resource::{Consistency, Index, SessionId};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::DistributedTaskQueue;
use crate::queue::error::QueueError;
use crate::queue::handle::worker::{self, IntoFailure, Worker};
use crate::queue::op::{Acquit, Leave, Stopping, Waited};

/// # Running a worker
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Creates a [`Worker`], which runs your handler for each task that it takes from this queue.
    ///
    /// The worker does nothing until you start it. Set its [concurrency](Worker::concurrency), and then call
    /// [`Worker::run_spawned_until`].
    #[track_caller]
    pub fn worker(&self) -> Worker<T> {
        Worker::new(self.clone(), Location::caller())
    }

    /// Runs the handler `worker` for one task at a time, until the returned future is dropped.
    ///
    /// Use this method only if your handler needs to mutate something that it borrows, such as a single
    /// database connection. Otherwise, use [`DistributedTaskQueue::worker`], which also supports graceful
    /// shutdown and tells the handler about its attempt.
    ///
    /// A task is complete when the handler returns `Ok`. If the handler returns an error or panics, the
    /// attempt fails and the loop continues with the next task. If this client loses a task, the handler's
    /// future is dropped. If you drop the returned future, the task in progress returns to the queue, as
    /// described in the [module documentation](crate::queue).
    ///
    /// If the client recovers from a lost session, the loop continues with the next task. If the client or
    /// the servers are applying backpressure, the loop waits.
    ///
    /// The handler can return a [`Failure`](crate::queue::Failure), or [any error that converts into
    /// one](IntoFailure).
    ///
    /// # Errors
    /// - Returns [`ResourceError::Deleted`](crate::ResourceError::Deleted) if the queue was deleted.
    /// - Returns [`ResourceError::NotDone`](crate::ResourceError::NotDone) if the session ended and the
    ///   client doesn't recover.
    /// - Returns [`ResourceError::RecoveryBlocked`](crate::ResourceError::RecoveryBlocked) if a lost guard
    ///   keeps the client from recovering.
    #[track_caller]
    pub fn work<E: IntoFailure<Via>, Via>(
        &self,
        worker: impl AsyncFnMut(T) -> Result<(), E>,
    ) -> impl Future<Output = Result<Infallible, QueueError>> {
        worker::work(self, Location::caller(), worker, E::into_failure)
    }

    /// Tells the queue that this client takes no more tasks, so that no last attempt waits for it. Taking
    /// another task undoes this. `atomix tasks run` uses this method, because it takes only one task.
    #[doc(hidden)]
    pub fn note_stopping(&self) {
        self.handle().pinned().command_detached(&Leave::STOPPING);
    }

    /// Does the same as `note_stopping` for another session. The HTTP gateway uses this method for its
    /// callers.
    #[doc(hidden)]
    pub fn note_caller_stopping(
        &self,
        worker: SessionId,
    ) -> impl Future<Output = Result<(), QueueError>> + Send + use<T> {
        self.handle().command(&Stopping { worker }).reply()
    }

    /// Tells the queue that a process survived these attempts, so that it doesn't suspect their tasks of a
    /// crash. Each entry is a task ID and an attempt number. The HTTP gateway uses this method for its callers.
    #[doc(hidden)]
    pub fn note_caller_survived(
        &self,
        attempts: Vec<(Index, u32)>,
    ) -> impl Future<Output = Result<(), QueueError>> + Send + use<T> {
        self.handle().command(&Acquit { attempts }).reply()
    }

    /// Returns how many milliseconds a task had been due when the attempt with this fencing token began. The
    /// HTTP gateway uses this method for its callers.
    #[doc(hidden)]
    pub fn waited_ms(
        &self,
        token: Index,
    ) -> impl Future<Output = Result<Option<u64>, QueueError>> + Send + use<T> {
        self.handle().query(&Waited { token }, Consistency::Linearizable).reply()
    }
}
