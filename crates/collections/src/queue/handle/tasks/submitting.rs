//! The methods that submit tasks.

use std::borrow::Borrow;

use atomix_resource::{Call, Handle, ResourceError, limits};
use futures_util::TryFutureExt;
use futures_util::future::Either;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DistributedTaskQueue, FullTask, TaskOptions};
use crate::queue::error::QueueError;
use crate::queue::handle::capacity::{Demand, Oversized};
use crate::queue::handle::encoded;
use crate::queue::handle::traces::Submission;
use crate::queue::handle::worker::rejections::noted;
use crate::queue::handle::worker::room::with_room;
use crate::queue::op::{Add, AddKept, BATCH_TASKS, Enqueue, NewTask, Rejected, Submitted};
use crate::queue::state::Queue;

type EnqueueCall = Call<Result<Vec<Submitted>, Rejected>>;

/// # Submitting tasks
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Submits a task for a worker to run.
    ///
    /// Workers retry the task until it succeeds or has no attempts left, even if this client exits. If its
    /// last attempt fails, the task remains in the queue as a dead task, which you can
    /// [revive](DistributedTaskQueue::revive).
    ///
    /// # Submitting from a handler
    ///
    /// A handler that fails because a queue is full runs again from the top, and repeats its earlier
    /// submissions. Once a [worker's](crate::queue::Worker) handler has submitted something, its later
    /// submissions therefore wait for free space, for up to the client's operation timeout (or 30 seconds if
    /// there is none). They don't wait on the handler's own queue, in a transaction, or once the worker is
    /// shutting down. They also give up after three quarters of the attempt's time limit or visibility
    /// timeout, so that the task is postponed instead of timing out. A submission that waits can be
    /// overtaken, so await each one if their order matters.
    ///
    /// # Errors
    /// - Returns [`QueueError::Full`] if the queue has reached its capacity.
    /// - Returns [`ResourceError::Refused`] if the encoded task can't be decoded again as a `T`.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn submit<Q>(&self, task: &Q) -> impl Future<Output = Result<(), QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let submission = Submission::start(self.handle());
        // A task without headers can use a smaller command.
        if submission.has_headers() {
            Either::Left(Box::pin(self.add(submission, self.new_task(task, TaskOptions::new())).map_ok(drop)))
        } else {
            Either::Right(submission.end_with(self.queue.push(task), |()| None))
        }
    }

    /// Submits a task with options, such as a delay, a deduplication key or a task group, and returns its ID.
    ///
    /// If another task with the same key is waiting or in progress, nothing is added (unless you use
    /// [`TaskOptions::rerun`]). The result then has the existing task's ID, and its `is_new` field is
    /// `false`.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::{QueueSettings, TaskOptions};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let reports: DistributedTaskQueue<u32> = DistributedTaskQueue::open(&session, "/reports", QueueSettings::default()).await?;
    /// let first = reports.submit_with(&7, TaskOptions::new().key("customer/7").priority(1)).await?;
    /// let second = reports.submit_with(&7, TaskOptions::new().key("customer/7")).await?;
    /// assert!(first.is_new && !second.is_new && second.id == first.id);
    /// assert!(reports.cancel(first.id).await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedTaskQueue::submit`]. It also fails if the key, the
    /// group name or the headers exceed their size limits.
    pub fn submit_with<Q>(
        &self,
        task: &Q,
        options: TaskOptions,
    ) -> impl Future<Output = Result<Submitted, QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.add(Submission::start(self.handle()), self.new_task(task, options))
    }

    /// Immediately submits one task.
    fn add(
        &self,
        submission: Submission,
        task: Result<FullTask, QueueError>,
    ) -> impl Future<Output = Result<Submitted, QueueError>> + Send + use<T> {
        let enqueuing = task.map(|task| {
            let batch = Batch::new(vec![submission.with_headers(task)]);
            with_room(self.handle(), move |queue| {
                let call = batch.send(queue);
                async move { call.await?.1.map_err(noted) }
            })
        });
        let adding = async move { Ok(enqueuing?.await?.pop().ok_or(ResourceError::Undecodable)?) };
        submission.end_with(adding, |added: &Submitted| Some(added.id))
    }

    /// Submits a batch of tasks, and returns their IDs. The tasks are added in the order in which you pass
    /// them.
    ///
    /// A batch of up to 1,000 tasks and 512 KiB is sent as one command, so the queue adds either all of its
    /// tasks or none. A larger batch is split into several commands, and isn't atomic.
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedTaskQueue::submit`]. It returns
    /// [`ResourceError::PartlyDone`] if the batch was split and only some of the commands failed.
    ///
    /// A batch that is larger than the queue's capacity also fails with [`QueueError::Full`], but retrying it
    /// won't help. The client logs a warning that says so. If a task handler fails with this error, the
    /// attempt counts, and the task's error includes the explanation.
    pub fn submit_all<I>(
        &self,
        tasks: I,
    ) -> impl Future<Output = Result<Vec<Submitted>, QueueError>> + Send + use<T, I>
    where
        I: IntoIterator<Item: Borrow<T>>,
    {
        self.enqueue(
            tasks.into_iter().map(|task| self.new_task::<T>(task.borrow(), TaskOptions::new())).collect(),
            reported_as_full,
        )
    }

    /// Submits a batch of tasks, each with its own options, and returns their IDs.
    ///
    /// A large batch is split into several commands, as described for
    /// [`submit_all`](DistributedTaskQueue::submit_all).
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedTaskQueue::submit_all`]. It also fails if a task's
    /// key, group name or headers exceed their size limits.
    pub fn submit_all_with<I, B>(
        &self,
        tasks: I,
    ) -> impl Future<Output = Result<Vec<Submitted>, QueueError>> + Send + use<T, I, B>
    where
        I: IntoIterator<Item = (B, TaskOptions)>,
        B: Borrow<T>,
    {
        self.enqueue(
            tasks.into_iter().map(|(task, options)| self.new_task::<T>(task.borrow(), options)).collect(),
            reported_as_full,
        )
    }

    /// Like [`submit_all_with`](DistributedTaskQueue::submit_all_with), but returns a descriptive error
    /// instead of [`QueueError::Full`] if the batch can never fit.
    ///
    /// The `atomix` command uses this method.
    #[doc(hidden)]
    pub fn submit_all_explained(
        &self,
        tasks: &[(T, TaskOptions)],
    ) -> impl Future<Output = Result<Vec<Submitted>, QueueError>> + Send + use<T> {
        self.enqueue(
            tasks.iter().map(|(task, options)| self.new_task(task, options.clone())).collect(),
            |_, oversized| ResourceError::Declined(format!("not done: {oversized}").into()).into(),
        )
    }

    pub(in crate::queue::handle) fn new_task<Q>(
        &self,
        task: &Q,
        options: TaskOptions,
    ) -> Result<FullTask, QueueError>
    where
        Q: Serialize + ?Sized,
    {
        options.for_value(encoded::<T, Q>(self.handle(), task)?)
    }

    /// Splits the tasks into batches, and immediately submits a command for each one. `on_oversized` creates
    /// the error for tasks that can never fit into the queue.
    fn enqueue(
        &self,
        tasks: Result<Vec<FullTask>, QueueError>,
        on_oversized: fn(&Handle<Queue>, Oversized) -> QueueError,
    ) -> impl Future<Output = Result<Vec<Submitted>, QueueError>> + Send + use<T> {
        let max_bytes = self.handle().session().command_bytes().min(limits::COMMAND_BYTES) / 2;
        let mut demand = Demand::default();
        tasks.iter().flatten().for_each(|(task, _)| demand.add(task));
        let (places, competes) = (demand.task_count(), demand.competes_with_handler(self.handle()));
        let submission = Submission::start(self.handle());
        let enqueuing = tasks.map(|tasks| {
            submission.note_batch(tasks.len());
            // Add the trace's headers only after splitting, so that they can't make a batch lose its atomicity.
            let mut batches = batches(tasks, max_bytes);
            batches.iter_mut().for_each(|batch| submission.add_headers(batch));
            let batches = Vec::from_iter(batches.into_iter().map(Batch::new));
            with_room(self.handle(), move |queue| {
                let commands = batches.iter().map(|batch| (batch.len(), batch.send(queue))).collect();
                let queue = queue.clone();
                async move {
                    let Interruption { error, progress } = match results(commands).await {
                        Ok(submitted) => return Ok(submitted),
                        Err(interruption) => interruption,
                    };
                    let oversized = match error {
                        QueueError::Full => Box::pin(Oversized::check(&queue, places, competes)).await,
                        _ => None,
                    };
                    Err(match (progress, oversized) {
                        (None, None) => error,
                        (None, Some(oversized)) => on_oversized(&queue, oversized),
                        (Some(progress), None) => error.after_steps(&progress),
                        (Some(progress), Some(oversized)) => {
                            ResourceError::PartlyDone(format!("{progress}: {oversized}").into()).into()
                        }
                    })
                }
            })
        });
        submission.end_with(async move { enqueuing?.await }, |_| None)
    }
}

