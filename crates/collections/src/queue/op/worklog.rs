//! Arguments and responses of the operations for results, progress, steps and undoing, which were added in
//! version 0.3.0.

use atomix_resource::{Effect, HasEffect, Index, NotDone, ResourceError, Sequence};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use thiserror::Error;

use super::{
    AddKept, AttemptEnd, Complete, Extras, FinishStep, NewTask, Outcome, Rejected, SetProgress, TaskState,
};

/// The maximum size of a task's encoded result, in bytes.
pub const RESULT_BYTES: usize = 256 << 10;
/// The maximum size of a step's encoded output, in bytes.
pub const OUTPUT_BYTES: usize = 256 << 10;
/// The maximum size of a task's encoded progress, in bytes.
pub const PROGRESS_BYTES: usize = 4 << 10;
/// The maximum length of a step's name, in bytes.
pub const STEP_NAME_BYTES: usize = 256;
/// The maximum number of steps that a task's handler can begin. An undo handler can begin as many again.
pub const STEPS: usize = 1_000;
/// The maximum total size of a task's value and the names and outputs of its steps, in bytes. With this
/// limit, an import can always add the task in one command.
pub const STEPS_BYTES: usize = 768 << 10;
/// How many bytes an undo handler's steps can add beyond [`STEPS_BYTES`].
pub const UNDO_BYTES: usize = 128 << 10;
/// The maximum number of tasks that one group can run at the same time.
pub const GROUP_CONCURRENCY: u32 = 1_000;

/// The settings that only change when a client names them, so that older clients leave them alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// How long the queue keeps the result of every task, in milliseconds.
    pub keep_results_ms: Option<u64>,
    /// How many tasks of one group can run at the same time.
    pub group_concurrency: Option<u32>,
}

impl Policy {
    /// Returns these settings, with those that they don't name taken from `other`.
    #[must_use]
    pub fn or(self, other: Policy) -> Policy {
        Policy {
            keep_results_ms: self.keep_results_ms.or(other.keep_results_ms),
            group_concurrency: self.group_concurrency.or(other.group_concurrency),
        }
    }
}

/// The reason why a task was completed without the result that its handler returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Dropped {
    /// The encoded result was larger than 256 KiB.
    #[error("the result was too large; the maximum is {RESULT_BYTES} bytes")]
    TooLarge,
    /// The result couldn't be encoded.
    #[error("the result couldn't be encoded")]
    Unencodable,
    /// A quota or a disk was full, the cluster remained overloaded, or the transaction that completed the task
    /// had no space left.
    #[error("there was no space for the result")]
    NoRoom,
    /// The worker didn't send the result, because nobody had asked for it when the attempt began.
    #[error("the result was only requested after its attempt had begun")]
    NotKept,
}

impl Dropped {
    /// Returns the reason to report in a second [`Complete`] after the first one was rejected with `error`.
    /// `None` means that the worker must send `Done` instead.
    #[doc(hidden)]
    #[must_use]
    pub fn of(error: &ResourceError) -> Option<Self> {
        match error {
            ResourceError::NotDone(NotDone::TooLarge) => Some(Dropped::TooLarge),
            ResourceError::NotUnderstood { .. } | ResourceError::NotDone(NotDone::Forbidden) => None,
            _ => Some(Dropped::NoRoom),
        }
    }

    pub(in crate::queue) fn check(value: Bytes) -> Result<Bytes, Dropped> {
        if value.len() > RESULT_BYTES { Err(Dropped::TooLarge) } else { Ok(value) }
    }
}

impl Complete {
    /// Creates the command for an encoded result, which is left out if it is too large.
    #[must_use]
    pub fn new(request: Sequence, value: Bytes) -> Self {
        Complete { request, result: Dropped::check(value) }
    }
}

impl AddKept {
    pub(in crate::queue) fn of(tasks: Vec<(NewTask, Extras)>) -> Self {
        let with_time = |(task, extras): (NewTask, Extras)| {
            let keep_ms = extras.keep_ms;
            ((task, extras), keep_ms)
        };
        AddKept { tasks: tasks.into_iter().map(with_time).collect() }
    }
}

