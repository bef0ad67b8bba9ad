//! Submitting tasks, and their options.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::time::Duration;

use atomix_resource::grant::{Denied, Refusal};
use atomix_resource::{Call, Consistency, Handle, Index, ResourceError, limits};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::DistributedTaskQueue;
use crate::queue::error::QueueError;
use crate::queue::handle::encoded;
use crate::queue::op::{
    Add, AddTracked, BATCH_TASKS, Enqueue, Extras, Given, NewTask, Outcome, Rejected, Submit, Submitted,
    Track, Tracking,
};
use crate::queue::settings::milliseconds;
use crate::queue::state::Queue;

/// How a task is submitted. By default it is due at once, has the priority 0, and has no key and no group.
///
/// ```
/// use std::time::Duration;
/// # use atomix_collections::queue::TaskOptions;
/// let reminder = TaskOptions::new().delay(Duration::from_secs(3_600)).key("reminder/ada");
/// let update = TaskOptions::new().group("customer/7").header("traceparent", "00-4bf92f-00f067-01");
/// let indexing = TaskOptions::new().key("document/7").rerun();
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct TaskOptions {
    delay: Duration,
    priority: i8,
    key: Option<String>,
    is_rerun: bool,
    group: Option<String>,
    headers: BTreeMap<String, String>,
}

/// A task as the commands have it.
pub(in crate::queue::handle) type FullTask = (NewTask, Extras);

impl TaskOptions {
    /// Returns the default options.
    pub fn new() -> Self {
        Self::default()
    }

    /// No worker gets the task before this much time has passed. The time does not pass while the cluster has
    /// no leader.
    ///
    /// The later tasks of its [group](TaskOptions::group) wait too, and count as due meanwhile. So give a
    /// reminder no group, or one of its own.
    pub fn delay(self, delay: Duration) -> Self {
        TaskOptions { delay, ..self }
    }

    /// Of the tasks that are due, workers get those with the highest priority first. Among these, they get
    /// the one that was due first.
    pub fn priority(self, priority: i8) -> Self {
        TaskOptions { priority, ..self }
    }

    /// The task is not added while another one with this key waits or is in progress. A key has at most 1,024
    /// bytes.
    pub fn key(self, key: impl Into<String>) -> Self {
        TaskOptions { key: Some(key.into()), ..self }
    }

    /// If a worker has the task with this [key](TaskOptions::key), this task is added all the same, and runs after
    /// that one has ended. Use it if a task reads data that has just changed: the run in progress may have missed
    /// the change.
    ///
    /// If a task with the key waits, none is added. That task gets the new value, so the last run has the last
    /// data. It keeps its id, its options and its attempts.
    pub fn rerun(self) -> Self {
        TaskOptions { is_rerun: true, ..self }
    }

    /// The tasks of a group run one at a time, in the order of their submission. Groups take turns, so a large
    /// one does not starve the others. A name has at most 1,024 bytes.
    ///
    /// A task holds up its group until it is done, dead or cancelled, also during its delay and its backoff. A
    /// priority only orders it among other groups. A revived task runs before the later ones that have not had
    /// their turn.
    #[doc(alias = "fifo", alias = "partition")]
    pub fn group(self, group: impl Into<String>) -> Self {
        TaskOptions { group: Some(group.into()), ..self }
    }

    /// Sets a header, such as a trace context. The handler finds it in its
    /// [attempt](crate::queue::Attempt::header). The headers of a task have at most 16 KiB.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.insert(name.into(), value.into());
        self
    }

    pub(in crate::queue::handle) fn for_value(self, value: Bytes) -> Result<FullTask, QueueError> {
        let TaskOptions { delay, priority, key, is_rerun, group, headers } = self;
        let extras =
            Extras { group, headers: headers.into_iter().collect(), is_rerun: is_rerun && key.is_some() };
        let task = NewTask { value, delay_ms: milliseconds(delay), priority, key };
        extras.check(&task)?;
        Ok((task, extras))
    }
}

type EnqueueCall = Call<Result<Vec<Submitted>, Rejected>>;