/// Logs why an oversized batch was rejected. The error itself must remain [`QueueError::Full`], because
/// applications match on it.
fn reported_as_full(queue: &Handle<Queue>, oversized: Oversized) -> QueueError {
    tracing::warn!(queue = queue.path(), "{oversized}");
    QueueError::Full
}

/// The first error among the commands of a batch.
struct Interruption {
    error: QueueError,
    /// A message that says how many tasks were submitted, or `None` if `error` applies to the whole batch.
    progress: Option<String>,
}

/// The command that adds one batch of tasks. If no task has extras, this is `Enqueue`, which is smaller.
enum Batch {
    Plain(Enqueue),
    WithExtras(Add),
    Kept(AddKept),
}

impl Batch {
    fn new(tasks: Vec<FullTask>) -> Self {
        if tasks.iter().all(|(_, extras)| extras.is_empty()) {
            Batch::Plain(Enqueue { tasks: tasks.into_iter().map(|(task, _)| task).collect() })
        } else if tasks.iter().any(|(_, extras)| extras.keep_ms > 0) {
            Batch::Kept(AddKept::of(tasks))
        } else {
            Batch::WithExtras(Add { tasks })
        }
    }

    fn len(&self) -> usize {
        match self {
            Batch::Plain(command) => command.tasks.len(),
            Batch::WithExtras(command) => command.tasks.len(),
            Batch::Kept(command) => command.tasks.len(),
        }
    }

