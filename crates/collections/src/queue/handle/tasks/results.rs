//! The methods that follow one task and wait for its result.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::grant::{Requests, Wait};
use atomix_resource::{Consistency, Index};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::DistributedTaskQueue;
use super::listing::error_text;
use super::outcomes::{FIRST_PAUSE, longer};
use crate::queue::error::{NoResult, QueueError};
use crate::queue::handle::read;
use crate::queue::handle::worker::persist;
use crate::queue::op::{AwaitOutcome, Dropped, Follow, Outcome, Report, TaskState};
use crate::queue::state::Queue;

/// The state, progress and outcome of one task.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskStatus {
    /// The task's ID.
    pub id: Index,
    /// Whether the task is waiting, in progress or dead, or `None` if it has left the queue.
    pub state: Option<TaskState>,
    /// How the task finished, or `None` if it is waiting or in progress.
    pub outcome: Option<Outcome>,
    /// The number of attempts so far. Once the task has left the queue, this is zero unless its result is kept.
    pub attempts: u32,
    /// The error of the task's most recent failed attempt, unless the task was completed afterward.
    pub error: Option<String>,
    /// How far the [undoing](crate::queue::Worker::undo) of the task has come, if it needed any. Once the
    /// task has left the queue, this is `None` unless its result is kept.
    pub undo: Option<UndoStatus>,
    progress: Option<Bytes>,
    result: Option<Result<Bytes, Dropped>>,
}

/// How far the [undoing](crate::queue::Worker::undo) of a task has come.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UndoStatus {
    /// Whether an undo handler has succeeded, or the undoing was [skipped](DistributedTaskQueue::skip_undo).
    pub is_done: bool,
    /// The number of attempts that undo handlers have made.
    pub attempts: u32,
    /// The error of the most recent of those attempts that failed.
    pub error: Option<String>,
}

impl TaskStatus {
    fn new(id: Index, report: Report) -> Self {
        let Report { state, outcome, attempts, error, progress, result, undo } = report;
        let undo = undo.map(|undo| UndoStatus {
            is_done: undo.is_done,
            attempts: undo.attempts,
            error: undo.error.map(error_text),
        });
        TaskStatus { id, state, outcome, attempts, error: error.map(error_text), undo, progress, result }
    }

    /// Returns the task's most recent [progress](crate::queue::Attempt::progress), or `None` if it has
    /// published none or has left the queue.
    ///
    /// # Errors
    /// Returns [`QueueError::Unreadable`] if the progress can't be decoded as a `P`.
    pub fn progress<P: DeserializeOwned>(&self) -> Result<Option<P>, QueueError> {
        self.progress.as_ref().map(read).transpose()
    }

    /// Returns the value that the task's handler returned.
    ///
    /// # Errors
    /// Returns [`QueueError::NoResult`] if the task has no result, and [`QueueError::Unreadable`] if the result
    /// can't be decoded as an `R`.
    pub fn result<R: DeserializeOwned>(&self) -> Result<R, QueueError> {
        Err(QueueError::NoResult(match (&self.result, self.outcome) {
            (Some(Ok(value)), _) => return read(value),
            (Some(Err(dropped)), _) => NoResult::Dropped(*dropped),
            (None, None) => NoResult::Pending,
            (None, Some(Outcome::Done)) => NoResult::NotKept,
            (None, Some(Outcome::Dead)) => NoResult::Dead(self.error.clone().unwrap_or_default()),
            (None, Some(Outcome::Removed)) => NoResult::Removed,
        }))
    }
}

/// Leaves out the progress and the result, because this output often ends up in logs.
impl fmt::Debug for TaskStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskStatus")
            .field("id", &self.id)
            .field("state", &self.state)
            .field("outcome", &self.outcome)
            .field("attempts", &self.attempts)
            .field("error", &self.error)
            .field("undo", &self.undo)
            .finish_non_exhaustive()
    }
}

/// Reports the changes to one task's status. Create it with [`DistributedTaskQueue::follow`].
#[derive(Debug)]
#[must_use = "a follower does nothing until you call `next`"]
pub struct TaskFollower {
    queue: Arc<Requests<Queue>>,
    id: Index,
    last: Option<TaskStatus>,
    pause: Duration,
}

