//! The methods that list, look up and count the tasks in a queue.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use atomix_resource::{Consistency, Handle, Index, ResourceError};
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};

use super::{DistributedTaskQueue, status};
use crate::queue::Queue;
use crate::queue::error::QueueError;
use crate::queue::handle::read;
use crate::queue::handle::schedule::wall_clock::{WallTime, from_millis};
use crate::queue::op::{
    Aborted, AttemptEnd, Count, Extras, FindExtras, GroupInfo, Inspection, ListExtras, ListGroups, Returned,
    Selector, Summary, TaskCounts, TaskState,
};

/// A task in a queue, along with its current state, options and recent errors.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct TaskInfo<T> {
    /// The task's ID. Tasks that were submitted later have higher IDs.
    pub id: Index,
    /// Whether the task is waiting, in progress or dead.
    pub state: TaskState,
    /// The task's value, or an error if the value can't be decoded as a `T`.
    #[serde(serialize_with = "serialize_task", bound = "T: Serialize")]
    pub task: Result<T, QueueError>,
    /// The time since the task was submitted.
    ///
    /// This is `None` if the task was added before any client used the queue as a task queue.
    pub age: Option<Duration>,
    /// The time remaining until the task is due. This is zero if the task is already due or isn't waiting.
    pub delay: Duration,
    /// How long the task's current worker has had it, or `None` if no worker has it.
    ///
    /// A waiting task can have a value here too, if its visibility timeout expired but the handler is still
    /// running.
    pub running_for: Option<Duration>,
    /// The number of attempts so far, including one that is in progress.
    pub attempts: u32,
    /// The reason why the task last returned to the queue, or `None` if it never did.
    pub returned: Option<Returned>,
    /// The task's most recent errors, oldest first. The queue keeps up to five.
    pub errors: Vec<AttemptError>,
    /// Whether the task is waiting because a worker couldn't decode it. If so, the last entry in `errors`
    /// explains why.
    pub is_unreadable: bool,
    /// Whether the task was [aborted](DistributedTaskQueue::abort), and is only in progress until its worker
    /// stops. This is always `false` until all servers run Atomix 0.3.0 and their upgrade is finished.
    pub is_aborted: bool,
    /// The task's priority.
    pub priority: i8,
    /// The task's deduplication key, if it has one.
    pub key: Option<String>,
    /// The time at which the task was scheduled to run, or `None` if it wasn't submitted by a schedule.
    pub tick: Option<WallTime>,
    /// The name of the task's group, if it has one.
    pub group: Option<String>,
    /// The task's headers, by name.
    pub headers: BTreeMap<String, String>,
}

/// Serializes a task as a `Result` whose error is the message, so that one unreadable task doesn't fail a
/// whole list.
pub(super) fn serialize_task<T: Serialize, S: Serializer>(
    task: &Result<T, QueueError>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    task.as_ref().map_err(QueueError::to_string).serialize(serializer)
}

/// A record of why an attempt didn't complete its task. Its `Display` output is the `text` field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct AttemptError {
    /// The number of the attempt, starting at 1.
    pub attempt: u32,
    /// The time since the attempt ended.
    pub age: Duration,
    /// How the attempt ended.
    pub reason: Returned,
    /// The handler's error message, or a description of `reason` if the handler didn't report an error. A
    /// message longer than 1,024 bytes is shortened by removing its middle.
    pub text: String,
}

impl fmt::Display for AttemptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl AttemptError {
    pub(super) fn new((age_ms, end): (u64, AttemptEnd)) -> Self {
        let AttemptEnd { attempt, reason, .. } = end;
        AttemptError { attempt, age: Duration::from_millis(age_ms), reason, text: error_text(end) }
    }
}

/// Returns the handler's error message, or describes how the attempt ended if the handler reported none.
pub(super) fn error_text(AttemptEnd { reason, text, .. }: AttemptEnd) -> String {
    match reason {
        Returned::TooSlow => {
            "the attempt exceeded the queue's visibility timeout (patience) or time limit".into()
        }
        Returned::SessionEnded => "the worker's session ended".into(),
        Returned::GivenBack if text.is_empty() => {
            "a worker was again dropped or closed while it was running the task".into()
        }
        _ => text,
    }
}

impl<T: DeserializeOwned> TaskInfo<T> {
    fn new((summary, extras): (Summary, Extras), aborted: &[Index]) -> Self {
        TaskInfo {
            id: summary.id,
            state: summary.state,
            task: read(&summary.item.value),
            age: summary.age_ms.map(Duration::from_millis),
            delay: Duration::from_millis(summary.delay_ms),
            running_for: summary.running_ms.map(Duration::from_millis),
            attempts: summary.item.attempts,
            returned: summary.item.returned,
            errors: summary.errors.into_iter().map(AttemptError::new).collect(),
            is_unreadable: summary.is_unreadable,
            is_aborted: aborted.binary_search(&summary.id).is_ok(),
            priority: summary.priority,
            key: summary.key,
            tick: summary.tick.map(from_millis),
            group: extras.group,
            headers: extras.headers.into_iter().collect(),
        }
    }
}

