//! Arguments and replies of the operations that only task queues use.

use atomix_resource::{Effect, HasEffect, Index};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{AllSettings, HEADER_BYTES, Item, Returned};

/// Maximum number of tasks that one command adds.
pub const BATCH_TASKS: usize = 1_000;
/// Maximum bytes of a task's key or group, and of the name or the text of a schedule.
pub const NAME_BYTES: usize = 1_024;
/// Maximum number of errors that a task keeps.
pub const KEPT_ERRORS: usize = 5;
/// Maximum bytes that a task keeps of one error.
pub const ERROR_BYTES: usize = 1_024;
/// Maximum number of schedules of a queue.
pub const SCHEDULES: usize = 1_000;

/// A task that a client adds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTask {
    /// Its value.
    pub value: Bytes,
    /// Time before a worker can get it.
    pub delay_ms: u64,
    /// Tasks with a higher priority are handed out first.
    pub priority: i8,
    /// No two tasks that wait or are in progress have the same key.
    pub key: Option<String>,
}

/// The result of submitting a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Submitted {
    /// Id of the new task, or of the task that has its key.
    pub id: Index,
    /// Whether the task was added. It is not if a task with its key waits or is in progress.
    pub is_new: bool,
}

/// Why a queue has added nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Rejected {
    /// The tasks exceed the capacity.
    #[error("not done: the queue is full")]
    Full,
    /// The command has more than [`BATCH_TASKS`].
    #[error("not done: one command adds at most {BATCH_TASKS} tasks")]
    TooManyTasks,
    /// A text has more than [`NAME_BYTES`].
    #[error("not done: a key, a group, or the name or text of a schedule, has more than {NAME_BYTES} bytes")]
    NameTooLong,
    /// The queue has [`SCHEDULES`] already.
    #[error("not done: the queue has {SCHEDULES} schedules; remove those that no program runs any more")]
    TooManySchedules,
    /// The headers of a task exceed [`HEADER_BYTES`].
    #[error(
        "not done: the headers of a task have more than {HEADER_BYTES} bytes; put large data into the task"
    )]
    HeadersTooLarge,
}

impl HasEffect for Rejected {
    fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// Stands for the type as which a worker decodes tasks. Workers that can't decode the same tasks should have
/// the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reader(pub u32);

impl Reader {
    /// A worker that has decoded all tasks so far.
    pub const ANY: Reader = Reader(0);
}

/// What a [`Claim`](super::Claim) gets. It is encoded as the value of an [`Item`], so that all handles of a
/// client can decode the event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// Id of the task.
    pub id: Index,
    /// Fencing token of this attempt.
    pub token: Index,
    /// Whether the task is dead if this attempt fails.
    pub is_last: bool,
    /// Whether a further task was due.
    pub has_more: bool,
    /// Whether the sessions of the last two attempts have expired. The task may have ended their processes.
    pub is_suspect: bool,
    /// The task's key.
    pub key: Option<String>,
    /// The tick that has made the task, in milliseconds since 1970.
    pub tick: Option<u64>,
    /// The task's value.
    pub value: Bytes,
}

/// What follows an attempt that has not done its task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Retry {
    /// The next attempt, after the backoff of the queue.
    AfterBackoff,
    /// The next attempt, after this many milliseconds.
    After(u64),
    /// The task is dead.
    Never,
    /// The same attempt again, after this many milliseconds.
    Postponed(u64),
    /// The same attempt again, by a worker that can decode the task.
    Unreadable(Reader),
}

/// Names a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selector {
    /// The task with this id.
    Id(Index),
    /// The task with this key that waits or is in progress.
    Key(String),
}

/// Where a task is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TaskState {
    /// It waits for a worker, or for its time.
    Waiting,
    /// A worker has it.
    #[doc(alias("InFlight", "InProgress"))]
    InHand,
    /// It is put aside until a client revives or discards it.
    Dead,
}

/// The settings of a queue, and how many tasks it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overview {
    /// All settings.
    pub settings: AllSettings,
    /// Whether the queue has applied an operation of task queues.
    pub is_extended: bool,
    /// Whether a client has declared the backoff and the time limit.
    pub is_timing_declared: bool,
    /// Whether [`Configure`](super::Configure) has set the settings.
    pub is_configured: bool,
    /// Numbers of the tasks that wait, are in progress, and are dead.
    pub tasks: [u64; 3],
}

/// How many tasks a queue has. Each task counts once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TaskCounts {
    /// Tasks that wait only for a worker, or for the earlier tasks of their group.
    pub due: u64,
    /// Tasks that wait for the end of their delay or backoff.
    pub delayed: u64,
    /// Tasks that wait because a worker could not decode them.
    pub unreadable: u64,
    /// Tasks that workers have.
    #[doc(alias("in_flight", "in_progress"))]
    pub in_hand: u64,
    /// Dead tasks.
    pub dead: u64,
}

/// A task in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Its id.
    pub id: Index,
    /// Where it is.
    pub state: TaskState,
    /// Its value and attempts.
    pub item: Item,
    /// Time since it was added. `None` if it was added before the queue was extended.
    pub age_ms: Option<u64>,
    /// Time until a waiting task is due.
    pub delay_ms: u64,
    /// Time since a worker has claimed it, if the worker still has it.
    pub running_ms: Option<u64>,
    /// Its priority.
    pub priority: i8,
    /// Its key.
    pub key: Option<String>,
    /// The tick that has made it, in milliseconds since 1970.
    pub tick: Option<u64>,
    /// Whether it waits for a worker that can decode it.
    pub is_unreadable: bool,
    /// Its last errors, oldest first, each with its age in milliseconds.
    pub errors: Vec<(u64, AttemptEnd)>,
}

/// Why an attempt has not done its task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptEnd {
    /// Number of the attempt.
    pub attempt: u32,
    /// The kind of the end.
    pub reason: Returned,
    /// The worker's error. Empty if the worker has reported nothing.
    pub text: String,
}

/// The time after `from` up to and including `to`, in milliseconds since 1970 on the clocks of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Span {
    /// The excluded beginning.
    pub from: u64,
    /// The included end.
    pub to: u64,
}

impl Span {
    /// Maximum number of spans of a schedule. Beyond that, the oldest gap counts as covered.
    const MAX_KEPT: usize = 8;

    pub(in crate::queue) fn any_covers(spans: &[Span], tick: u64) -> bool {
        spans.iter().any(|span| span.from < tick && tick <= span.to)
    }

    /// Adds this span to ascending ones that have gaps between them.
    pub(in crate::queue) fn add_to(self, spans: &mut Vec<Span>) {
        spans.push(Span { from: self.from.min(self.to), to: self.to });
        spans.sort_unstable();
        spans.dedup_by(|later, earlier| {
            let touches = later.from <= earlier.to;
            if touches {
                earlier.to = earlier.to.max(later.to);
            }
            touches
        });
        if spans.len() > Span::MAX_KEPT {
            spans[1].from = spans[0].from;
            spans.remove(0);
        }
    }
}

/// What a queue knows of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleRecord {
    /// The schedule as the client that began it last has described it.
    pub text: String,
    /// The times whose ticks get no further task. Invariant: ascending, with gaps between them.
    pub covered: Vec<Span>,
    /// The tick of the last task that was added.
    pub last_tick: Option<u64>,
}
