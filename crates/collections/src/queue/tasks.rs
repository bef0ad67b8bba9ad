//! The handle of a task queue.

use std::borrow::Borrow;
use std::convert::Infallible;
use std::panic::Location;
use std::sync::Arc;

use atomix_resource::grant::{Denied, Refusal};
use atomix_resource::{
    Consistency, Handle, Index, ResourceError, ResourceHandle, Session, Sharing, open, open_configured,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::QueueError;
use super::handle::{DistributedQueue, encoded, read};
use super::op::{Dead, Discard, Given, Inspect, Inspection, Outcome, Returned, Revive, Submit};
use super::settings::QueueSettings;
use super::state::Queue;
use super::worker;

/// A queue of tasks of the type `T`, which workers do. See [the module](crate::queue) for what it promises.
///
/// Clones are cheap and share the open queue.
#[derive(Debug)]
pub struct DistributedTaskQueue<T>(DistributedQueue<T>);

/// A task that was handed out as often as the queue allows, and never done.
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
    /// Opens the task queue at a path, and creates it with these settings if there is none.
    ///
    /// # Errors
    /// [`ResourceError::OtherConfiguration`] if it has other settings; [`ResourceError::WrongKind`] if the
    /// path holds something else; *not done* or *unknown*, after which the program can open it again.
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
        self.0.path()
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
        self.0.push(task)
    }

    /// Adds a task, and waits for its outcome. If the future is dropped, the task stays.
    ///
    /// # Errors
    /// As [`DistributedQueue::push`]. If the session ends meanwhile, the outcome is *unknown*, and the task stays.
    /// If the queue is deleted meanwhile, it is *unknown* whether a worker has done the task.
    pub fn submit_and_wait<Q>(
        &self,
        task: &Q,
    ) -> impl Future<Output = Result<Outcome, QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let submit = encoded::<T, Q>(self.0.queue.handle(), task)
            .map(|value| self.0.queue.pass(&Submit { value }, None));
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

    /// Does tasks, one after the other, until this future is dropped. For more of them side by side, call it several times.
    ///
    /// A task is done when `worker` has returned `Ok`. After an error or a panic it is handed out again, to any client, and this
    /// worker goes on. From the tenth failed attempt of a task on, this worker pauses for a second after each.
    /// If the session of this client ends, the worker's future is dropped. A client that recovers goes on
    /// with the next task. While the client or the servers have no room, the worker waits.
    ///
    /// To spawn this future, write the closure as `async move |task| ..`. The compiler can't prove that one which borrows is `Send`.
    ///
    /// # Errors
    /// [`ResourceError::Deleted`]; [`ResourceError::NotDone`] if the session has ended and the client opens no other.
    #[track_caller]
    pub fn work<E>(
        &self,
        worker: impl AsyncFnMut(T) -> Result<(), E>,
    ) -> impl Future<Output = Result<Infallible, QueueError>> {
        worker::work(&self.0, Location::caller(), worker)
    }

    /// Returns all dead tasks.
    ///
    /// # Errors
    /// *not done*.
    pub async fn dead(&self) -> Result<Vec<DeadTask<T>>, QueueError> {
        let (mut dead, mut after) = (Vec::new(), Index::ZERO);
        loop {
            let page = self.0.queue.handle().query(&Dead { after }, Consistency::Linearizable).await?.1;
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

    /// Returns a dead task to its place, as if it was new. Returns whether there was one with this id.
    ///
    /// # Errors
    /// *not done*; *unknown*.
    pub fn revive(&self, id: Index) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.0.queue.handle().command(&Revive { item: id }).reply()
    }

    /// Removes a dead task. Returns whether there was one with this id.
    ///
    /// # Errors
    /// *not done*; *unknown*.
    pub fn discard(&self, id: Index) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.0.queue.handle().command(&Discard { item: id }).reply()
    }

    /// Returns the settings, and how many tasks there are.
    ///
    /// # Errors
    /// *not done*.
    pub fn inspect(&self) -> impl Future<Output = Result<Inspection, QueueError>> + Send + use<T> {
        self.0.inspect()
    }
}

impl<T> ResourceHandle for DistributedTaskQueue<T> {
    type State = Queue;

    fn from_handle(handle: Handle<Queue>) -> Self {
        DistributedTaskQueue(DistributedQueue::from_handle(handle))
    }

    fn open_at(
        session: &Arc<dyn Session>,
        path: &str,
        settings: &Option<QueueSettings>,
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T> {
        let opening = open_configured(session, path, settings, sharing, Inspect {}, |found| found.settings);
        async move { opening.await.map(Self::from_handle) }
    }
}

impl<T> Clone for DistributedTaskQueue<T> {
    fn clone(&self) -> Self {
        DistributedTaskQueue(self.0.clone())
    }
}
