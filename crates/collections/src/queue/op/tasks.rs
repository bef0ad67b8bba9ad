//! Arguments and responses of the operations that only task queues use.

use atomix_resource::{Effect, HasEffect, Index};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{AllSettings, HEADER_BYTES, Item, Returned};

/// The maximum number of tasks that one command can add.
pub const BATCH_TASKS: usize = 1_000;
/// The maximum length, in bytes, of a task's key or group name, and of a schedule's name or description.
pub const NAME_BYTES: usize = 1_024;
/// The maximum number of errors that the queue keeps for each task.
pub const KEPT_ERRORS: usize = 5;
/// The maximum length, in bytes, of an error message that the queue keeps for a task.
pub const ERROR_BYTES: usize = 1_024;
/// The maximum number of schedules that one queue can have.
pub const SCHEDULES: usize = 1_000;

/// A task that a client asks the queue to add.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTask {
    /// The task's encoded value.
    pub value: Bytes,
    /// How long the task must wait before a worker can receive it, in milliseconds.
    pub delay_ms: u64,
    /// The task's priority. Tasks with a higher priority are delivered first.
    pub priority: i8,
    /// The task's deduplication key. If another task with this key is waiting or in progress, the new task
    /// isn't added unless it is a rerun.
    pub key: Option<String>,
}

/// The result of submitting a task: its ID, and whether it was added or was a duplicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Submitted {
    /// The ID of the new task. If the task was a duplicate, this is the ID of the existing task with the same
    /// key.
    pub id: Index,
    /// Whether a new task was added. This is `false` if the task was a duplicate of one that is waiting or in
    /// progress with the same key.
    pub is_new: bool,
}

/// The reason why a queue rejected a command without adding anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Rejected {
    /// Adding the tasks would exceed the queue's capacity.
    // Released Python clients match on this text, so never reword it.
    #[error("not done: the queue is full")]
    Full,
    /// The command contains more than [`BATCH_TASKS`] tasks.
    #[error("not done: one command can add at most {BATCH_TASKS} tasks")]
    TooManyTasks,
    /// A key, a group name, or a schedule's name or description is longer than [`NAME_BYTES`].
    #[error(
        "not done: a task's key or group, or a schedule's name or description, is longer than {NAME_BYTES} \
         bytes"
    )]
    NameTooLong,
    /// The queue already has the maximum number of schedules, which is [`SCHEDULES`].
    #[error(
        "not done: the queue already has the maximum of {SCHEDULES} schedules; remove any that are no longer used"
    )]
    TooManySchedules,
    /// A task's headers are larger than [`HEADER_BYTES`].
    #[error(
        "not done: a task's headers are larger than {HEADER_BYTES} bytes; put large data in the task itself"
    )]
    HeadersTooLarge,
    /// An imported task's steps or progress exceed their limits.
    #[error("not done: a task's steps or progress exceed their limits, or a step has no name")]
    BadWorklog,
}

impl HasEffect for Rejected {
    fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// Identifies the type that a worker decodes its tasks into. If a worker can't decode a task, the queue uses
/// this to offer the task to workers that have a different type.
///
/// Workers that fail to decode the same tasks should have the same `Reader`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reader(pub u32);

impl Reader {
    /// The `Reader` that a worker uses until it first fails to decode a task.
    pub const ANY: Reader = Reader(0);
}

/// The longest time for which a worker gets no other task after it receives a [suspect](Ticket::is_suspect)
/// one.
pub(in crate::queue) const QUARANTINE: std::time::Duration = std::time::Duration::from_secs(30);

/// The details of a task and its current attempt, which a worker receives in response to a
/// [`Claim`](super::Claim).
///
/// A ticket is encoded as the value of an [`Item`], so that all of a client's handles can decode the event
/// that carries it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The task's ID.
    pub id: Index,
    /// The fencing token of this attempt.
    pub token: Index,
    /// Whether this is the last attempt, so that the task becomes dead if it fails.
    pub is_last: bool,
    /// Whether another task was available for this worker when this one was delivered.
    pub has_more: bool,
    /// Whether the task is suspected of crashing its workers. A task is suspected if the worker's session
    /// expired during each of its last two attempts, and those workers haven't reported that they survived.
    pub is_suspect: bool,
    /// The task's deduplication key, if it has one.
    pub key: Option<String>,
    /// When the task was scheduled to run, in Unix milliseconds. This is `None` unless a schedule submitted
    /// it.
    pub tick: Option<u64>,
    /// The task's encoded value.
    pub value: Bytes,
}

/// What the queue should do with a task after an attempt that didn't complete it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Retry {
    /// Use up the attempt, and retry the task after the queue's backoff.
    AfterBackoff,
    /// Use up the attempt, and retry the task after this many milliseconds.
    After(u64),
    /// Make the task dead immediately.
    Never,
    /// Run the task again after this many milliseconds, without using up the attempt.
    Postponed(u64),
    /// Leave the task for a worker that can decode it, without using up the attempt.
    Unreadable(Reader),
}

