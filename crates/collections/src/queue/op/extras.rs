//! Arguments and responses of the operations that were added in version 0.1.3 or later.

use atomix_resource::Index;
use atomix_resource::encoding::{EncodingError, decode_postcard};
use serde::{Deserialize, Serialize};

use super::{NAME_BYTES, NewTask, Overview, RatedSettings, Rejected};

/// The maximum total size of a task's headers, in bytes. Each header counts as the length of its name and
/// value plus 16 bytes.
pub const HEADER_BYTES: usize = 16 << 10;
/// The fixed overhead of each header, which is added to the length of its name and value.
const BYTES_PER_HEADER: usize = 16;

/// The options of a task that aren't part of [`NewTask`]: its group, its headers and whether it is a rerun.
///
/// When a task is delivered, its extras are encoded after the [`Ticket`](super::Ticket), where older workers
/// ignore them. They can be followed by the number of milliseconds for which the task had been due, and
/// then by `true` if the worker must undo the task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extras {
    /// The name of the task's group, if it has one. The tasks in a group run one at a time.
    pub group: Option<String>,
    /// The task's headers, as pairs of a name and a value.
    pub headers: Vec<(String, String)>,
    /// Whether to add the task even if another task with the same key is in progress.
    pub is_rerun: bool,
    /// How long to keep the task's result, in milliseconds. Only clients use this field, because
    /// [`AddKept`](super::AddKept) carries the time separately.
    #[serde(skip)]
    pub keep_ms: u64,
}

impl Extras {
    pub(in crate::queue) fn is_empty(&self) -> bool {
        *self == Extras::default()
    }

    pub(in crate::queue) fn bytes(&self) -> usize {
        self.group.as_ref().map_or(0, String::len) + self.header_bytes()
    }

    pub(in crate::queue) fn header_bytes(&self) -> usize {
        self.headers.iter().map(|(name, value)| name.len() + value.len() + BYTES_PER_HEADER).sum()
    }

    /// Checks the task's key, group name and headers against their size limits.
    pub(in crate::queue) fn check(&self, task: &NewTask) -> Result<(), Rejected> {
        if task.key.iter().chain(&self.group).any(|name| name.len() > NAME_BYTES) {
            return Err(Rejected::NameTooLong);
        }
        if self.header_bytes() > HEADER_BYTES { Err(Rejected::HeadersTooLarge) } else { Ok(()) }
    }
}

/// Information about a task in progress, such as its ID and attempt number.
///
/// The HTTP gateway uses a delegated session to hold tasks on behalf of a caller. The queue gives that
/// session this information along with the task's value.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The task's ID.
    pub id: Index,
    /// The number of this attempt, starting at 1.
    pub attempt: u32,
    /// Whether this is the last attempt, so that the task becomes dead if it fails.
    pub is_last: bool,
    /// The task's deduplication key, if it has one.
    pub key: Option<String>,
    /// The task's group and headers.
    pub extras: Extras,
}

/// The facts that follow an [`Assignment`] if any of them is true, where older gateways ignore them.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marks {
    /// Whether the holder must undo the task.
    pub is_undo: bool,
    /// Whether the submitter or the queue's settings ask for the task's result.
    pub keeps_result: bool,
}

impl Assignment {
    /// Decodes the details of a delegated session's grant.
    ///
    /// # Errors
    /// Returns an error if the bytes aren't an assignment.
    pub fn decode(details: &[u8]) -> Result<(Assignment, Marks), EncodingError> {
        decode_postcard(details).or_else(|_| Ok((decode_postcard(details)?, Marks::default())))
    }
}

/// Tracks the progress of a bulk operation on dead tasks, such as reviving all of them. The cursor describes
/// the range of tasks that remain to be processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The ID of the last task that the operation visited.
    pub after: Index,
    /// The highest ID of any task that was dead when the operation started. The operation stops after this
    /// task.
    pub through: Index,
}

/// The result of one command in a bulk operation on dead tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BulkProgress {
    /// The number of tasks that the command revived or discarded.
    pub tasks: u64,
    /// The cursor to pass to the next command, or `None` if the operation is finished.
    pub next: Option<Cursor>,
}

/// A queue's full status: its settings, its task counts, whether it is paused, and how long tasks are
/// waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStatus {
    /// The part of the status that servers older than 0.1.3 also report.
    pub overview: Overview,
    /// All of the queue's settings, including the rate limit.
    pub settings: RatedSettings,
    /// Whether the queue is paused.
    pub is_paused: bool,
    /// How long the oldest waiting task has waited since it became due, in milliseconds.
    pub longest_wait_ms: u64,
}

/// A task group that has unfinished tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupInfo {
    /// The group's name.
    pub name: String,
    /// The number of the group's tasks that are in progress.
    pub running: u64,
    /// The number of the group's tasks that are waiting, including delayed ones.
    pub waiting: u64,
}
