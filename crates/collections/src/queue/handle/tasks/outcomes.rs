//! The methods that submit a task and wait for its outcome.

use std::borrow::Borrow;
use std::time::Duration;

use atomix_resource::grant::{Denied, Refusal};
use atomix_resource::{Consistency, Handle, Index, ResourceError};
use futures_util::future::Either;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DistributedTaskQueue, FullTask, TaskOptions};
use crate::queue::error::QueueError;
use crate::queue::handle::encoded;
use crate::queue::handle::traces::Submission;
use crate::queue::handle::worker::rejections::noted;
use crate::queue::handle::worker::room::with_room;
use crate::queue::op::{AddTracked, Given, Outcome, Submit, Submitted, Track, Tracking};
use crate::queue::state::Queue;

/// The first delay between two reads of an outcome. The delay then grows, so that a short task is noticed
/// quickly and a long one causes little load.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// # Waiting for a task's outcome
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Submits a task, waits until it is complete, dead or removed, and returns that outcome.
    ///
    /// If you drop the future, the task remains in the queue. If a [trace hook](crate::queue::set_trace_hooks)
    /// adds headers to the task, this method waits in the same way as
    /// [`submit_and_wait_with`](Self::submit_and_wait_with).
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedTaskQueue::submit`]. In addition, it returns an
    /// error whose `is_unknown()` is true in these cases:
    ///
    /// - The session ended during the wait. The task remains in the queue.
    /// - The queue was deleted during the wait. A worker may already have run the task.
    pub fn submit_and_wait<Q>(
        &self,
        task: &Q,
    ) -> impl Future<Output = Result<Outcome, QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let submission = Submission::start(self.handle());
        // `Submit` can't carry headers.
        if submission.has_headers() {
            return Either::Left(Box::pin(
                self.add_and_wait(submission, self.new_task(task, TaskOptions::new())),
            ));
        }
        let requests = self.requests().clone();
        let submitting = encoded::<T, Q>(self.handle(), task).map(|value| {
            let command = Submit { value };
            with_room(self.handle(), move |_| {
                let submit = requests.pass(&command, None);
                async move {
                    match submit.await {
                        Ok((_, Given::Outcome(outcome))) => Ok(outcome),
                        Ok((_, Given::Item(_))) => Err(ResourceError::Undecodable.into()),
                        // The queue sends this rejection only after it added the task, so the effect is
                        // unknown.
                        Err(Denied::Refused(Refusal::Deleted)) => {
                            let reason =
                                "the queue was deleted, but a worker may have already received the task";
                            Err(ResourceError::Unknown(reason.into()).into())
                        }
                        Err(denied) => Err(noted(denied)),
                    }
                }
            })
        });
        Either::Right(submission.end_with(async move { submitting?.await }, |_| None))
    }

    /// Submits a task with options, such as a deduplication key or a task group, waits until it is complete,
    /// dead or removed, and returns that outcome.
    ///
    /// If the task is a duplicate, this method waits for the existing task with the same key, so any number
    /// of callers can share one run. The client polls for the outcome, and can notice it up to half a second
    /// late. If the client recovers from a lost session, the wait continues. If you drop the future, the task
    /// remains in the queue.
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
        self.add_and_wait(Submission::start(self.handle()), self.new_task(task, options))
    }

    fn add_and_wait(
        &self,
        submission: Submission,
        task: Result<FullTask, QueueError>,
    ) -> impl Future<Output = Result<Outcome, QueueError>> + Send + use<T> {
        let queue = self.handle().clone();
        let adding = task.map(|task| add_tracked(&queue, submission.with_headers(task)));
        async move {
            let id = submission.end_with(async move { adding?.await }, |added| Some(added.id)).await?.id;
            outcome_of(&queue, id).await.map_err(|cause| {
                let reason =
                    format!("task {id} was submitted, but its outcome can't be read, because {cause}");
                ResourceError::Unknown(reason.into()).into()
            })
        }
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
    let command = AddTracked { task, extras };
    with_room(queue, move |queue| {
        let call = queue.command(&command);
        async move { call.await?.1.map_err(noted) }
    })
}

/// Reads the outcome of a tracked task until the task has finished. Returns the reason if that is impossible.
async fn outcome_of(queue: &Handle<Queue>, task: Index) -> Result<Outcome, String> {
    let mut pause = FIRST_PAUSE;
    loop {
        let session = queue.session();
        session.sleep_until(session.now() + pause).await;
        pause = (pause + pause / 2).min(LONGEST_PAUSE);
        match queue.retry(|| queue.query(&Track { task }, Consistency::Linearizable)).await {
            Ok((_, Tracking::Ended(outcome))) => return Ok(outcome),
            Ok((_, Tracking::Pending)) => {}
            Ok((_, Tracking::Untracked)) => return Err("the queue no longer has it".into()),
            Err(ResourceError::Deleted) => return Err("the queue was deleted".into()),
            Err(_) => return Err("the client lost its session or its access to the queue".into()),
        }
    }
}
