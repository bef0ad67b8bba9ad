//! The records that represent a queue's contents in exports and imports.

use atomix_resource::Index;
use serde::{Deserialize, Serialize};

use super::{AttemptEnd, Extras, NewTask, Returned, ScheduleRecord, Span, WorklogRecord};

/// Identifies the data that is being imported, so that the queue can skip records that it already received.
/// The ID is usually a hash of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportId(pub [u8; 16]);

/// Identifies an exported task. A task has the same origin in every export of its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// A hash that identifies the exported queue and its cluster.
    pub queue: u64,
    /// The task's ID in the exported queue.
    pub id: Index,
}

/// One task or schedule in a queue's export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueRecord {
    /// A task, or an item of a plain queue.
    Task(TaskRecord),
    /// A schedule, which consists of its name, the queue's record of it, and the spans of local time that
    /// were already handled.
    Schedule(String, ScheduleRecord, Vec<Span>),
}

/// A record, along with its worklog if it is a task that has one.
pub type FullRecord = (QueueRecord, Option<WorklogRecord>);

/// An exported task, along with its history.
///
/// Ages and delays are relative to the time of the export, because each cluster has its own clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRecord {
    /// The task's value, remaining delay, priority and key.
    pub task: NewTask,
    /// The task's group and headers. Here, `is_rerun` means that the task is waiting for an earlier task with
    /// the same key.
    pub extras: Extras,
    /// Whether the task is dead.
    pub is_dead: bool,
    /// The number of attempts that the task has used.
    pub attempts: u32,
    /// The reason why the task last returned to the queue, or `None` if it never did.
    pub returned: Option<Returned>,
    /// The time since the task was added, in milliseconds.
    pub age_ms: u64,
    /// When the task was scheduled to run, in Unix milliseconds. This is `None` unless a schedule submitted
    /// it.
    pub tick: Option<u64>,
    /// The task's most recent errors, oldest first, each with its age in milliseconds.
    pub errors: Vec<(u64, AttemptEnd)>,
}

impl QueueRecord {
    /// Checks this record against the size limits that apply to every queue.
    ///
    /// # Errors
    /// Returns an error if a key, a group name, a schedule's name or description, or a task's headers are too
    /// long.
    pub fn check(&self) -> Result<(), super::Rejected> {
        match self {
            QueueRecord::Task(record) => record.extras.check(&record.task),
            QueueRecord::Schedule(name, record, _)
                if name.len().max(record.text.len()) > super::NAME_BYTES =>
            {
                Err(super::Rejected::NameTooLong)
            }
            QueueRecord::Schedule(..) => Ok(()),
        }
    }
}