impl FinishStep {
    /// Creates the command, unless the output is too large. Such an output might not even fit in a command.
    pub(in crate::queue) fn new(
        token: Index,
        name: &str,
        output: Bytes,
        must_be_first: bool,
    ) -> Result<Self, StepRefusal> {
        if output.len() > OUTPUT_BYTES {
            return Err(StepRefusal::TooLarge);
        }
        Ok(FinishStep { token, name: name.into(), output, must_be_first })
    }
}

impl SetProgress {
    pub(in crate::queue) fn new(token: Index, value: Bytes) -> Result<Self, StepRefusal> {
        if value.len() > PROGRESS_BYTES {
            Err(StepRefusal::ProgressTooLarge)
        } else {
            Ok(SetProgress { token, value })
        }
    }
}

/// What a handler must do about a step that it has begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Begun {
    /// Run the step's work, and then store its output.
    Run {
        /// The step's idempotency key.
        key: String,
    },
    /// Use this output, which an earlier attempt stored.
    Stored(Bytes),
    /// Postpone the task, because the step is a sleep that isn't over yet.
    Sleeping {
        /// The remaining time, in milliseconds.
        ms: u64,
    },
    /// Continue, because the step is a sleep that is over.
    Slept,
}

/// The reason why a queue rejected a step or a task's progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StepRefusal {
    /// The attempt has ended or lost its task.
    #[error("not done: the attempt no longer holds its task")]
    Lost,
    /// The attempt has already used the step's name.
    #[error("not done: this attempt has already used the step's name; in a loop, add a counter to the name")]
    Repeated,
    /// The task has used the same name for a step and for a sleep.
    #[error("not done: a step and a sleep can't have the same name")]
    OtherKind,
    /// The task hasn't begun a step with this name.
    #[error("not done: the step hasn't begun")]
    NotBegun,
    /// A transaction tried to store the output of a step that already has one.
    #[error("not done: the step already has an output")]
    AlreadyStored,
    /// The step's name is empty or longer than 256 bytes.
    #[error("not done: a step's name must be 1 to {STEP_NAME_BYTES} bytes long")]
    BadName,
    /// The task already has 1,000 steps.
    #[error("not done: a task can have at most {STEPS} steps")]
    TooMany,
    /// The output is larger than 256 KiB, or the task's value and steps would exceed 768 KiB.
    #[error(
        "not done: a step's output can have at most {OUTPUT_BYTES} bytes, and a task with all of its steps \
         at most {STEPS_BYTES}; store large data elsewhere"
    )]
    TooLarge,
    /// The progress is larger than 4 KiB.
    #[error("not done: a task's progress can have at most {PROGRESS_BYTES} bytes")]
    ProgressTooLarge,
    /// An undo handler used the name of one of the main handler's steps.
    #[error("not done: the main handler has a step with this name; give the undo handler's step a new one")]
    OtherHandler,
}

impl StepRefusal {
    /// Returns `true` if the task has reached a limit, so that retrying it would only repeat the step's work.
    #[must_use]
    pub fn is_permanent(self) -> bool {
        matches!(self, StepRefusal::TooMany | StepRefusal::TooLarge)
    }
}

impl HasEffect for StepRefusal {
    fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// The random-looking bytes from which the idempotency keys of one task's steps are derived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySeed(pub [u8; 16]);

impl KeySeed {
    /// Returns the idempotency key of a step. Other services store these keys, so this must never change.
    #[must_use]
    pub fn key_of(self, step: &str) -> String {
        let hash = Sha256::new_with_prefix(self.0).chain_update(step).finalize();
        format!("{:032x}", u128::from_be_bytes(std::array::from_fn(|at| hash[at])))
    }
}

/// How far a step has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepState {
    /// The step has begun, but has no output.
    Begun,
    /// The step finished with this encoded output.
    Stored(Bytes),
    /// The step is a sleep, of which this many milliseconds remain.
    Sleep(u64),
}