/// # Submitting tasks
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Adds a task. Workers retry the task until one succeeds or no attempts are left, even if this client
    /// has exited. After its last attempt, a failed task stays in the queue as
    /// [dead](DistributedTaskQueue::revive).
    ///
    /// # Errors
    /// - [`QueueError::Full`] if the queue has reached its capacity.
    /// - [`ResourceError::Refused`] if a `T` can't be read back from its encoding.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn submit<Q>(&self, task: &Q) -> impl Future<Output = Result<(), QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.queue.push(task)
    }

    /// Prefer this to [`submit`](DistributedTaskQueue::submit) if the task needs options, such as a delay, a
    /// key or a group, or if you need its id.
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
    /// The same as for [`DistributedTaskQueue::submit`].
    pub fn submit_with<Q>(
        &self,
        task: &Q,
        options: TaskOptions,
    ) -> impl Future<Output = Result<Submitted, QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let task = self.new_task(task, options);
        let enqueuing = task.map(|task| add(self.handle(), vec![task]));
        async move { Ok(enqueuing?.await?.1?.pop().ok_or(ResourceError::Undecodable)?) }
    }

    /// Prefer this to [`submit`](DistributedTaskQueue::submit) for a batch of tasks. Adds the tasks in their
    /// order, and returns their ids.
    ///
    /// Up to 1,000 tasks with up to 512 KiB in all are one command, so the queue adds all of them or none. A
    /// larger batch takes several commands.
    ///
    /// # Errors
    /// The same as for [`DistributedTaskQueue::submit`]. [`ResourceError::PartlyDone`] if only some of
    /// several commands have failed.
    pub fn submit_all<I>(
        &self,
        tasks: I,
    ) -> impl Future<Output = Result<Vec<Submitted>, QueueError>> + Send + use<T, I>
    where
        I: IntoIterator<Item: Borrow<T>>,
    {
        self.enqueue(
            tasks.into_iter().map(|task| self.new_task::<T>(task.borrow(), TaskOptions::new())).collect(),
        )
    }

    /// Prefer this to [`submit_all`](DistributedTaskQueue::submit_all) if the tasks of a batch need options.
    ///
    /// # Errors
    /// The same as for [`DistributedTaskQueue::submit_all`].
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
        )
    }

    /// Prefer this to [`submit`](DistributedTaskQueue::submit) if the caller must wait for the outcome of the
    /// task. If the future is dropped, the task stays in the queue.
    ///
    /// # Errors
    /// The same as for [`DistributedTaskQueue::submit`]. If the session ends during the wait, the error's
    /// `is_unknown()` is true, and the task stays in the queue. The outcome is also unknown if the queue is
    /// deleted, because a worker may have done the task.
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

    /// Adds a task whose outcome the queue keeps, for a gateway's caller.
    #[doc(hidden)]
    pub fn submit_tracked(
        &self,
        task: &T,
        options: TaskOptions,
    ) -> impl Future<Output = Result<Submitted, QueueError>> + Send + use<T> {
        let task = self.new_task(task, options);
        let adding = task.map(|(task, extras)| self.handle().command(&AddTracked { task, extras }));
        async move { Ok(adding?.await?.1?) }
    }

    /// Returns whether a task of `submit_tracked` has ended, and how.
    #[doc(hidden)]
    pub fn track(&self, id: Index) -> impl Future<Output = Result<Tracking, QueueError>> + Send + use<T> {
        self.handle().query(&Track { task: id }, Consistency::Linearizable).reply()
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

    /// Immediately submits all commands that the tasks need.
    fn enqueue(
        &self,
        tasks: Result<Vec<FullTask>, QueueError>,
    ) -> impl Future<Output = Result<Vec<Submitted>, QueueError>> + Send + use<T> {
        let max_bytes = self.handle().session().command_bytes().min(limits::COMMAND_BYTES) / 2;
        let submit = |tasks: Vec<FullTask>| (tasks.len(), add(self.handle(), tasks));
        let commands = tasks.map(|tasks| batches(tasks, max_bytes).into_iter().map(submit).collect());
        async move { results(commands?).await }
    }
}

/// Immediately submits one command. Without extras, it is one that servers of 0.1.2 know too.
fn add(queue: &Handle<Queue>, tasks: Vec<FullTask>) -> EnqueueCall {
    if tasks.iter().all(|(_, extras)| extras.is_empty()) {
        queue.command(&Enqueue { tasks: tasks.into_iter().map(|(task, _)| task).collect() })
    } else {
        queue.command(&Add { tasks })
    }
}

/// Divides tasks among commands.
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

/// Waits for commands, each with its number of tasks.
async fn results(commands: Vec<(usize, EnqueueCall)>) -> Result<Vec<Submitted>, QueueError> {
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
    match failed {
        None => Ok(submitted),
        Some((_, error)) if submitted.is_empty() && error.is_not_done() != is_any_unknown => Err(error),
        Some((first, error)) => {
            let text = format!(
                "the first {first} of {position} tasks were submitted, and later ones may be: {error}"
            );
            Err(ResourceError::PartlyDone(text).into())
        }
    }
}
