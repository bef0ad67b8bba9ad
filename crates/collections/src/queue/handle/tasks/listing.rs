//! Looking at the tasks of a queue.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use atomix_resource::{Consistency, Index, ResourceError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DistributedTaskQueue, status};
use crate::legacy;
use crate::queue::error::QueueError;
use crate::queue::handle::read;
use crate::queue::handle::schedule::wall_clock::{WallTime, from_millis};
use crate::queue::op::{
    AttemptEnd, Count, Extras, FindExtras, Inspection, ListExtras, Returned, Selector, Summary, TaskCounts,
    TaskState,
};

/// A task, and what has happened to it.
#[derive(Debug)]
#[non_exhaustive]
pub struct TaskInfo<T> {
    /// Names the task. Later tasks have greater ids.
    pub id: Index,
    /// Whether the task waits, is in progress, or is dead.
    pub state: TaskState,
    /// The task, unless it does not decode.
    pub task: Result<T, QueueError>,
    /// Time since it was submitted. `None` if no client of this version had opened the task queue by then.
    pub age: Option<Duration>,
    /// Time until a waiting task is due.
    pub delay: Duration,
    /// How long its worker has had it. A waiting task has such a time while its late worker goes on.
    pub running_for: Option<Duration>,
    /// Attempts so far, including one that is in progress.
    pub attempts: u32,
    /// Why the task last returned to the queue.
    pub returned: Option<Returned>,
    /// Its last five errors, oldest first.
    pub errors: Vec<AttemptError>,
    /// Whether it waits because a worker could not decode it. The last error has the reason.
    pub is_unreadable: bool,
    /// Its priority.
    pub priority: i8,
    /// Its key.
    pub key: Option<String>,
    /// The tick of the schedule that has made it.
    pub tick: Option<WallTime>,
    /// Its group.
    pub group: Option<String>,
    /// Its headers.
    pub headers: BTreeMap<String, String>,
}

/// Why an attempt has not done its task. It displays as its text.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AttemptError {
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// Time since the attempt has ended.
    pub age: Duration,
    /// How the attempt has ended.
    pub reason: Returned,
    /// The handler's error, or a description of the reason. Above 1,024 bytes, its middle is left out.
    pub text: String,
}

impl fmt::Display for AttemptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl AttemptError {
    fn new((age_ms, AttemptEnd { attempt, reason, text }): (u64, AttemptEnd)) -> Self {
        let text = match reason {
            Returned::TooSlow => {
                "the attempt took longer than the patience or the time limit of the queue".into()
            }
            Returned::SessionEnded => "the session of the worker has ended".into(),
            Returned::GivenBack if text.is_empty() => {
                "the worker was dropped or closed once more while it had the task".into()
            }
            _ => text,
        };
        AttemptError { attempt, age: Duration::from_millis(age_ms), reason, text }
    }
}

impl<T: DeserializeOwned> TaskInfo<T> {
    fn new((summary, extras): (Summary, Extras)) -> Self {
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
            priority: summary.priority,
            key: summary.key,
            tick: summary.tick.map(from_millis),
            group: extras.group,
            headers: extras.headers.into_iter().collect(),
        }
    }
}

/// # Listing and counting tasks
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Returns one page of the tasks in a state, by their ids. For the next page, pass the last id as
    /// `after`. An empty page is the last.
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
        let handle = self.handle().clone();
        async move {
            let tasks = match list.await {
                Err(ResourceError::NotUnderstood { .. }) => {
                    Box::pin(legacy::queue::list(&handle, state, after)).await?
                }
                listed => listed?.1,
            };
            Ok(tasks.into_iter().map(TaskInfo::new).collect())
        }
    }

    /// Returns the task with an id. `None` after it was done or removed.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn get(
        &self,
        id: Index,
    ) -> impl Future<Output = Result<Option<TaskInfo<T>>, QueueError>> + Send + use<T> {
        self.find(Selector::Id(id))
    }

    /// Returns the task with a key that waits or is in progress.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn get_by_key(
        &self,
        key: &str,
    ) -> impl Future<Output = Result<Option<TaskInfo<T>>, QueueError>> + Send + use<T> {
        self.find(Selector::Key(key.into()))
    }

    /// Counts the tasks by what they wait for. The cost grows with the number of delayed and unreadable
    /// tasks.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn counts(&self) -> impl Future<Output = Result<TaskCounts, QueueError>> + Send + use<T> {
        self.handle().query(&Count {}, Consistency::Linearizable).reply()
    }

    /// Returns how long the oldest waiting task has been due. Zero if none is due, or while a server has an earlier
    /// version.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn longest_wait(&self) -> impl Future<Output = Result<Duration, QueueError>> + Send + use<T> {
        let status = status(self.handle());
        async move { Ok(Duration::from_millis(status.await?.longest_wait_ms)) }
    }

    /// Prefer this to [`counts`](DistributedTaskQueue::counts) to read the settings, or to poll a large queue
    /// often. Returns the settings, and the numbers of waiting, running and dead tasks, at a constant cost.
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
        let find = self.handle().query(&FindExtras { task: task.clone() }, Consistency::Linearizable);
        let handle = self.handle().clone();
        async move {
            let found = match find.await {
                Err(ResourceError::NotUnderstood { .. }) => {
                    Box::pin(legacy::queue::find(&handle, task)).await?
                }
                found => found?.1,
            };
            Ok(found.map(TaskInfo::new))
        }
    }
}
