//! The methods that submit a task and wait for its outcome.

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::grant::{Denied, Requests, Wait};
use atomix_resource::{Consistency, Handle, Index, ResourceError, Session};
use futures_util::future::{Either, maybe_done};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use super::{DistributedTaskQueue, FullTask, TaskOptions};
use crate::queue::error::QueueError;
use crate::queue::handle::traces::Submission;
use crate::queue::handle::worker::rejections::noted;
use crate::queue::handle::worker::room::with_room;
use crate::queue::op::{AddKept, AddTracked, AwaitOutcome, Given, Outcome, Submitted, Track, Tracking};
use crate::queue::state::Queue;

/// The first delay between two reads of an outcome. The delay then grows, so that a short task is noticed
/// quickly and a long one causes little load.
pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

pub(super) fn longer(pause: Duration) -> Duration {
    (pause + pause / 2).min(LONGEST_PAUSE)
}

/// # Waiting for a task's outcome
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Submits a task, waits until it is complete, dead or removed, and returns that outcome.
    ///
    /// The task is submitted when you call this method, and remains in the queue if you drop the future. If
    /// the client recovers from a lost session, the wait continues. For that purpose, the queue keeps the
    /// outcome for ten to twenty minutes. If you need the task's result or error, instead pass
    /// [`TaskOptions::keep_result`] to [`submit_with`](Self::submit_with), and then call
    /// [`result`](Self::result) with the ID that it returns.
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedTaskQueue::submit`]. If the task was submitted but
    /// its outcome can't be read, for example because the queue was deleted, the error's `is_unknown()` is
    /// true.
    pub fn submit_and_wait<Q>(
        &self,
        task: &Q,
    ) -> impl Future<Output = Result<Outcome, QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.submit_and_wait_with(task, TaskOptions::new())
    }

    /// Submits a task with options, such as a deduplication key or a task group, waits until it is complete,
    /// dead or removed, and returns that outcome.
    ///
    /// If the task is a duplicate, this method waits for the existing task with the same key, so any number
    /// of callers can share one run. All but the first of them poll for the outcome, and can notice it up to
    /// half a second late. In other respects, this method works like [`submit_and_wait`](Self::submit_and_wait).
    ///
    /// ```
    /// # use atomix_collections::DistributedTaskQueue;
    /// # use atomix_collections::queue::{Outcome, QueueError, TaskOptions};
    /// async fn build(reports: &DistributedTaskQueue<u32>, customer: u32) -> Result<bool, QueueError> {
    ///     let options = TaskOptions::new().key(format!("customer/{customer}"));
    ///     Ok(reports.submit_and_wait_with(&customer, options).await? == Outcome::Done)
    /// }
    /// ```
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedTaskQueue::submit_with`]. If the task was
    /// submitted but its outcome can't be read, for example because the queue was deleted, the error's
    /// `is_unknown()` is true.
    pub fn submit_and_wait_with<Q>(
        &self,
        task: &Q,
        options: TaskOptions,
    ) -> impl Future<Output = Result<Outcome, QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let submission = Submission::start(self.handle());
        let queue = self.requests().clone();
        let task = self.new_task(task, options);
        let adding = task.map(|task| add_tracked(self.handle(), submission.with_headers(task)));
        in_background(&**self.handle().session(), async move {
            let id = submission.end_with(async move { adding?.await }, |added| Some(added.id)).await?.id;
            outcome_of(&queue, id).await.map_err(|cause| {
                let reason =
                    format!("task {id} was submitted, but its outcome can't be read, because {cause}");
                ResourceError::Unknown(reason.into()).into()
            })
        })
    }

    /// Submits a task and tells the queue to keep its outcome, which you can look up later with `track`. The
    /// HTTP gateway uses this method to submit tasks for its callers.
    #[doc(hidden)]
    pub fn submit_tracked(
        &self,
        task: &T,
        options: TaskOptions,
    ) -> impl Future<Output = Result<Submitted, QueueError>> + Send + use<T> {
        let adding = self.new_task(task, options).map(|task| add_tracked(self.handle(), task));
        async move { adding?.await }
    }

    /// Looks up a task that was submitted with `submit_tracked`. The result says whether the task has
    /// finished and, if so, how.
    #[doc(hidden)]
    pub fn track(&self, id: Index) -> impl Future<Output = Result<Tracking, QueueError>> + Send + use<T> {
        self.handle().query(&Track { task: id }, Consistency::Linearizable).reply()
    }
}

/// Immediately submits a task whose outcome the queue keeps.
fn add_tracked(
    queue: &Handle<Queue>,
    (task, extras): FullTask,
) -> impl Future<Output = Result<Submitted, QueueError>> + Send + use<> {
    if extras.keep_ms > 0 {
        let command = AddKept::of(vec![(task, extras)]);
        return Either::Left(with_room(queue, move |queue| {
            let call = queue.command(&command);
            async move { Ok(call.await?.1.map_err(noted)?.pop().ok_or(ResourceError::Undecodable)?) }
        }));
    }
    let command = AddTracked { task, extras };
    Either::Right(with_room(queue, move |queue| {
        let call = queue.command(&command);
        async move { call.await?.1.map_err(noted) }
    }))
}

/// Drives `wait` in the background until the application polls the returned future. Otherwise, an outcome could
/// expire while the application awaits the outcomes of other tasks first.
fn in_background<F>(session: &dyn Session, wait: F) -> impl Future<Output = F::Output> + Send + use<F>
where
    F: Future<Output: Send> + Send + 'static,
{
    let wait = Arc::new(Mutex::new(Box::pin(maybe_done(wait))));
    let shared = wait.clone();
    let background = session.spawn(Box::pin(async move { shared.lock().await.as_mut().await }));
    async move {
        drop(background);
        let mut wait = wait.lock().await;
        wait.as_mut().await;
        wait.as_mut().take_output().expect("only this future takes the output")
    }
}

/// Waits until a tracked task has finished. Returns the reason if its outcome can't be read.
async fn outcome_of(queue: &Arc<Requests<Queue>>, task: Index) -> Result<Outcome, String> {
    if let Ok((_, Given::Outcome(outcome))) = queue.wait(&AwaitOutcome { task }, None).await {
        return Ok(outcome);
    }
    // The queue notifies only one caller, and none until an upgrade from 0.2.0 is finished, so poll instead.
    let handle = queue.handle();
    let mut pause = FIRST_PAUSE;
    loop {
        let read = |_, _| handle.query(&Track { task }, Consistency::Linearizable).reply();
        match queue.keep_waiting(Wait::Forever, read).await {
            Ok(Tracking::Ended(outcome)) => return Ok(outcome),
            Ok(Tracking::Pending) => {}
            Ok(Tracking::Untracked) => return Err("the queue no longer has it".into()),
            Err(Denied::Resource(ResourceError::Deleted)) => return Err("the queue was deleted".into()),
            Err(Denied::Resource(ResourceError::RecoveryBlocked(guards))) => {
                return Err(format!("the client can't recover until the application drops {guards}"));
            }
            Err(Denied::Resource(error)) if error.is_transient() && !handle.session().state().is_final() => {}
            Err(_) => return Err("the client lost its session or its access to the queue".into()),
        }
        let session = handle.session();
        session.sleep_until(session.now() + pause).await;
        pause = longer(pause);
    }
}
