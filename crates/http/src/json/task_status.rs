//! JSON for a task's status and its steps.

use atomix::QueueError;
use atomix::queue::{Dropped, NoResult, Outcome, StepInfo, TaskHistory, TaskState, TaskStatus};
use atomix::resource::encoding::Any;
use serde::Serialize;
use utoipa::ToSchema;

use super::tasks::TaskError;
use super::{Data, TaskNumber};

/// How a task ended. `removed` means that it was canceled, or was discarded after it became dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Stage {
    Pending,
    Done,
    Dead,
    Removed,
}

impl From<Option<Outcome>> for Stage {
    fn from(outcome: Option<Outcome>) -> Self {
        match outcome {
            None => Stage::Pending,
            Some(Outcome::Done) => Stage::Done,
            Some(Outcome::Dead) => Stage::Dead,
            Some(_) => Stage::Removed,
        }
    }
}

/// The state, progress and outcome of a task.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = TaskStatus)]
pub struct StatusFacts {
    id: TaskNumber,
    /// `id`, always as a string.
    id_text: String,
    /// `waiting`, `in-hand` or `dead`, or `null` once the task has left the queue.
    #[schema(required)]
    state: Option<&'static str>,
    #[schema(inline)]
    outcome: Stage,
    /// The number of attempts so far, including any that is in progress.
    attempts: u32,
    /// The most recent error message.
    #[schema(required)]
    error: Option<String>,
    /// The latest progress that a handler published, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    progress: Option<Data>,
    /// The result of a task that is done, unless there is a `no_result`.
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<Data>,
    /// Why a task that is done has no `result`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    no_result: Option<MissingResult>,
    #[schema(required)]
    undo: Option<TaskUndo>,
}

/// `not-kept` means that neither the submitter nor the queue asked to keep the result, or that it has expired.
/// `no-room` means that a quota was full.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum MissingResult {
    NotKept,
    TooLarge,
    Unencodable,
    NoRoom,
}

/// How far the undo handler has got with a task that needs undoing.
#[derive(Debug, Serialize, ToSchema)]
struct TaskUndo {
    done: bool,
    attempts: u32,
    /// The undo handler's most recent error message.
    #[schema(required)]
    error: Option<String>,
}

impl From<&TaskStatus> for StatusFacts {
    fn from(status: &TaskStatus) -> Self {
        let (result, no_result) = match status.result::<Any>() {
            _ if status.outcome != Some(Outcome::Done) => (None, None),
            Err(QueueError::NoResult(why)) => (None, Some(missing(&why))),
            result => (readable(result.map(Some)), None),
        };
        StatusFacts {
            id: TaskNumber(status.id.0),
            id_text: status.id.0.to_string(),
            state: status.state.map(|state| match state {
                TaskState::InHand => "in-hand",
                TaskState::Dead => "dead",
                _ => "waiting",
            }),
            outcome: status.outcome.into(),
            attempts: status.attempts,
            error: status.error.clone(),
            progress: readable(status.progress()),
            result,
            no_result,
            undo: status.undo.as_ref().map(|undo| TaskUndo {
                done: undo.is_done,
                attempts: undo.attempts,
                error: undo.error.clone(),
            }),
        }
    }
}

fn missing(why: &NoResult) -> MissingResult {
    match why {
        NoResult::Dropped(Dropped::TooLarge) => MissingResult::TooLarge,
        NoResult::Dropped(Dropped::Unencodable) => MissingResult::Unencodable,
        NoResult::Dropped(Dropped::NoRoom) => MissingResult::NoRoom,
        _ => MissingResult::NotKept,
    }
}

/// Describes a corrupt value instead of failing, so that it doesn't hide the rest of the response.
fn readable(value: Result<Option<Any>, QueueError>) -> Option<Data> {
    value.unwrap_or_else(|error| Some(Any::Text(format!("unreadable: {error}")))).map(Data)
}

/// What has happened to a task so far.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = TaskHistory)]
pub struct HistoryFacts {
    #[schema(inline)]
    outcome: Stage,
    /// The last five errors, oldest first.
    errors: Vec<TaskError>,
    /// The steps of the main handler, in the order in which they began.
    steps: Vec<TaskStep>,
    /// The steps of the undo handler.
    undo_steps: Vec<TaskStep>,
}

/// A step that a task has begun.
#[derive(Debug, Serialize, ToSchema)]
struct TaskStep {
    name: String,
    /// The idempotency key for the service that the step calls.
    key: String,
    /// Whether the step is a sleep.
    sleep: bool,
    /// If this is `false`, the step's work may or may not have taken effect.
    finished: bool,
    /// The stored output, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    output: Option<Data>,
}

impl From<&TaskHistory> for HistoryFacts {
    fn from(history: &TaskHistory) -> Self {
        let step = |step: &StepInfo| TaskStep {
            name: step.name.clone(),
            key: step.key.clone(),
            sleep: step.is_sleep,
            finished: step.is_finished,
            output: if step.is_sleep { None } else { readable(step.output()) },
        };
        HistoryFacts {
            outcome: history.outcome.into(),
            errors: history.errors.iter().map(TaskError::from).collect(),
            steps: history.steps.iter().map(step).collect(),
            undo_steps: history.undo_steps.iter().map(step).collect(),
        }
    }
}
