//! The operations and events that clients and servers exchange for a queue.
//!
//! These types are part of the wire format. A released operation never changes, and each new operation gets
//! the next unused number.

mod extras;
mod import;
mod tasks;
mod worklog;

use atomix_resource::grant::{GrantEvent, Verdict, Wait};
use atomix_resource::{Index, Sequence, SessionId, operations};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use self::extras::*;
#[doc(hidden)]
pub use self::import::*;
pub use self::tasks::*;
pub use self::worklog::*;
use super::settings::QueueSettings;
pub use super::settings::{AllSettings, RatedSettings};

operations! {
    /// The set of commands and queries that a queue supports.
    pub struct QueueOperations;
    commands {
        /// Adds an item to the back of the queue.
        1: Push(value: Bytes) -> Result<(), Full> [has_within],
        /// Adds an item to the back of the queue and waits for its outcome.
        2: Submit(value: Bytes) -> Verdict<Given> [has_within],
        /// Removes the first available item and returns it.
        3: Pop() -> Option<Bytes> [frees, in_transactions],
        /// Delivers the first available item to the caller, waiting for one if `wait` allows it.
        4: Take(wait: Wait) -> Verdict<Given> [frees],
        /// Completes and removes the item that a [`Take`] or [`Claim`] received. Both commands must be sent
        /// through the same resource instance. Returns whether the request still held the item.
        5: Done(request: Sequence) -> bool [for_readers, frees, in_transactions],
        /// Withdraws a [`Take`], [`Claim`], [`Submit`] or [`AwaitOutcome`] that was sent through the same
        /// resource instance. If the request holds an item, the item returns to the queue.
        ///
        /// No request has the number zero. A worker sends that number when it starts to shut down, which has
        /// the effect of [`Stopping`] for its own session.
        6: Leave(request: Sequence, because: Returned) -> bool [for_readers, frees],
        /// Removes the first waiting item that has the given value. Returns whether there was one.
        7: Remove(value: Bytes) -> bool [frees],
        /// Removes all waiting items. Items that are in progress or dead remain.
        8: Clear() -> () [frees],
        /// Returns a dead item to its position in the queue. Returns whether the item was revived.
        9: Revive(item: Index) -> bool [without_data],
        /// Removes a dead item. Returns whether there was one with the given ID.
        10: Discard(item: Index) -> bool [frees],
        /// Subscribes the caller to future changes to the queue.
        11: Watch() -> () [for_readers],
        /// Cancels a [`Watch`]. Both commands must be sent through the same resource instance.
        12: Unwatch(watch: Sequence) -> () [for_readers, frees],
        /// Enables the queue's task queue features and proposes settings. Returns the settings that the queue
        /// has afterward.
        ///
        /// The queue adopts the proposed backoff and time limit only if the other proposed settings match its
        /// own and no client has declared a backoff and time limit yet.
        18: Declare(settings: Option<AllSettings>) -> AllSettings [frees],
        /// Replaces all of the queue's settings except the rate limit.
        19: Configure(settings: AllSettings) -> (),
        /// Atomically adds a batch of tasks, skipping those whose deduplication keys are in use. If the
        /// command is rejected, no tasks are added.
        20: Enqueue(tasks: Vec<NewTask>) -> Result<Vec<Submitted>, Rejected> [in_transactions],
        /// Delivers the next task to a worker, waiting for one if `wait` allows it.
        ///
        /// Unlike with [`Take`], the value of the delivered item is an encoded [`Ticket`]. The worker ends
        /// the claim with [`Done`], [`Fail`] or [`Leave`].
        21: Claim(wait: Wait, reader: Reader) -> Verdict<Given> [frees],
        /// Lets a [`Claim`] keep its task for at least `by_ms` more milliseconds, within the time limit.
        /// Returns whether the claim still holds the task.
        22: Extend(request: Sequence, by_ms: u64) -> bool [frees],
        /// Reports that the attempt of a [`Claim`] failed. Returns whether the claim still held the task.
        23: Fail(request: Sequence, error: String, retry: Retry) -> bool [for_readers, frees],
        /// Removes a waiting task. Returns whether there was one.
        24: Cancel(task: Selector) -> bool [frees, in_transactions],
        /// Records that a schedule has been handled for the time range `span`, and submits `task` for the
        /// scheduled time at the end of that range.
        ///
        /// The task isn't added if its scheduled time was already handled. If the command has no task, it
        /// also updates the schedule's description to `text`.
        25: Tick(name: String, text: String, span: Span, task: Option<NewTask>) -> Result<ScheduleRecord, Rejected>,
        /// Deletes the queue's record of a schedule. Returns whether there was one.
        26: Unschedule(name: String) -> bool [frees],
        /// Enables the queue's task queue features and proposes settings, including a rate limit. Returns the
        /// settings that the queue has afterward.
        ///
        /// The queue adopts the settings in the same cases as for [`Declare`], and also if it has the default
        /// settings and was never configured.
        32: Agree(settings: RatedSettings) -> RatedSettings [frees],
        /// Replaces all of the queue's settings, including the rate limit, which [`Configure`] leaves
        /// unchanged.
        ///
        /// This command is allowed even when the quota is reached, because different settings may help to
        /// drain the queue.
        33: Reconfigure(settings: RatedSettings) -> () [without_data],
        /// Atomically adds a batch of tasks, each with its [`Extras`]. Keys and rejections are otherwise
        /// handled as they are for [`Enqueue`].
        34: Add(tasks: Vec<(NewTask, Extras)>) -> Result<Vec<Submitted>, Rejected> [in_transactions],
        /// Like [`Tick`], but also supports [`Extras`] and time zones.
        ///
        /// `local` is the same span in local time. If the scheduled local time was already handled, the
        /// command neither adds the task nor marks the span as handled.
        35: LocalTick(name: String, text: String, span: Span, local: Option<Span>, task: Option<(NewTask, Extras)>) -> Result<ScheduleRecord, Rejected>,
        /// Pauses or resumes the delivery of tasks, replacing any [`PauseFor`]. Returns whether this changed
        /// the queue's state.
        36: Pause(is_paused: bool) -> bool [frees],
        /// Applies [`Revive`] to the next batch of dead tasks, continuing from the given cursor.
        37: ReviveAll(from: Option<Cursor>) -> BulkProgress [without_data],
        /// Applies [`Discard`] to the next batch of dead tasks, continuing from the given cursor.
        38: DiscardAll(from: Option<Cursor>) -> BulkProgress [frees],
        /// Tells the queue that the given attempts ended because of a lost session rather than a crash, so
        /// that it doesn't suspect their tasks of crashing the worker. Each entry is a task ID and an attempt
        /// number.
        39: Acquit(attempts: Vec<(Index, u32)>) -> () [frees],
        /// Adds a batch of imported records. `first` is the position of the batch's first record in the
        /// input. Returns the total number of records that the queue has received for this import.
        ///
        /// Records that the queue already received are skipped. If any records before `first` are still
        /// missing, nothing is added. The queue's capacity is ignored.
        43: Import(import: ImportId, first: u64, records: Vec<QueueRecord>) -> Result<u64, Rejected>,
        /// Adds imported records, skipping those whose origins the queue has already seen. As with
        /// [`Import`], the queue's capacity is ignored.
        45: ImportOnce(records: Vec<(Origin, QueueRecord)>) -> Result<(), Rejected>,
        /// Adds one task, as [`Add`] does, and keeps its outcome for [`Track`]. If the task's key is in use,
        /// the queue keeps the outcome of the existing task instead.
        47: AddTracked(task: NewTask, extras: Extras) -> Result<Submitted, Rejected> [has_within],
        /// Removes a task that is waiting or in progress. Returns whether there was one.
        ///
        /// A task in progress loses its lease immediately, but remains in the queue until its worker sends
        /// [`Done`], [`Fail`] or [`Leave`], its attempt times out, or the worker's session ends. Another
        /// `Abort` that selects only this task also removes it.
        49: Abort(task: Selector) -> bool [frees],
        /// Ends the delay or backoff of a waiting task. Returns whether the task is waiting.
        50: RunNow(task: Selector) -> bool [without_data],
        /// Pauses the delivery of tasks for `ms` milliseconds, unless the queue is already paused for at
        /// least that long. Returns whether this changed the queue's state.
        51: PauseFor(ms: u64) -> bool [frees],
        /// Tells the queue that a worker takes no more tasks, so that no last attempt waits for it. The
        /// worker's next [`Claim`] undoes this. A gateway sends this command for its callers' sessions.
        52: Stopping(worker: SessionId) -> () [frees],
        /// Waits for the outcome of a task that was added with [`AddTracked`].
        ///
        /// The request is rejected if the task isn't tracked, or if another request is already waiting for it.
        55: AwaitOutcome(task: Index) -> Verdict<Given> [without_data],
        /// Like [`Claim`], for a worker that knows steps. Only such a worker receives a task that has any.
        ///
        /// If `undoes` is set, the worker also receives tasks that need undoing, and the queue has an undo
        /// handler from now on.
        57: ClaimWith(wait: Wait, reader: Reader, undoes: bool) -> Verdict<Given> [frees],
        /// Like [`Done`], but also reports the task's encoded result, or the reason why it is missing.
        58: Complete(request: Sequence, result: Result<Bytes, Dropped>) -> bool [in_transactions],
        /// Begins a step of the attempt with this fencing token. With `sleep_ms`, the step is a sleep.
        ///
        /// An attempt can use each name once. A command with the same `call` number counts as a retry.
        59: BeginStep(token: Index, name: String, call: u64, sleep_ms: Option<u64>) -> Result<Begun, StepRefusal>,
        /// Stores the output of a step. If the step already has an output, this command returns that one
        /// instead, or is rejected if `must_be_first` is set.
        60: FinishStep(token: Index, name: String, output: Bytes, must_be_first: bool) -> Result<Option<Bytes>, StepRefusal> [without_data, in_transactions],
        /// Replaces the progress of the task that the attempt with this fencing token holds.
        61: SetProgress(token: Index, value: Bytes) -> Result<(), StepRefusal> [without_data],
        /// Like [`Add`], but each task comes with the milliseconds for which its result must be kept. Unless
        /// that is zero, the task is also tracked, as with [`AddTracked`].
        62: AddKept(tasks: Vec<((NewTask, Extras), u64)>) -> Result<Vec<Submitted>, Rejected> [in_transactions],
        /// Changes the settings that `policy` names, and returns the resulting policy.
        ///
        /// With `settings`, the command also has the effect of [`Reconfigure`]. Without them, it comes from a
        /// client that is opening the queue, and doesn't replace any value of a queue that was configured.
        63: Adjust(policy: Policy, settings: Option<RatedSettings>) -> Policy [without_data],
        /// Applies [`Cancel`] to the next batch of a group's waiting tasks, continuing from the given cursor.
        64: CancelGroup(group: String, from: Option<Cursor>) -> BulkProgress [frees],
        /// The form of [`Abort`] that is allowed in transactions.
        65: AbortWithin(task: Selector) -> bool [frees, in_transactions],
        /// The form of [`Discard`] that is allowed in transactions.
        66: DiscardWithin(item: Index) -> bool [frees, in_transactions],
        /// Sets whether the queue has an undo handler. Returns whether this changed the queue's state.
        67: SetUndoHandler(is_on: bool) -> bool [frees],
        /// Gives up on undoing a task. Returns whether the task needed undoing.
        68: SkipUndo(task: Index) -> bool [frees],
        /// Like [`Import`], but each task can have a worklog.
        69: ImportWith(import: ImportId, first: u64, records: Vec<FullRecord>) -> Result<u64, Rejected>,
        /// Like [`ImportOnce`], but each task can have a worklog.
        70: ImportOnceWith(records: Vec<(Origin, FullRecord)>) -> Result<(), Rejected>,
        /// Adds up to [`BATCH_TASKS`] kept results under their original IDs, skipping the IDs that the queue
        /// already knows. Returns how many were added.
        71: ImportResults(results: Vec<KeptRecord>) -> u64,
    }
    queries {
        /// Returns the first available item without removing it.
        13: Peek() -> Option<Bytes> [in_transactions],
        /// Returns whether a waiting item has the given value.
        14: Contains(value: Bytes) -> bool,
        /// Returns the queue's attempt limit, visibility timeout and capacity, and the number of items in
        /// each state.
        15: Inspect() -> Inspection [in_transactions],
        /// Returns the dead items whose IDs are greater than `after`, as many as fit in one response. An
        /// empty list means that there are no more.
        16: Dead(after: Index) -> Vec<(Index, Item)>,
        /// Returns the number of items in each state and all of the queue's settings except the rate limit.
        27: Survey() -> Overview,
        /// Returns the numbers of tasks that are due, delayed, unreadable, in progress and dead.
        28: Count() -> TaskCounts,
        /// Returns the tasks in the given state whose IDs are greater than `after`, as many as fit in one
        /// response. An empty list means that there are no more.
        29: List(state: TaskState, after: Index) -> Vec<Summary>,
        /// Returns the task with the given ID or key, if there is one.
        30: Find(task: Selector) -> Option<Summary>,
        /// Returns the schedule with the given name, or all schedules if `name` is `None`.
        31: Schedules(name: Option<String>) -> Vec<(String, ScheduleRecord)>,
        /// Returns the queue's full status. This includes everything that [`Survey`] returns, plus the rate
        /// limit, whether the queue is paused, and the longest wait.
        40: Status() -> QueueStatus,
        /// Returns a page of tasks, as [`List`] does, along with each task's [`Extras`].
        41: ListExtras(state: TaskState, after: Index) -> Vec<(Summary, Extras)>,
        /// Returns the task with the given ID or key, as [`Find`] does, along with its [`Extras`].
        42: FindExtras(task: Selector) -> Option<(Summary, Extras)>,
        /// Returns how many records of the given import the queue has received.
        44: Imported(import: ImportId) -> u64,
        /// Returns, for each origin, whether [`ImportOnce`] would skip its record. Only the first
        /// [`BATCH_TASKS`] origins are checked.
        46: HasOrigins(origins: Vec<Origin>) -> Vec<bool>,
        /// Returns whether a task that was added with [`AddTracked`] has finished, and if so, its outcome.
        48: Track(task: Index) -> Tracking,
        /// Returns the milliseconds until a [`PauseFor`] ends, or `None` if there is no such pause.
        53: ResumesIn() -> Option<u64>,
        /// Returns how many milliseconds a task had been due when the attempt with this fencing token began,
        /// or `None` if that attempt isn't in progress.
        54: Waited(token: Index) -> Option<u64>,
        /// Returns the IDs from `first` to `last` of the tasks that [`Abort`] stopped, but whose attempts
        /// haven't ended yet.
        56: Aborted(first: Index, last: Index) -> Vec<Index>,
        /// Returns a task's state, progress, outcome and result, or `None` if the queue doesn't know the task.
        72: Follow(task: Index) -> Option<Report>,
        /// Returns the errors and steps of a task that is in the queue.
        73: History(task: Index) -> Option<HistoryRecord>,
        /// Returns the queue's [`Policy`], and whether the queue has an undo handler.
        74: Policies() -> (Policy, bool),
        /// Returns the groups that follow the one named `after`, as many as fit in one response. An empty list
        /// means that there are no more.
        75: ListGroups(after: Option<String>) -> Vec<GroupInfo>,
    }
    close { 17 }
}

