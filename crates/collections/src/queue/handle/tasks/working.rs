//! The methods that start a worker.

use std::convert::Infallible;
use std::panic::Location;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::DistributedTaskQueue;
use crate::queue::error::QueueError;
use crate::queue::handle::worker::{self, Worker};

/// # Running a worker
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Returns a [`Worker`], which runs a handler for each task. Set its [concurrency](Worker::concurrency),
    /// and start it with [`Worker::run_spawned_until`].
    #[track_caller]
    pub fn worker(&self) -> Worker<T> {
        Worker::new(self.clone(), Location::caller())
    }

    /// Prefer this to [`worker`](DistributedTaskQueue::worker) only if the handler must mutate what it
    /// borrows, such as one database connection.
    ///
    /// Runs one task at a time, until this future is dropped. There is no graceful stop, and the handler does
    /// not learn about its attempt.
    ///
    /// A task is done when `worker` has returned `Ok`. After an error or a panic, the task waits for its next
    /// attempt, and this worker goes on. The handler is dropped when its task is lost. If this future is
    /// dropped, the task returns: see [the module](crate::queue). A client that recovers goes on with the
    /// next task. Under backpressure from the client or the servers, the worker waits.
    ///
    /// The error may have any type. The task keeps the text of a [`Failure`](crate::queue::Failure), a
    /// string, an `io::Error`, a `Box<dyn Error>` or an error of Atomix. For any other error, the task keeps
    /// only the name of the type, and the attempt counts even if the cause is a full quota, disk or queue. So
    /// convert such errors to a `Failure`.
    ///
    /// # Errors
    /// - [`ResourceError::Deleted`](crate::ResourceError::Deleted) if the queue was deleted.
    /// - [`ResourceError::NotDone`](crate::ResourceError::NotDone) if the session has ended, and the client does not recover.
    #[track_caller]
    pub fn work<E>(
        &self,
        worker: impl AsyncFnMut(T) -> Result<(), E>,
    ) -> impl Future<Output = Result<Infallible, QueueError>> {
        worker::work(self, Location::caller(), worker)
    }
}
