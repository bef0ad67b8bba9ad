//! The operations and events of a queue. Wire format: a released operation never changes, and a new one gets
//! the next number.

mod extras;
mod import;
mod tasks;

use atomix_resource::grant::{GrantEvent, Verdict, Wait};
use atomix_resource::{Index, Sequence, operations};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use self::extras::*;
#[doc(hidden)]
pub use self::import::*;
pub use self::tasks::*;
use super::settings::QueueSettings;
pub use super::settings::{AllSettings, RatedSettings};

operations! {
    /// The operations of a queue.
    pub struct QueueOperations;
    commands {
        /// Adds an item at the end.
        1: Push(value: Bytes) -> Result<(), Full>,
        /// Adds an item at the end, and waits for its outcome.
        2: Submit(value: Bytes) -> Verdict<Given>,
        /// Removes the first item, and replies with it.
        3: Pop() -> Option<Bytes> [frees, in_transactions],
        /// Hands out the first item, once there is one.
        4: Take(wait: Wait) -> Verdict<Given> [frees],
        /// Removes the item of a [`Take`] made by the same instance. Replies whether it was still handed out.
        5: Done(request: Sequence) -> bool [for_readers, frees, in_transactions],
        /// Ends a [`Take`] or [`Submit`] made by the same instance. An item that was handed out returns to
        /// its place.
        6: Leave(request: Sequence, because: Returned) -> bool [for_readers, frees],
        /// Removes the first item with this value, unless it is handed out. Replies whether there was one.
        7: Remove(value: Bytes) -> bool [frees],
        /// Removes all items that are neither handed out nor dead.
        8: Clear() -> () [frees],
        /// Returns a dead item to its place. Replies whether there was one.
        9: Revive(item: Index) -> bool [without_data],
        /// Removes a dead item. Replies whether there was one.
        10: Discard(item: Index) -> bool [frees],
        /// Registers the caller for later changes.
        11: Watch() -> () [for_readers],
        /// Ends a [`Watch`] made by the same instance.
        12: Unwatch(watch: Sequence) -> () [for_readers, frees],
        /// Extends the queue. Sets the backoff and the time limit, if the other settings are the queue's and
        /// no client has set them. Replies with the queue's settings.
        18: Declare(settings: Option<AllSettings>) -> AllSettings [frees],
        /// Replaces the settings.
        19: Configure(settings: AllSettings) -> (),
        /// Adds all of the tasks whose keys are free, or none.
        20: Enqueue(tasks: Vec<NewTask>) -> Result<Vec<Submitted>, Rejected> [in_transactions],
        /// As [`Take`], for a worker. The value of the item is a [`Ticket`]. [`Done`], [`Fail`] and [`Leave`]
        /// end the claim.
        21: Claim(wait: Wait, reader: Reader) -> Verdict<Given> [frees],
        /// Lets a [`Claim`] keep its task for at least this long. Replies whether it still has the task.
        22: Extend(request: Sequence, by_ms: u64) -> bool [frees],
        /// Ends a [`Claim`] with an error. Replies whether it still had the task.
        23: Fail(request: Sequence, error: String, retry: Retry) -> bool [for_readers, frees],
        /// Removes a task that waits. Replies whether there was one.
        24: Cancel(task: Selector) -> bool [frees, in_transactions],
        /// Covers a span of a schedule. Adds the task unless the end of the span, which is its tick, was
        /// covered before. Without a task, it also sets the schedule's text.
        25: Tick(name: String, text: String, span: Span, task: Option<NewTask>) -> Result<ScheduleRecord, Rejected>,
        /// Removes the record of a schedule. Replies whether there was one.
        26: Unschedule(name: String) -> bool [frees],
        /// As [`Declare`], with the rate limit. It also sets the settings of a queue that has the default ones.
        32: Agree(settings: RatedSettings) -> RatedSettings [frees],
        /// As [`Configure`], with the rate limit. It passes at the quota, because other settings may drain the
        /// queue.
        33: Reconfigure(settings: RatedSettings) -> () [without_data],
        /// As [`Enqueue`], for tasks with extras.
        34: Add(tasks: Vec<(NewTask, Extras)>) -> Result<Vec<Submitted>, Rejected> [in_transactions],
        /// As [`Tick`], for a task with extras. `local` is the span in local time. A tick whose local time was
        /// covered before adds nothing and covers nothing.
        35: LocalTick(name: String, text: String, span: Span, local: Option<Span>, task: Option<(NewTask, Extras)>) -> Result<ScheduleRecord, Rejected>,
        /// Stops handing out tasks, or goes on. Replies whether that is a change.
        36: Pause(is_paused: bool) -> bool [frees],
        /// Applies [`Revive`] to the next dead tasks.
        37: ReviveAll(from: Option<Cursor>) -> BulkProgress [without_data],
        /// Applies [`Discard`] to the next dead tasks.
        38: DiscardAll(from: Option<Cursor>) -> BulkProgress [frees],
        /// Reports that the caller's process has outlived the loss of these attempts, each with the id of its
        /// task. So those tasks have not ended it.
        39: Acquit(attempts: Vec<(Index, u32)>) -> () [frees],
        /// Adds the records of an import from position `first` on, except those that the queue got before. It adds
        /// nothing after a gap, and ignores the capacity. Replies how many records the queue has got in total.
        43: Import(import: ImportId, first: u64, records: Vec<QueueRecord>) -> Result<u64, Rejected>,
        /// As [`Import`], but adds the records whose origins are new to the queue.
        45: ImportOnce(records: Vec<(Origin, QueueRecord)>) -> Result<(), Rejected>,
        /// As [`Add`], for one task. The queue keeps its outcome, or that of the task with its key.
        47: AddTracked(task: NewTask, extras: Extras) -> Result<Submitted, Rejected>,
    }
    queries {
        /// Returns the first item.
        13: Peek() -> Option<Bytes> [in_transactions],
        /// Returns whether an item has this value, and is not handed out.
        14: Contains(value: Bytes) -> bool,
        /// Returns the settings, and how many items there are.
        15: Inspect() -> Inspection [in_transactions],
        /// Returns dead items behind the given one, as many as one reply holds. An empty list is the last
        /// one.
        16: Dead(after: Index) -> Vec<(Index, Item)>,
        /// As [`Inspect`], with all settings.
        27: Survey() -> Overview,
        /// Counts the tasks by what they wait for.
        28: Count() -> TaskCounts,
        /// Returns tasks behind the given one, as many as one reply holds. An empty list is the last one.
        29: List(state: TaskState, after: Index) -> Vec<Summary>,
        /// Returns one task.
        30: Find(task: Selector) -> Option<Summary>,
        /// Returns the schedule with this name, or all.
        31: Schedules(name: Option<String>) -> Vec<(String, ScheduleRecord)>,
        /// As [`Survey`], with the rate limit and more.
        40: Status() -> QueueStatus,
        /// As [`List`], with extras.
        41: ListExtras(state: TaskState, after: Index) -> Vec<(Summary, Extras)>,
        /// As [`Find`], with extras.
        42: FindExtras(task: Selector) -> Option<(Summary, Extras)>,
        /// Returns how many records of an import the queue has got.
        44: Imported(import: ImportId) -> u64,
        /// Returns for each origin whether [`ImportOnce`] would skip it. Answers for at most [`BATCH_TASKS`].
        46: HasOrigins(origins: Vec<Origin>) -> Vec<bool>,
        /// Returns whether a task of [`AddTracked`] has ended, and how.
        48: Track(task: Index) -> Tracking,
    }
    close { 17 }
}