impl TaskFollower {
    /// Waits until the task's status differs from the one that this method last returned, and returns it.
    /// Returns `None` after a status that has an outcome.
    ///
    /// The follower polls the queue, so it can notice a change up to half a second late, and skips a status
    /// that lasted for less than that. It keeps waiting through outages and session recoveries.
    ///
    /// # Errors
    /// Returns [`NoResult::NotKept`] if the queue doesn't know the task, which includes a task that finished
    /// without [leaving an outcome](DistributedTaskQueue::status). The call also fails if the queue was deleted
    /// or the session ended for good.
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing.
    pub async fn next(&mut self) -> Result<Option<TaskStatus>, QueueError> {
        if self.last.as_ref().is_some_and(|last| last.outcome.is_some()) {
            return Ok(None);
        }
        let (handle, id) = (self.queue.handle(), self.id);
        loop {
            if self.last.is_some() {
                let session = handle.session();
                session.sleep_until(session.now() + self.pause).await;
                self.pause = longer(self.pause);
            }
            let read = || handle.query(&Follow { task: id }, Consistency::Linearizable).reply();
            let report = persist(&self.queue, || self.queue.keep_waiting(Wait::Forever, move |_, _| read()));
            let status = TaskStatus::new(id, report.await?.ok_or(QueueError::NoResult(NoResult::NotKept))?);
            if self.last.as_ref() != Some(&status) {
                // Changes tend to come at a steady pace, so don't fall back to the shortest pause.
                self.pause = (self.pause / 2).max(FIRST_PAUSE);
                self.last = Some(status.clone());
                return Ok(Some(status));
            }
        }
    }
}

/// # Results and progress
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Waits until the task with the given ID has finished, and returns the value that its handler
    /// [returned](crate::queue::Worker::returning). Any number of clients can wait for the same task.
    ///
    /// The queue keeps a result only if the [submitter](super::TaskOptions::keep_result) or the
    /// [queue's settings](crate::queue::QueueSettings::keep_results) ask for that.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::{QueueSettings, TaskOptions};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let squares: DistributedTaskQueue<u64> = DistributedTaskQueue::open(&session, "/squares", QueueSettings::default()).await?;
    /// let hour = std::time::Duration::from_secs(3_600);
    /// let task = squares.submit_with(&7, TaskOptions::new().keep_result(hour)).await?;
    /// # let stop = squares.result::<u64>(task.id);
    /// squares.worker().returning().run_spawned_until(stop, async |n, _| Ok(n * n)).await?;
    /// assert_eq!(squares.result::<u64>(task.id).await?, 49);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`QueueError::NoResult`] if the task became dead, in which case the error has the handler's last
    /// message, if it was removed, or if its result isn't kept. Otherwise, this method fails in the same cases
    /// as [`TaskFollower::next`] and [`TaskStatus::result`].
    pub fn result<R: DeserializeOwned>(
        &self,
        id: Index,
    ) -> impl Future<Output = Result<R, QueueError>> + Send + use<T, R> {
        let mut follower = self.follow(id);
        async move {
            let mut status = follower.next().await?;
            if status.as_ref().is_some_and(|status| status.outcome.is_none()) {
                // The queue notifies one caller with write permission, which then doesn't have to poll.
                let _ = follower.queue.wait(&AwaitOutcome { task: id }, None).await;
                // Read the status again without a pause.
                follower.last = None;
            }
            while let Some(later) = follower.next().await? {
                status = Some(later);
            }
            status.ok_or(QueueError::NoResult(NoResult::NotKept))?.result()
        }
    }

    /// Returns the state, progress and outcome of the task with the given ID, or `None` if the queue doesn't
    /// know the task.
    ///
    /// The queue knows a task that has left it for as long as it keeps the result. It also remembers the
    /// outcome for ten to twenty minutes if the task published progress, or if its submitter waited for it or
    /// asked to keep its result.
    ///
    /// # Errors
    /// Returns [`ResourceError::NotUnderstood`](crate::ResourceError::NotUnderstood) until the cluster has
    /// finished upgrading to version 0.3.0.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn status(
        &self,
        id: Index,
    ) -> impl Future<Output = Result<Option<TaskStatus>, QueueError>> + Send + use<T> {
        let report = self.handle().query(&Follow { task: id }, Consistency::Linearizable);
        async move { Ok(report.await?.1.map(|report| TaskStatus::new(id, report))) }
    }

    /// Follows the [status](Self::status) of the task with the given ID until it has an outcome.
    ///
    /// ```
    /// # use atomix_collections::DistributedTaskQueue;
    /// # use atomix_collections::queue::QueueError;
    /// # use atomix_resource::Index;
    /// async fn show(videos: &DistributedTaskQueue<String>, id: Index) -> Result<(), QueueError> {
    ///     let mut follower = videos.follow(id);
    ///     while let Some(status) = follower.next().await? {
    ///         println!("{:?} percent, {:?}", status.progress::<u8>()?, status.outcome);
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub fn follow(&self, id: Index) -> TaskFollower {
        TaskFollower { queue: self.requests().clone(), id, last: None, pause: FIRST_PAUSE }
    }
}
