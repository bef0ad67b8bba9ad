//! The content of a queue, as an export reads it and an import writes it.

use atomix_resource::Index;
use serde::{Deserialize, Serialize};

use super::{AttemptEnd, Extras, NewTask, Returned, ScheduleRecord, Span};

/// Identifies the input of an import, usually by a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportId(pub [u8; 16]);

/// Identifies a task in all exports of its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// A hash that identifies the exported queue and its cluster.
    pub queue: u64,
    /// Id of the task in that queue.
    pub id: Index,
}

/// A part of a queue's content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueRecord {
    /// A task or an item.
    Task(TaskRecord),
    /// A schedule with its name, and the local times that it has covered.
    Schedule(String, ScheduleRecord, Vec<Span>),
}

/// A task with its history. Times are relative, because each cluster has a clock of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRecord {
    /// Its value and options.
    pub task: NewTask,
    /// Its group and headers. `is_rerun` tells that it waits for an earlier task with its key.
    pub extras: Extras,
    /// Whether it is dead.
    pub is_dead: bool,
    /// How often it was handed out.
    pub attempts: u32,
    /// Why it returned the last time.
    pub returned: Option<Returned>,
    /// Time since it was added.
    pub age_ms: u64,
    /// The tick that has made it, in milliseconds since 1970.
    pub tick: Option<u64>,
    /// Its last errors, oldest first, each with its age in milliseconds.
    pub errors: Vec<(u64, AttemptEnd)>,
}

impl QueueRecord {
    /// Checks the limits that do not depend on the queue.
    ///
    /// # Errors
    /// If a name or the headers are too long.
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
