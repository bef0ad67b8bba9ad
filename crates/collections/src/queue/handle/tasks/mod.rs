//! The handle of a task queue.

mod dead;
mod listing;
mod opening;
mod submitting;

use std::borrow::Borrow;
use std::convert::Infallible;
use std::fmt;
use std::panic::Location;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use atomix_resource::grant::{Denied, Refusal, Requests};
use atomix_resource::receipts::{Keyable, KeyedRequest};
use atomix_resource::{Handle, ResourceError, ResourceHandle, Session, Sharing, open};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::dead::DeadTask;
pub use self::listing::{AttemptError, TaskInfo};
pub(super) use self::opening::status;
pub(super) use self::submitting::FullTask;
pub use self::submitting::TaskOptions;
use super::worker;
use super::worker::{LostAttempts, Shortage, Worker};
use super::{DistributedQueue, encoded};
use crate::legacy;
use crate::queue::error::QueueError;
use crate::queue::op::{Given, Inspection, Outcome, Pause, Reader, Reconfigure, Submit};
use crate::queue::settings::QueueSettings;
use crate::queue::state::Queue;

/// A queue of tasks of the type `T`, which workers do.
///
/// See [the module](crate::queue) for what it promises.
///
/// Clones are cheap and share the open queue.
pub struct DistributedTaskQueue<T> {
    pub(super) queue: DistributedQueue<T>,
    /// Set once this handle could not decode a task.
    pub(super) reader: Arc<OnceLock<Reader>>,
    pub(super) lost: LostAttempts,
    pub(super) shortage: Shortage,
}

impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Opens the task queue at a path, and creates it with these settings if there is none. They also replace
    /// the default settings, and those of a queue that is empty, unused, and was never configured.
    ///
    /// The default settings replace none: an empty, unused queue keeps those of its workers.
    ///
    /// # Errors
    /// [`ResourceError::OtherConfiguration`] if it has other settings (see
    /// [`DistributedTaskQueue::configure`]); [`ResourceError::WrongKind`] if the path holds something else;
    /// *not done* or *unknown*, after which the program can open it again.
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
        settings: QueueSettings,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T> {
        open(session, path, &Some(settings), Sharing::Shared)
    }

    /// The path of the queue.
    #[must_use]
    pub fn path(&self) -> &str {
        self.queue.path()
    }

    /// Adds a task. A worker does it at least once, or it ends as dead, also if this client is gone by then.
    ///
    /// # Errors
    /// As [`DistributedQueue::push`].
    pub fn submit<Q>(&self, task: &Q) -> impl Future<Output = Result<(), QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.queue.push(task)
    }

    /// Adds a task, and waits for its outcome. If the future is dropped, the task stays.
    ///
    /// # Errors
    /// As [`DistributedQueue::push`]. If the session ends meanwhile, the outcome is *unknown*, and the task
    /// stays. If the queue is deleted meanwhile, it is *unknown* whether a worker has done the task.
    pub fn submit_and_wait<Q>(
        &self,
        task: &Q,
    ) -> impl Future<Output = Result<Outcome, QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let submit =
            encoded::<T, Q>(self.handle(), task).map(|value| self.requests().pass(&Submit { value }, None));
        async move {
            match submit?.await {
                Ok((_, Given::Outcome(outcome))) => Ok(outcome),
                Ok((_, Given::Item(_))) => Err(ResourceError::Undecodable.into()),
                // This verdict comes only after the task was added.
                Err(Denied::Refused(Refusal::Deleted)) => {
                    let reason = "the queue was deleted, and a worker may have had the task";
                    Err(ResourceError::Unknown(reason.into()).into())
                }
                Err(denied) => Err(denied.into()),
            }
        }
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
    /// [`ResourceError::Deleted`]; [`ResourceError::NotDone`] if the session has ended and the client opens
    /// no other.
    #[track_caller]
    pub fn work<E>(
        &self,
        worker: impl AsyncFnMut(T) -> Result<(), E>,
    ) -> impl Future<Output = Result<Infallible, QueueError>> {
        worker::work(self, Location::caller(), worker)
    }

    /// Returns a [`Worker`], which can do several tasks at a time and stop gracefully.
    #[track_caller]
    pub fn worker(&self) -> Worker<T> {
        Worker::new(self.clone(), Location::caller())
    }

    /// Replaces the settings while the queue is in use. Handles that were opened with other settings go on,
    /// and later openings with other settings succeed with a warning in the log. An attempt that is in progress
    /// keeps its patience and its time limit, and a task that waits keeps its time.
    ///
    /// A new release with other settings opens the queue with the default ones, and then calls this. If the
    /// queue may have a capacity, open it with `atomix.get(path)`.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::QueueSettings;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", QueueSettings::default()).await?;
    /// mails.configure(QueueSettings::default().attempts(5)).await?;
    /// # assert_eq!(mails.inspect().await?.settings.get_attempts(), Some(5));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// *not done*; *unknown*.
    pub fn configure(
        &self,
        settings: QueueSettings,
    ) -> impl Future<Output = Result<(), QueueError>> + Send + use<T> {
        let configuring = self.handle().command(&Reconfigure { settings: settings.into() });
        let handle = self.handle().clone();
        async move {
            match configuring.await {
                Err(ResourceError::NotUnderstood { .. }) if settings.rate.is_none() => {
                    legacy::queue::configure(&handle, settings).reply().await
                }
                configured => Ok(configured.map(drop)?),
            }
        }
    }

    /// Hands out no further task until [`DistributedTaskQueue::resume`]. Attempts that are in progress go on, and
    /// clients can still submit. Returns `false` if the queue was paused already.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::QueueSettings;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", QueueSettings::default()).await?;
    /// mails.pause().await?;
    /// mails.submit("ada@example.org").await?;
    /// assert!(mails.is_paused().await? && mails.take_for(std::time::Duration::ZERO).await?.is_none());
    /// println!("the oldest mail has waited for {:?}", mails.longest_wait().await?);
    /// assert!(mails.resume().await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// *not done*; *unknown*.
    pub fn pause(&self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Pause { is_paused: true }).reply()
    }

    /// Ends a [pause](DistributedTaskQueue::pause). Returns whether there was one.
    ///
    /// # Errors
    /// *not done*; *unknown*.
    pub fn resume(&self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Pause { is_paused: false }).reply()
    }

    /// Returns whether the queue is [paused](DistributedTaskQueue::pause).
    ///
    /// # Errors
    /// *not done*.
    pub fn is_paused(&self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        let status = status(self.handle());
        async move { Ok(status.await?.is_paused) }
    }

    /// Returns how long the oldest waiting task has been due. Zero if none is due, or while a server has an earlier
    /// version.
    ///
    /// # Errors
    /// *not done*.
    pub fn longest_wait(&self) -> impl Future<Output = Result<Duration, QueueError>> + Send + use<T> {
        let status = status(self.handle());
        async move { Ok(Duration::from_millis(status.await?.longest_wait_ms)) }
    }

    /// Returns the settings, and how many tasks there are.
    ///
    /// # Errors
    /// *not done*.
    pub fn inspect(&self) -> impl Future<Output = Result<Inspection, QueueError>> + Send + use<T> {
        self.queue.inspect()
    }
}

impl<T> DistributedTaskQueue<T> {
    pub(super) fn requests(&self) -> &Arc<Requests<Queue>> {
        &self.queue.queue
    }

    pub(in crate::queue) fn handle(&self) -> &Handle<Queue> {
        &self.queue.writer
    }
}

impl<T> Keyable for DistributedTaskQueue<T> {
    fn keyed(&self, request: &KeyedRequest) -> Self {
        DistributedTaskQueue { queue: self.queue.keyed(request), ..self.clone() }
    }
}

impl<T> ResourceHandle for DistributedTaskQueue<T> {
    type State = Queue;

    fn from_handle(handle: Handle<Queue>) -> Self {
        DistributedTaskQueue {
            queue: DistributedQueue::from_handle(handle),
            reader: Arc::default(),
            lost: LostAttempts::default(),
            shortage: Shortage::default(),
        }
    }

    fn open_at(
        session: &Arc<dyn Session>,
        path: &str,
        settings: &Option<QueueSettings>,
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T> {
        let opening = opening::open(session, path, *settings, sharing);
        async move { opening.await.map(Handle::wrap) }
    }
}

impl<T> Clone for DistributedTaskQueue<T> {
    fn clone(&self) -> Self {
        DistributedTaskQueue {
            queue: self.queue.clone(),
            reader: self.reader.clone(),
            lost: self.lost.clone(),
            shortage: self.shortage.clone(),
        }
    }
}

impl<T> fmt::Debug for DistributedTaskQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DistributedTaskQueue").field(&self.queue).finish()
    }
}
