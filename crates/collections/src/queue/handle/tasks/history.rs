//! The methods that inspect a task's steps and manage its undoing, and those that record steps and progress for
//! another process.

use std::fmt;
use std::time::Duration;

use atomix_resource::{Consistency, Handle, Index, ResourceError};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{AttemptError, DistributedTaskQueue};
use crate::queue::error::QueueError;
use crate::queue::handle::read;
use crate::queue::op::{
    BeginStep, Begun, FinishStep, History, HistoryRecord, Outcome, Policies, SetProgress, SetUndoHandler,
    SkipUndo, StepState,
};
use crate::queue::settings::milliseconds;
use crate::queue::state::Queue;

/// A task's errors and [steps](crate::queue::Attempt::step). An [undo handler](crate::queue::Worker::undo) uses
/// them to find out what it has to undo.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TaskHistory {
    /// Whether the task died or was canceled, or `None` if it is waiting or in progress.
    pub outcome: Option<Outcome>,
    /// The task's most recent errors, oldest first. These don't include the errors of its undo handler.
    pub errors: Vec<AttemptError>,
    /// The steps of the task's main handler, in the order in which they began.
    pub steps: Vec<StepInfo>,
    /// The steps of its undo handler. They are listed separately, so that a retry doesn't undo them too.
    pub undo_steps: Vec<StepInfo>,
}

/// A step that a task has begun.
#[derive(Clone)]
#[non_exhaustive]
pub struct StepInfo {
    /// The step's name.
    pub name: String,
    /// The step's [idempotency key](crate::queue::Step::key).
    pub key: String,
    /// Whether the step is a [sleep](crate::queue::Attempt::sleep).
    pub is_sleep: bool,
    /// Whether the step's output was stored, or the sleep is over. The work of an unfinished step may or may not
    /// have taken effect.
    pub is_finished: bool,
    output: Option<Bytes>,
}

impl TaskHistory {
    fn new(HistoryRecord { outcome, errors, worklog }: HistoryRecord) -> Self {
        let seed = worklog.seed;
        let step = |(name, state): (String, StepState)| StepInfo {
            key: seed.key_of(&name),
            name,
            is_sleep: matches!(state, StepState::Sleep(_)),
            is_finished: matches!(state, StepState::Stored(_) | StepState::Sleep(0)),
            output: if let StepState::Stored(output) = state { Some(output) } else { None },
        };
        let mut steps = Vec::from_iter(worklog.steps.into_iter().map(step));
        let undo_steps =
            steps.split_off(steps.len().saturating_sub(worklog.undo.map_or(0, |undo| undo.steps)));
        TaskHistory {
            outcome,
            errors: errors.into_iter().map(AttemptError::new).collect(),
            steps,
            undo_steps,
        }
    }

    /// Returns the step with this name, or `None` if it never began.
    #[must_use]
    pub fn step(&self, name: &str) -> Option<&StepInfo> {
        self.steps.iter().chain(&self.undo_steps).find(|step| step.name == name)
    }

    /// Returns the output of the step with this name, or `None` if it has none.
    ///
    /// # Errors
    /// Returns [`QueueError::Unreadable`] if the output can't be decoded as a `V`.
    pub fn output<V: DeserializeOwned>(&self, name: &str) -> Result<Option<V>, QueueError> {
        self.step(name).map_or(Ok(None), StepInfo::output)
    }

    /// Returns the main handler's steps that began but didn't finish.
    pub fn unfinished(&self) -> impl Iterator<Item = &StepInfo> {
        self.steps.iter().filter(|step| !step.is_finished)
    }
}

impl StepInfo {
    /// Returns the step's output, or `None` if it has none.
    ///
    /// # Errors
    /// Returns [`QueueError::Unreadable`] if the output can't be decoded as a `V`.
    pub fn output<V: DeserializeOwned>(&self) -> Result<Option<V>, QueueError> {
        self.output.as_ref().map(read).transpose()
    }
}