/// How far the undoing of a task has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoRecord {
    /// Whether the task was canceled or aborted, so that it leaves the queue once it is undone.
    pub is_removed: bool,
    /// Whether the task was ever delivered to an undo handler.
    pub has_started: bool,
    /// Whether an undo handler has succeeded, or a user gave up on it.
    pub is_done: bool,
    /// The number of attempts that the undo handler has made.
    pub attempts: u32,
    /// The number of steps that the undo handler has begun. They are the last ones in the task's list.
    pub steps: usize,
    /// How the undo handler's most recent failed attempt ended.
    pub error: Option<AttemptEnd>,
}

/// What a task's attempts have recorded, in the form that responses and exports use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorklogRecord {
    /// How long the task's submitter asked the queue to keep the result, in milliseconds.
    pub keep_ms: u64,
    /// The task's most recent encoded progress.
    pub progress: Option<Bytes>,
    /// The source of the steps' idempotency keys.
    pub seed: KeySeed,
    /// The names and states of the steps, in the order in which they began.
    pub steps: Vec<(String, StepState)>,
    /// The state of the task's undoing, if it needs any.
    pub undo: Option<UndoRecord>,
}

impl WorklogRecord {
    /// Checks the record against the limits that apply to each of its parts.
    ///
    /// # Errors
    /// Returns an error if a name, an output or the progress is too large, or if there are too many steps.
    pub fn check(&self) -> Result<(), Rejected> {
        let is_valid = |(name, state): &(String, StepState)| {
            (1..=STEP_NAME_BYTES).contains(&name.len())
                && !matches!(state, StepState::Stored(output) if output.len() > OUTPUT_BYTES)
        };
        let fits = self.steps.len() <= 2 * STEPS
            && self.steps.iter().all(is_valid)
            && self.progress.as_ref().is_none_or(|progress| progress.len() <= PROGRESS_BYTES);
        if fits { Ok(()) } else { Err(Rejected::BadWorklog) }
    }
}

/// What a queue keeps about a task that has left it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    /// The task's encoded result or the reason why it was dropped, or `None` if the task was removed.
    pub result: Option<Result<Bytes, Dropped>>,
    /// The number of attempts that the task used.
    pub attempts: u32,
    /// The last error of a task that was removed.
    pub error: Option<AttemptEnd>,
    /// How far the undoing of the task came, if it needed any.
    pub undo: Option<Box<UndoRecord>>,
}

/// A kept result in an export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptRecord {
    /// The ID that the task had.
    pub id: Index,
    /// How much longer the result is kept, in milliseconds.
    pub ttl_ms: u64,
    /// The result itself.
    pub kept: Kept,
}

/// The state, progress and outcome of one task, as returned by [`Follow`](super::Follow).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The task's state, or `None` if it has left the queue.
    pub state: Option<TaskState>,
    /// The task's outcome, or `None` if it is waiting or in progress.
    pub outcome: Option<Outcome>,
    /// The number of attempts so far.
    pub attempts: u32,
    /// How the most recent failed attempt ended.
    pub error: Option<AttemptEnd>,
    /// The task's most recent encoded progress.
    pub progress: Option<Bytes>,
    /// The task's encoded result or the reason why it was dropped, or `None` if the queue keeps neither.
    pub result: Option<Result<Bytes, Dropped>>,
    /// The state of the task's undoing, if it needs any.
    pub undo: Option<UndoRecord>,
}

/// A task's errors and steps, as returned by [`History`](super::History).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryRecord {
    /// The task's outcome, or `None` if it is waiting or in progress.
    pub outcome: Option<Outcome>,
    /// The task's most recent errors, oldest first, each with its age in milliseconds.
    pub errors: Vec<(u64, AttemptEnd)>,
    /// The task's steps.
    pub worklog: WorklogRecord,
}