impl Leave {
    /// The command with which a worker announces that it is shutting down. It has no effect until the
    /// `TaskControl` feature is enabled.
    pub(super) const STOPPING: Leave = Leave { request: Sequence::ZERO, because: Returned::GivenBack };
}

impl From<Sequence> for Leave {
    fn from(request: Sequence) -> Self {
        Leave { request, because: Returned::GivenBack }
    }
}

/// The error returned when an item can't be added because the queue has reached its capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("the queue is full")]
pub struct Full;

/// An item in a queue, along with its delivery history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The item's encoded value.
    pub value: Bytes,
    /// The number of times the item has been delivered, excluding deliveries that didn't count as attempts.
    pub attempts: u32,
    /// The reason why the item last returned to the queue, or `None` if it never did.
    pub returned: Option<Returned>,
}

/// The reason why a delivered item or task returned to the queue instead of being completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Returned {
    /// The application dropped the item, or a handler postponed the task. This is also the reason if a worker
    /// was dropped or its client was closed during the attempt.
    GivenBack,
    /// The worker or client reported that processing failed.
    Failed,
    /// The client couldn't decode the value as its item type.
    Unreadable,
    /// The session of the client that held the item ended.
    SessionEnded,
    /// The queue's visibility timeout or time limit expired.
    TooSlow,
    /// The delivery was canceled, which doesn't count as an attempt. This happens if the application stops
    /// waiting before it receives the item, if it calls `give_back`, or if a worker cancels the handler
    /// during a graceful shutdown.
    Cancelled,
}