    fn send(&self, queue: &Handle<Queue>) -> EnqueueCall {
        match self {
            Batch::Plain(command) => queue.command(command),
            Batch::WithExtras(command) => queue.command(command),
            Batch::Kept(command) => queue.command(command),
        }
    }
}

/// Splits tasks into batches that each fit in one command, preserving their order.
fn batches(tasks: Vec<FullTask>, max_bytes: usize) -> Vec<Vec<FullTask>> {
    let mut batches = Vec::<Vec<FullTask>>::new();
    let mut bytes = 0;
    for task in tasks {
        let (NewTask { value, key, .. }, extras) = &task;
        let size = value.len() + key.as_ref().map_or(0, String::len) + extras.bytes();
        match batches.last_mut().filter(|last| last.len() < BATCH_TASKS && bytes + size <= max_bytes) {
            Some(last) => {
                last.push(task);
                bytes += size;
            }
            None => {
                batches.push(vec![task]);
                bytes = size;
            }
        }
    }
    batches
}

/// Waits for the responses to all of a submission's commands. Each command is paired with its number of
/// tasks.
async fn results(commands: Vec<(usize, EnqueueCall)>) -> Result<Vec<Submitted>, Interruption> {
    let mut submitted = Vec::new();
    let mut failed = None::<(usize, QueueError)>;
    let mut position = 0;
    let mut is_any_unknown = false;
    for (tasks, command) in commands {
        match command.reply::<QueueError>().await.and_then(|reply| Ok(reply?)) {
            Ok(ids) => submitted.extend(ids),
            Err(error) => {
                is_any_unknown |= !error.is_not_done();
                failed.get_or_insert((position, error));
            }
        }
        position += tasks;
    }
    let Some((first, error)) = failed else { return Ok(submitted) };
    let is_whole_story = submitted.is_empty() && error.is_not_done() != is_any_unknown;
    let progress = (!is_whole_story).then(|| {
        format!(
            "the first {first} of {position} tasks were submitted, and some of the others may also have \
            been submitted"
        )
    });
    Err(Interruption { error, progress })
}
