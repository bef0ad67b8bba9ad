//! JSON for tasks.

use std::collections::BTreeMap;

use atomix::queue::{Returned, TaskInfo};
use atomix::resource::encoding::Any;
use serde::Serialize;
use utoipa::ToSchema;

use super::milliseconds;

/// The status and history of a task.
#[derive(Debug, Serialize, ToSchema)]
pub struct TaskFacts {
    /// `id` as a string. Prefer this field, because JavaScript may round the number.
    #[schema(required = false)]
    id_text: String,
    /// The number of attempts so far, including any that is in progress.
    attempts: u32,
    /// Why the task was last returned to its queue.
    reason: Option<&'static str>,
    /// Whether the task is waiting for a Rust worker that can decode it.
    unreadable: bool,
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
struct TaskError {
    attempt: u32,
    /// Milliseconds since the attempt ended.
    age_ms: u64,
    /// `failed`, `given back`, `session ended`, `too slow` or `unreadable`.
    reason: &'static str,
    text: String,
}

impl From<&TaskInfo<Any>> for TaskFacts {
    fn from(task: &TaskInfo<Any>) -> Self {
        let errors = task.errors.iter().map(|error| TaskError {
            attempt: error.attempt,
            age_ms: milliseconds(error.age),
            reason: reason(Some(error.reason)),
            text: error.text.clone(),
        });
        TaskFacts {
            id_text: task.id.0.to_string(),
            attempts: task.attempts,
            reason: task.returned.is_some().then(|| reason(task.returned)),
            unreadable: task.is_unreadable,
            errors: errors.collect(),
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
