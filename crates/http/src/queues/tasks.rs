//! Adding, removing and reviving tasks.

use std::time::Duration;

use atomix::Index;
use atomix::queue::TaskOptions;
use atomix::queue::op::{NAME_BYTES, Selector};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::TaskQueue;
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, Params};

pub(super) fn routes() -> Routes {
    let waiting = Routes::new().routes(routes!(submit_task)).routes(routes!(cancel_task));
    waiting.routes(routes!(revive_task)).routes(routes!(discard_task))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Submit {
    /// Milliseconds before a worker can get the task.
    delay_ms: Option<u64>,
    /// Of the tasks that are due, workers get those with the highest priority first. The default is 0.
    #[param(minimum = -128, maximum = 127)]
    priority: Option<i8>,
    /// The task is not added while another one with this key waits or is in hand. At most 1,024 bytes.
    key: Option<String>,
}

/// Names a task by one of its two names.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Chosen {
    /// The id of the task.
    id: Option<u64>,
    /// The key of a task that waits or is in hand, in place of `id`.
    key: Option<String>,
}

impl Chosen {
    pub(super) fn selector(self) -> Result<Selector> {
        match (self.id, self.key) {
            (Some(id), None) => Ok(Selector::Id(Index(id))),
            (None, Some(key)) => Ok(Selector::Key(key)),
            _ => Err(Problem::malformed("name the task by either `id` or `key`")),
        }
    }
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Dead {
    /// The id of a dead task.
    id: u64,
}

/// The result of a submission.
#[derive(Serialize, ToSchema)]
struct SubmittedTask {
    /// The id of the new task, or of the task that has its key.
    id: u64,
    /// Whether the task was added.
    is_new: bool,
}

fn found(is_found: bool, otherwise: String) -> Result<StatusCode> {
    if is_found { Ok(StatusCode::NO_CONTENT) } else { Err(Problem::new(Code::NotFound, otherwise)) }
}

/// Adds a task. Creates the queue with the default settings if there is none.
#[utoipa::path(post, path = "/v1/tasks/submit/{*path}", tag = "tasks", params(At, Submit), request_body = Data,
    responses(
    (status = 200, description = "Another task has the key, so nothing is added", body = SubmittedTask),
    (status = 201, description = "The task is added", body = SubmittedTask),
    (status = 409, description = "The queue is full"),
))]
async fn submit_task(
    caller: Caller,
    At(path): At,
    Params(params): Params<Submit>,
    Json(task): Json<Data>,
) -> Result<(StatusCode, Json<SubmittedTask>)> {
    let delay = Duration::from_millis(params.delay_ms.unwrap_or(0));
    let mut options = TaskOptions::new().delay(delay).priority(params.priority.unwrap_or(0));
    if let Some(key) = params.key {
        if key.len() > NAME_BYTES {
            return Err(Problem::malformed(format!("the `key` of a task has at most {NAME_BYTES} bytes")));
        }
        options = options.key(key);
    }
    let (task, options) = (&task.0, &options);
    let submit = |tasks: TaskQueue| async move { Ok(tasks.submit_with(task, options.clone()).await?) };
    let submitted = caller.client().await?.create(&path, submit).await?;
    let status = if submitted.is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, Json(SubmittedTask { id: submitted.id.0, is_new: submitted.is_new })))
}

/// Removes a task that waits.
#[utoipa::path(post, path = "/v1/tasks/cancel/{*path}", tag = "tasks", params(At, Chosen), responses(
    (status = 204, description = "The task is removed"),
    (status = 404, description = "No such task waits"),
))]
async fn cancel_task(caller: Caller, At(path): At, Params(chosen): Params<Chosen>) -> Result<StatusCode> {
    let selector = &chosen.selector()?;
    let cancel = |tasks: TaskQueue| async move {
        Ok(match selector {
            Selector::Id(id) => tasks.cancel(*id).await?,
            Selector::Key(key) => tasks.cancel_by_key(key).await?,
        })
    };
    let is_cancelled = caller.client().await?.create(&path, cancel).await?;
    found(is_cancelled, format!("no such task waits in {path}: it may be in hand, dead or done"))
}

/// Returns a dead task to its place, with all its attempts.
#[utoipa::path(post, path = "/v1/tasks/revive/{*path}", tag = "tasks", params(At, Dead), responses(
    (status = 204, description = "The task waits again"),
    (status = 404, description = "There is no such dead task, or another task has its key"),
))]
async fn revive_task(caller: Caller, At(path): At, Params(Dead { id }): Params<Dead>) -> Result<StatusCode> {
    let revive = |tasks: TaskQueue| async move { Ok(tasks.revive(Index(id)).await?) };
    let is_revived = caller.client().await?.create(&path, revive).await?;
    found(
        is_revived,
        format!("{path} has no dead task {id}, or a task with the same key waits or is in hand"),
    )
}

/// Removes a dead task.
#[utoipa::path(post, path = "/v1/tasks/discard/{*path}", tag = "tasks", params(At, Dead), responses(
    (status = 204, description = "The task is removed"),
    (status = 404, description = "There is no such dead task"),
))]
async fn discard_task(caller: Caller, At(path): At, Params(Dead { id }): Params<Dead>) -> Result<StatusCode> {
    let discard = |tasks: TaskQueue| async move { Ok(tasks.discard(Index(id)).await?) };
    let is_discarded = caller.client().await?.create(&path, discard).await?;
    found(is_discarded, format!("{path} has no dead task {id}"))
}
