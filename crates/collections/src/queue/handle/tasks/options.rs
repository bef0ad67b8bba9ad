//! The options that a task can have.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::queue::error::QueueError;
use crate::queue::op::{Extras, NewTask};
use crate::queue::settings::milliseconds;

/// Options for submitting a task, such as a delay, a priority, a deduplication key or a task group.
///
/// By default, a task is due immediately, has priority 0, and has no key, group or headers.
///
/// ```
/// use std::time::Duration;
/// # use atomix_collections::queue::TaskOptions;
/// let reminder = TaskOptions::new().delay(Duration::from_secs(3_600)).key("reminder/ada");
/// let update = TaskOptions::new().group("customer/7").header("locale", "de");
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
    keep_result: Duration,
}

/// A task together with its `Extras` (group, headers and rerun flag), as it is sent in commands.
pub(in crate::queue::handle) type FullTask = (NewTask, Extras);

impl TaskOptions {
    /// Creates the default options.
    pub fn new() -> Self {
        Self::default()
    }

    /// Delays the task, so that no worker receives it until `delay` has elapsed.
    ///
    /// The delay is measured in cluster time, which doesn't advance while the cluster has no leader.
    ///
    /// A delayed task also holds up the later tasks in its [group](TaskOptions::group), although the queue
    /// counts those tasks as due. You should therefore submit a task with a long delay, such as a reminder,
    /// without a group or in a separate one.
    pub fn delay(self, delay: Duration) -> Self {
        TaskOptions { delay, ..self }
    }

    /// Sets the task's priority. The default is 0.
    ///
    /// Among the tasks that are due, workers receive those with the highest priority first. Tasks with the
    /// same priority are normally delivered in the order in which they became due. A task in a
    /// [group](TaskOptions::group) takes its place in that order only once the earlier tasks in the group
    /// have finished.
    pub fn priority(self, priority: i8) -> Self {
        TaskOptions { priority, ..self }
    }

    /// Sets a deduplication key, so that the task isn't added if another task with the same key is waiting or
    /// in progress.
    ///
    /// The key becomes available again once its task is complete, dead or canceled. A key can be up to 1,024
    /// bytes long.
    pub fn key(self, key: impl Into<String>) -> Self {
        TaskOptions { key: Some(key.into()), ..self }
    }

    /// Queues the task even if another task with the same [key](TaskOptions::key) is already in progress.
    ///
    /// Use this option when the task processes data that just changed, because the run in progress may have
    /// missed the change. The new task is added despite the duplicate key, and starts after the current task
    /// is finished.
    ///
    /// If a task with the same key is already waiting, no new task is added. Instead, the waiting task's
    /// value is replaced with the new one, so that the last run uses the latest data. The task gets the
    /// earlier of the two due times and the higher of the two priorities, and keeps its ID, other options and
    /// attempt count. However, a task that has already run keeps its due time, so a rerun can't cut a backoff
    /// short. A task whose handler is still running after its visibility timeout is treated as in progress
    /// here, and so is a task that has begun a [step](crate::queue::Attempt::step).
    ///
    /// This option has no effect on a task without a key.
    pub fn rerun(self) -> Self {
        TaskOptions { is_rerun: true, ..self }
    }

    /// Puts the task in a task group. The tasks in a group run one at a time, in the order in which they were
    /// submitted, unless the queue [allows more](crate::queue::QueueSettings::group_concurrency).
    ///
    /// Groups take turns, so a large group doesn't starve the others. A group name can be up to 1,024 bytes
    /// long.
    ///
    /// A task holds up the rest of its group until it is complete, dead or canceled, even while it is waiting
    /// out a delay or backoff. A priority orders the task only relative to tasks outside its group. If you
    /// revive a dead task, it runs before the later tasks in its group that haven't started yet.
    #[doc(alias = "fifo", alias = "partition")]
    pub fn group(self, group: impl Into<String>) -> Self {
        TaskOptions { group: Some(group.into()), ..self }
    }

    /// Attaches a header to the task. The handler can read it with
    /// [`Attempt::header`](crate::queue::Attempt::header).
    ///
    /// Setting the same name again replaces the value. The headers of one task are limited to 16 KiB in
    /// total.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.insert(name.into(), value.into());
        self
    }

    /// Makes the queue keep the task's [result](crate::DistributedTaskQueue::result) for `time` after the task
    /// has finished.
    ///
    /// If the [queue](crate::queue::QueueSettings::keep_results) or a duplicate submission asks for a longer
    /// time, that one applies. Schedules ignore this option. Submitting with it fails until the cluster has
    /// finished upgrading to version 0.3.0.
    pub fn keep_result(self, time: Duration) -> Self {
        TaskOptions { keep_result: time, ..self }
    }

    pub(in crate::queue::handle) fn for_value(self, value: Bytes) -> Result<FullTask, QueueError> {
        let TaskOptions { delay, priority, key, is_rerun, group, headers, keep_result } = self;
        let extras = Extras {
            group,
            headers: headers.into_iter().collect(),
            is_rerun: is_rerun && key.is_some(),
            keep_ms: milliseconds(keep_result),
        };
        let task = NewTask { value, delay_ms: milliseconds(delay), priority, key };
        extras.check(&task)?;
        Ok((task, extras))
    }
}