impl From<Sequence> for Leave {
    fn from(request: Sequence) -> Self {
        Leave { request, because: Returned::GivenBack }
    }
}

/// The queue has as many items as it may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("the queue is full")]
pub struct Full;

/// An item of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// Its value.
    pub value: Bytes,
    /// How often it was handed out.
    pub attempts: u32,
    /// Why it returned the last time.
    pub returned: Option<Returned>,
}

/// Why an item that was handed out has returned to its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Returned {
    /// The program has dropped it, or a handler has postponed it.
    GivenBack,
    /// The worker has returned an error.
    Failed,
    /// The value does not decode as the type of the client.
    Unreadable,
    /// The session of the client has ended.
    SessionEnded,
    /// The patience or the time limit of the queue was over.
    TooSlow,
    /// The program stopped waiting before it saw the item, or a worker has stopped gracefully. That does not
    /// count as an attempt.
    Cancelled,
}

/// What a request gets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Given {
    /// A [`Take`]: an item.
    Item(Item),
    /// A [`Submit`]: the outcome of the item.
    Outcome(Outcome),
}

/// The outcome of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Outcome {
    /// A worker has done it.
    Done,
    /// It was handed out as often as the queue allows, and never done.
    Dead,
    /// A client has removed it.
    Removed,
}

/// What a queue knows about the end of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tracking {
    /// The task was not added with [`AddTracked`], or left the queue more than ten minutes ago.
    Untracked,
    /// The task waits or is in progress.
    Pending,
    /// The task has ended. A dead one can still be revived or discarded.
    Ended(Outcome),
}

/// How many items a queue has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// How it was configured.
    pub settings: QueueSettings,
    /// Number of items that wait. This includes tasks that wait for the end of a delay or a backoff.
    pub ready: u64,
    /// Number of items that are handed out.
    #[doc(alias("in_flight", "in_progress"))]
    pub in_hand: u64,
    /// Number of dead items.
    pub dead: u64,
}

/// The events for the clients of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueEvent {
    /// A request that waited was decided.
    Grant(GrantEvent<Given>),
    /// An item was added.
    Added(Bytes),
    /// An item was removed.
    Removed(Bytes),
    /// The queue was deleted.
    Deleted,
}