/// What a client receives when a [`Take`], [`Claim`] or [`Submit`] succeeds: either an item or the outcome of
/// a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Given {
    /// The item that was delivered for a [`Take`] or [`Claim`].
    Item(Item),
    /// The outcome of the item that was added with [`Submit`].
    Outcome(Outcome),
}

/// How a task finished: it was completed, became dead or was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Outcome {
    /// A worker completed the task.
    Done,
    /// The task used up its attempts or failed permanently.
    Dead,
    /// A client removed the task before it was completed.
    Removed,
}

/// What a queue knows about the outcome of a task, as returned by [`Track`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tracking {
    /// The queue has no outcome for the task. Either the task wasn't added with [`AddTracked`], or its
    /// outcome has expired. An outcome is kept for at least ten minutes after the task leaves the queue.
    Untracked,
    /// The task is waiting or in progress.
    Pending,
    /// The task finished with the given outcome. A dead task can still be revived or discarded, which changes
    /// the outcome.
    Ended(Outcome),
}

/// A queue's settings and the number of items in each state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The queue's settings.
    pub settings: QueueSettings,
    /// The number of waiting items, including tasks whose delay or backoff hasn't elapsed yet.
    pub ready: u64,
    /// The number of items in progress, which were delivered to a client and aren't finished yet.
    #[doc(alias("in_flight", "in_progress"))]
    pub in_hand: u64,
    /// The number of dead items.
    pub dead: u64,
}

/// An event that a queue sends to its clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueEvent {
    /// The queue made a decision about one of the client's requests, for example by delivering an item.
    Grant(GrantEvent<Given>),
    /// An item with this encoded value was added.
    Added(Bytes),
    /// An item with this encoded value was removed.
    Removed(Bytes),
    /// The queue was deleted.
    Deleted,
}
