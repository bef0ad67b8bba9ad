//! JSON for tasks.

use std::collections::BTreeMap;

use atomix::queue::{AttemptError, Returned, TaskInfo};
use atomix::resource::encoding::Any;
use serde::{Serialize, Serializer};
use utoipa::openapi::schema::{ObjectBuilder, Schema, SchemaType, Type};
use utoipa::openapi::{KnownFormat, RefOr, SchemaFormat};
use utoipa::{PartialSchema, ToSchema};

use super::{MAX_EXACT, milliseconds};

/// A task's ID or fencing token, which is written as a string if JavaScript would round it.
#[derive(Clone, Copy, Debug)]
pub struct TaskNumber(pub u64);

impl TaskNumber {
    /// Returns the JSON number or string.
    #[must_use]
    pub fn to_json(self) -> Any {
        if self.0 <= MAX_EXACT { Any::Unsigned(self.0.into()) } else { Any::Text(self.0.to_string()) }
    }
}

impl Serialize for TaskNumber {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_json().serialize(serializer)
    }
}

impl PartialSchema for TaskNumber {
    fn schema() -> RefOr<Schema> {
        ObjectBuilder::new()
            .schema_type(SchemaType::from_iter([Type::Integer, Type::String]))
            .format(Some(SchemaFormat::KnownFormat(KnownFormat::Int64)))
            .minimum(Some(0))
            .description(Some("A number, or a string of decimal digits if it is 2^53 or more."))
            .into()
    }
}

impl ToSchema for TaskNumber {}

/// The status and history of a task.
#[derive(Debug, Serialize, ToSchema)]
pub struct TaskFacts {
    /// `id`, always as a string.
    #[schema(required = false)]
    id_text: String,
    /// The number of attempts so far, including any that is in progress.
    attempts: u32,
    /// Why the task was last returned to its queue.
    reason: Option<&'static str>,
    /// Whether the task is waiting for a Rust worker that can decode it.
    unreadable: bool,
    /// Whether the task was aborted, and is only in progress until its worker stops.
    #[schema(required = false)]
    aborted: bool,
    /// The last five errors, oldest first.
    errors: Vec<TaskError>,
    key: Option<String>,
    group: Option<String>,
    headers: BTreeMap<String, String>,
    priority: i8,
    /// Milliseconds since the task was submitted.
    age_ms: Option<u64>,
    /// How long a worker has been running the task, in milliseconds.
    running_ms: Option<u64>,
}

/// Why an attempt didn't complete its task.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct TaskError {
    attempt: u32,
    /// Milliseconds since the attempt ended.
    age_ms: u64,
    /// `failed`, `given back`, `session ended`, `too slow` or `unreadable`.
    reason: &'static str,
    text: String,
}

impl From<&AttemptError> for TaskError {
    fn from(error: &AttemptError) -> Self {
        TaskError {
            attempt: error.attempt,
            age_ms: milliseconds(error.age),
            reason: reason(Some(error.reason)),
            text: error.text.clone(),
        }
    }
}

impl From<&TaskInfo<Any>> for TaskFacts {
    fn from(task: &TaskInfo<Any>) -> Self {
        TaskFacts {
            id_text: task.id.0.to_string(),
            attempts: task.attempts,
            reason: task.returned.is_some().then(|| reason(task.returned)),
            unreadable: task.is_unreadable,
            aborted: task.is_aborted,
            errors: task.errors.iter().map(TaskError::from).collect(),
            key: task.key.clone(),
            group: task.group.clone(),
            headers: task.headers.clone(),
            priority: task.priority,
            age_ms: task.age.map(milliseconds),
            running_ms: task.running_for.map(milliseconds),
        }
    }
}

/// Describes why a task was returned to its queue.
#[must_use]
pub fn reason(returned: Option<Returned>) -> &'static str {
    match returned {
        Some(Returned::GivenBack | Returned::Cancelled) => "given back",
        Some(Returned::Failed) => "failed",
        Some(Returned::SessionEnded) => "session ended",
        Some(Returned::TooSlow) => "too slow",
        _ => "unreadable",
    }
}
