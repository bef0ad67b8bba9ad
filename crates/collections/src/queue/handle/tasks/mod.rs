//! The handle of a task queue.

mod listing;
mod opening;
mod submitting;

use std::borrow::Borrow;
use std::convert::Infallible;
use std::fmt;
use std::panic::Location;
use std::sync::{Arc, OnceLock};

use atomix_resource::grant::{Denied, Refusal, Requests};
use atomix_resource::{Consistency, Handle, Index, ResourceError, ResourceHandle, Session, Sharing, open};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::listing::{AttemptError, TaskInfo};
pub(super) use self::opening::survey;
pub use self::submitting::TaskOptions;
use super::worker;
use super::worker::Worker;
use super::{DistributedQueue, encoded, read};
use crate::queue::error::QueueError;
use crate::queue::op::{
    Configure, Dead, Discard, Given, Inspection, Outcome, Reader, Returned, Revive, Submit,
};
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
}

/// A task that was handed out as often as the queue allows, and never done. [`TaskInfo`] also has its errors.
#[derive(Debug)]
pub struct DeadTask<T> {
    /// Names the task.
    pub id: Index,
    /// The task, unless it does not decode.
    pub task: Result<T, QueueError>,
    /// How often it was handed out.
    pub attempts: u32,
    /// Why it returned the last time.
    pub returned: Option<Returned>,
}

impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Opens the task queue at a path, and creates it with these settings if there is none. They also replace
    /// those of a queue that is empty, and that no client has open.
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
    /// next task. While the client or the servers have no room, the worker waits.
    ///
    /// The error may have any type. The task keeps the text of a [`Failure`](crate::queue::Failure), a
    /// string, an `io::Error`, a `Box<dyn Error>` or an error of this crate. Of other errors it keeps the
    /// name of their type.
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
    /// and later openings with other settings succeed with a warning in the log. They still replace the
    /// settings of a queue that is empty and unused. An attempt that is under way keeps its patience and its
    /// time limit, and a task that waits keeps its time.
    ///
    /// A new release with other settings opens the queue without any, and then calls this:
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::QueueSettings;
    /// # use atomix_resource::{Sharing, open};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// let mails: DistributedTaskQueue<String> = open(&session, "/mails", &None, Sharing::Shared).await?; // or `atomix.get("/mails")`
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
        self.handle().command(&Configure { settings: settings.into() }).reply()
    }

    /// Returns all dead tasks.
    ///
    /// # Errors
    /// *not done*.
    pub async fn dead(&self) -> Result<Vec<DeadTask<T>>, QueueError> {
        let mut dead = Vec::new();
        let mut after = Index::ZERO;
        loop {
            let page = self.handle().query(&Dead { after }, Consistency::Linearizable).await?.1;
            let Some((last, _)) = page.last() else { return Ok(dead) };
            after = *last;
            dead.extend(page.into_iter().map(|(id, item)| DeadTask {
                id,
                task: read(&item.value),
                attempts: item.attempts,
                returned: item.returned,
            }));
        }
    }

    /// Returns a dead task to its place, with all its attempts. Returns `false` if there is none with this
    /// id, or if another task with its key waits or is in hand.
    ///
    /// # Errors
    /// *not done*; *unknown*.
    pub fn revive(&self, id: Index) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Revive { item: id }).reply()
    }

    /// Removes a dead task. Returns whether there was one with this id.
    ///
    /// # Errors
    /// *not done*; *unknown*.
    pub fn discard(&self, id: Index) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Discard { item: id }).reply()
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
        self.requests().handle()
    }
}

impl<T> ResourceHandle for DistributedTaskQueue<T> {
    type State = Queue;

    fn from_handle(handle: Handle<Queue>) -> Self {
        DistributedTaskQueue { queue: DistributedQueue::from_handle(handle), reader: Arc::default() }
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
        DistributedTaskQueue { queue: self.queue.clone(), reader: self.reader.clone() }
    }
}

impl<T> fmt::Debug for DistributedTaskQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DistributedTaskQueue").field(&self.queue).finish()
    }
}