/// Leaves out the output, because this text often ends up in logs.
impl fmt::Debug for StepInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StepInfo")
            .field("name", &self.name)
            .field("is_sleep", &self.is_sleep)
            .field("is_finished", &self.is_finished)
            .finish_non_exhaustive()
    }
}

/// Immediately queries a task's history.
pub(in crate::queue::handle) fn history(
    queue: &Handle<Queue>,
    task: Index,
) -> impl Future<Output = Result<Option<TaskHistory>, QueueError>> + Send + use<> {
    let record = queue.query(&History { task }, Consistency::Linearizable);
    async move { Ok(record.await?.1.map(TaskHistory::new)) }
}

/// # Steps and undoing
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Returns the errors and steps of the task with the given ID, or `None` if it isn't in the queue.
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedTaskQueue::status`].
    pub fn history(
        &self,
        id: Index,
    ) -> impl Future<Output = Result<Option<TaskHistory>, QueueError>> + Send + use<T> {
        history(self.handle(), id)
    }

    /// Returns `true` if the queue has an [undo handler](crate::queue::Worker::undo), even if no worker is
    /// running it right now.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn has_undo_handler(&self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        let policies = self.handle().query(&Policies {}, Consistency::Linearizable);
        async move {
            match policies.await {
                // The cluster's upgrade isn't finished.
                Err(ResourceError::NotUnderstood { .. }) => Ok(false),
                policies => Ok(policies?.1.1),
            }
        }
    }

    /// Tells the queue that you have removed its [undo handler](crate::queue::Worker::undo) from all workers.
    /// Returns `false` if the queue had none.
    ///
    /// Tasks that die from now on aren't undone, and you can discard those that are waiting to be undone. The
    /// queue has an undo handler again as soon as a worker with one asks for a task.
    ///
    /// # Errors
    /// Returns [`ResourceError::NotUnderstood`], without changing anything, until the cluster has finished
    /// upgrading to version 0.3.0.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn remove_undo_handler(&self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&SetUndoHandler { is_on: false }).reply()
    }

    /// Gives up on undoing the task with the given ID, for example because you have undone its work by hand.
    /// Returns `false` if the task doesn't need undoing.
    ///
    /// The task then counts as undone. If an undo handler is running, its worker cancels it.
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedTaskQueue::remove_undo_handler`].
    pub fn skip_undo(&self, id: Index) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&SkipUndo { task: id }).reply()
    }

    /// Begins a step of the attempt with this fencing token. The HTTP gateway and the `atomix` command use this
    /// method and the next two for their callers.
    #[doc(hidden)]
    pub fn begin_step_for_caller(
        &self,
        token: Index,
        name: &str,
        call: u64,
        sleep: Option<Duration>,
    ) -> impl Future<Output = Result<Begun, QueueError>> + Send + use<T> {
        let begin = BeginStep { token, name: name.into(), call, sleep_ms: sleep.map(milliseconds) };
        let call = self.handle().command(&begin);
        async move { Ok(call.await?.1?) }
    }

    /// Stores a step's encoded output. Returns the output that the step already had, if any.
    #[doc(hidden)]
    pub fn finish_step_for_caller(
        &self,
        token: Index,
        name: &str,
        output: Bytes,
    ) -> impl Future<Output = Result<Option<Bytes>, QueueError>> + Send + use<T> {
        let finish = FinishStep::new(token, name, output, false);
        let call = finish.map(|finish| self.handle().command(&finish));
        async move { Ok(call?.await?.1?) }
    }

    /// Publishes a task's encoded progress.
    #[doc(hidden)]
    pub fn progress_for_caller(
        &self,
        token: Index,
        value: Bytes,
    ) -> impl Future<Output = Result<(), QueueError>> + Send + use<T> {
        let call = SetProgress::new(token, value).map(|progress| self.handle().command(&progress));
        async move { Ok(call?.await?.1?) }
    }
}