/// Converts the tasks that a query found, which are ordered by ID, and finds out which of them were aborted.
async fn described<T: DeserializeOwned>(
    queue: &Handle<Queue>,
    found: Vec<(Summary, Extras)>,
) -> Result<Vec<TaskInfo<T>>, QueueError> {
    let aborted = match &found[..] {
        [(first, _), ..] if first.state == TaskState::InHand => {
            let range = Aborted { first: first.id, last: found[found.len() - 1].0.id };
            match queue.query(&range, Consistency::Linearizable).await {
                // The cluster's upgrade isn't finished.
                Err(ResourceError::NotUnderstood { .. }) => Vec::new(),
                aborted => aborted?.1,
            }
        }
        _ => Vec::new(),
    };
    Ok(found.into_iter().map(|task| TaskInfo::new(task, &aborted)).collect())
}

/// # Listing and counting tasks
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Returns one page of the tasks that are in the given state, ordered by ID.
    ///
    /// Pass `None` as `after` to get the first page. To get the next page, pass the ID of the last task that
    /// you received. An empty page means that there are no more tasks.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::{Failure, QueueSettings, TaskState};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", QueueSettings::default()).await?;
    /// mails.submit("ada@example").await?;
    /// mails.take().await?.fail(Failure::permanent("no such domain")).await?;
    /// let dead = mails.list(TaskState::Dead, None).await?;
    /// assert_eq!(dead[0].errors[0].text, "no such domain");
    /// assert!(mails.list(TaskState::Dead, Some(dead[0].id)).await?.is_empty());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn list(
        &self,
        state: TaskState,
        after: Option<Index>,
    ) -> impl Future<Output = Result<Vec<TaskInfo<T>>, QueueError>> + Send + use<T> {
        let after = after.unwrap_or(Index::ZERO);
        let list = self.handle().query(&ListExtras { state, after }, Consistency::Linearizable);
        let queue = self.handle().clone();
        async move { described(&queue, list.await?.1).await }
    }

    /// Returns the task with the given ID, or `None` if it isn't in the queue, for example because it was
    /// completed or removed.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn get(
        &self,
        id: Index,
    ) -> impl Future<Output = Result<Option<TaskInfo<T>>, QueueError>> + Send + use<T> {
        self.find(Selector::Id(id))
    }

    /// Returns the waiting or in-progress task that has the given deduplication key, or `None` if there is no
    /// such task. This method doesn't find dead tasks, because a dead task gives up its key.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn get_by_key(
        &self,
        key: &str,
    ) -> impl Future<Output = Result<Option<TaskInfo<T>>, QueueError>> + Send + use<T> {
        self.find(Selector::Key(key.into()))
    }

    /// Returns the numbers of tasks that are due, delayed, unreadable, in progress and dead.
    ///
    /// This call doesn't scan the tasks, so you can poll it even on a large queue. To get the queue's
    /// settings, use [`inspect`](DistributedTaskQueue::inspect).
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn counts(&self) -> impl Future<Output = Result<TaskCounts, QueueError>> + Send + use<T> {
        self.handle().query(&Count {}, Consistency::Linearizable).reply()
    }

    /// Returns one page of the [groups](super::TaskOptions::group) that have unfinished tasks, in an arbitrary but
    /// stable order.
    ///
    /// Pass `None` as `after` to get the first page. To get the next page, pass the name of the last group that
    /// you received. An empty page means that there are no more groups.
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedTaskQueue::status`].
    pub fn groups(
        &self,
        after: Option<&str>,
    ) -> impl Future<Output = Result<Vec<GroupInfo>, QueueError>> + Send + use<T> {
        self.handle()
            .query(&ListGroups { after: after.map(str::to_owned) }, Consistency::Linearizable)
            .reply()
    }

    /// Returns how long the oldest waiting task has waited since it became due.
    ///
    /// The result is zero if no task is due. In a queue with task groups, the result can be too low, because
    /// the queue checks only some of the tasks that had to wait for their group.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn longest_wait(&self) -> impl Future<Output = Result<Duration, QueueError>> + Send + use<T> {
        let status = status(self.handle());
        async move { Ok(Duration::from_millis(status.await?.longest_wait_ms)) }
    }

    /// Returns the queue's settings and the numbers of tasks that are waiting, in progress and dead.
    ///
    /// This call doesn't scan the whole queue, so you can poll it even on a large one. To find out why tasks
    /// are waiting, use [`counts`](DistributedTaskQueue::counts).
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn inspect(&self) -> impl Future<Output = Result<Inspection, QueueError>> + Send + use<T> {
        self.queue.inspect()
    }

    fn find(
        &self,
        task: Selector,
    ) -> impl Future<Output = Result<Option<TaskInfo<T>>, QueueError>> + Send + use<T> {
        let find = self.handle().query(&FindExtras { task }, Consistency::Linearizable);
        let queue = self.handle().clone();
        async move { Ok(described(&queue, Vec::from_iter(find.await?.1)).await?.pop()) }
    }
}
