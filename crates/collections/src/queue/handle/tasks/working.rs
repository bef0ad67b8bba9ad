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
    /// Returns a [`Worker`], which can do several tasks at a time and stop gracefully.
    #[track_caller]
    pub fn worker(&self) -> Worker<T> {
        Worker::new(self.clone(), Location::caller())
    }

    /// Does tasks, one after the other, until this future is dropped. [`DistributedTaskQueue::worker`] does
    /// several at a time, can stop gracefully, and tells the handler about its attempt.
    ///
    /// A task is done when `worker` has returned `Ok`. After an error or a panic, the task waits for its next
    /// attempt, and this worker goes on. The handler is dropped when its task is lost. If this future is
    /// dropped, the task returns: see [the module](crate::queue). A client that recovers goes on with the
    /// next task. Under backpressure from the client or the servers, the worker waits.
    ///
    /// The error may have any type. The task keeps the text of a [`Failure`](crate::queue::Failure), a
    /// string, an `io::Error`, a `Box<dyn Error>` or an error of Atomix. Of other errors it keeps the
    /// name of their type, and a full quota, disk or queue behind them uses an attempt. So convert them to a
    /// `Failure`.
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