/// Identifies a task by its ID or by its deduplication key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selector {
    /// The task with this ID.
    Id(Index),
    /// The waiting or in-progress task that has this key.
    Key(String),
}

/// The state of a task in a queue: waiting, in progress or dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TaskState {
    /// The task is waiting for a worker, or for its delay or backoff to elapse.
    Waiting,
    /// The task is in progress: it was delivered to a worker and hasn't finished yet.
    #[doc(alias("InFlight", "InProgress"))]
    InHand,
    /// The task used up its attempts or failed permanently. It remains in the queue until a client revives or
    /// discards it.
    Dead,
}

/// A queue's settings and the number of tasks in each state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overview {
    /// All of the queue's settings except the rate limit.
    pub settings: AllSettings,
    /// Whether task queue features are enabled for this queue. They are enabled the first time that the queue
    /// applies a command that only task queues use.
    pub is_extended: bool,
    /// Whether a client has told the queue which backoff and time limit to use.
    pub is_timing_declared: bool,
    /// Whether the settings were set by [`Configure`](super::Configure) or
    /// [`Reconfigure`](super::Reconfigure).
    pub is_configured: bool,
    /// The numbers of tasks that are waiting, in progress and dead, in that order.
    pub tasks: [u64; 3],
}

/// The number of tasks in a queue, broken down by state. Each task is counted in exactly one field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TaskCounts {
    /// The number of tasks that are due. This includes tasks that are waiting for earlier tasks in their
    /// group.
    pub due: u64,
    /// The number of tasks whose delay or backoff hasn't elapsed yet.
    pub delayed: u64,
    /// The number of tasks that are waiting because a worker couldn't decode them.
    pub unreadable: u64,
    /// The number of tasks that are in progress.
    #[doc(alias("in_flight", "in_progress"))]
    pub in_hand: u64,
    /// The number of dead tasks.
    pub dead: u64,
}

/// The description of a task that the servers return when a client lists or looks up tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The task's ID.
    pub id: Index,
    /// Whether the task is waiting, in progress or dead.
    pub state: TaskState,
    /// The task's encoded value and delivery history.
    pub item: Item,
    /// The time since the task was added, in milliseconds. This is `None` if the task was added before the
    /// queue's task queue features were enabled.
    pub age_ms: Option<u64>,
    /// The time remaining until a waiting task is due, in milliseconds.
    pub delay_ms: u64,
    /// The time since a worker claimed the task, in milliseconds, or `None` if no worker has it.
    pub running_ms: Option<u64>,
    /// The task's priority.
    pub priority: i8,
    /// The task's deduplication key, if it has one.
    pub key: Option<String>,
    /// When the task was scheduled to run, in Unix milliseconds. This is `None` unless a schedule submitted
    /// it.
    pub tick: Option<u64>,
    /// Whether the task is waiting because a worker couldn't decode it.
    pub is_unreadable: bool,
    /// The task's most recent errors, oldest first, each with its age in milliseconds.
    pub errors: Vec<(u64, AttemptEnd)>,
}

/// The queue's record of an attempt that didn't complete its task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptEnd {
    /// The number of the attempt, starting at 1.
    pub attempt: u32,
    /// How the attempt ended.
    pub reason: Returned,
    /// The error message that the worker reported, or an empty string if it reported none.
    pub text: String,
}

/// A time range that excludes `from` and includes `to`. Both are in Unix milliseconds, as measured by the
/// clients' clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Span {
    /// The start of the span (exclusive).
    pub from: u64,
    /// The end of the span (inclusive).
    pub to: u64,
}

impl Span {
    /// The maximum number of spans that a schedule keeps. Beyond this limit, the two oldest spans are merged,
    /// so the gap between them counts as covered.
    const MAX_KEPT: usize = 8;

    pub(in crate::queue) fn any_covers(spans: &[Span], tick: u64) -> bool {
        spans.iter().any(|span| span.from < tick && tick <= span.to)
    }

    /// Adds this span to a sorted list of disjoint spans, merging any spans that touch or overlap.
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

/// What the queue remembers about a schedule, so that it adds only one task for each scheduled time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleRecord {
    /// A description of when the schedule runs. It comes from the client that most recently started or
    /// changed the schedule.
    pub text: String,
    /// The time spans that the queue has already handled. The queue adds no more tasks for scheduled times
    /// within these spans. The spans are in ascending order, and never touch or overlap.
    pub covered: Vec<Span>,
    /// The scheduled time of the last task that was added, in Unix milliseconds.
    pub last_tick: Option<u64>,
}
