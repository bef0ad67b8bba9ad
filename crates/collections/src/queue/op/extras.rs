//! Arguments and replies of the operations that versions before 0.1.3 lack.

use atomix_resource::Index;
use serde::{Deserialize, Serialize};

use super::{NAME_BYTES, NewTask, Overview, RatedSettings, Rejected};

/// Maximum bytes of the names and values of a task's headers.
pub const HEADER_BYTES: usize = 16 << 10;
/// Bytes that a header counts beside its name and its value.
const BYTES_PER_HEADER: usize = 16;

/// The options of a task that a [`NewTask`] has no room for. They also follow a [`Ticket`](super::Ticket), where
/// earlier workers ignore them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extras {
    /// The tasks of a group run one after the other.
    pub group: Option<String>,
    /// Names and values.
    pub headers: Vec<(String, String)>,
    /// Whether the task is added also while a worker has the task with its key.
    pub is_rerun: bool,
}

impl Extras {
    pub(in crate::queue) fn is_empty(&self) -> bool {
        *self == Extras::default()
    }

    pub(in crate::queue) fn bytes(&self) -> usize {
        self.group.as_ref().map_or(0, String::len) + self.header_bytes()
    }

    fn header_bytes(&self) -> usize {
        self.headers.iter().map(|(name, value)| name.len() + value.len() + BYTES_PER_HEADER).sum()
    }

    /// Checks the limits of these extras and their task.
    pub(in crate::queue) fn check(&self, task: &NewTask) -> Result<(), Rejected> {
        if task.key.iter().chain(&self.group).any(|name| name.len() > NAME_BYTES) {
            return Err(Rejected::NameTooLong);
        }
        if self.header_bytes() > HEADER_BYTES { Err(Rejected::HeadersTooLarge) } else { Ok(()) }
    }
}

/// What a delegated session learns of a task that it holds, beside the value.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// Id of the task.
    pub id: Index,
    /// Number of this attempt, from 1.
    pub attempt: u32,
    /// Whether the task is dead if this attempt fails.
    pub is_last: bool,
    /// The task's key.
    pub key: Option<String>,
    /// Its group and its headers.
    pub extras: Extras,
}

/// The dead tasks that a bulk operation has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The last task that it has visited.
    pub after: Index,
    /// The last task that was dead at its beginning.
    pub through: Index,
}

/// The result of one command of a bulk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BulkProgress {
    /// Number of tasks that the command has changed.
    pub tasks: u64,
    /// Where the next command goes on. `None` after the last one.
    pub next: Option<Cursor>,
}

/// The settings of a queue, and how it is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStatus {
    /// What earlier versions report.
    pub overview: Overview,
    /// All settings.
    pub settings: RatedSettings,
    /// Whether the queue is paused.
    pub is_paused: bool,
    /// How long the oldest waiting task has been due.
    pub longest_wait_ms: u64,
}
