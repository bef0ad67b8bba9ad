//! Routes for the handlers that undo unfinished tasks, and for the operators who look after them.

use atomix::queue::op::Selector;
use axum::http::StatusCode;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::TaskQueue;
use super::tasks::{ById, found, rounding_hint};
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::json::HistoryFacts;
use crate::problem::{Code, Problem, Result};
use crate::request::json::Json;
use crate::request::{At, NoParams, Params};

pub(super) fn routes() -> Routes {
    let tasks = Routes::new().routes(routes!(get_task_history)).routes(routes!(skip_task_undo));
    tasks.routes(routes!(get_undo_handler, remove_undo_handler))
}

/// Whether a queue keeps its unfinished tasks for an undo handler.
#[derive(Serialize, ToSchema)]
struct UndoHandler {
    registered: bool,
}

/// Returns a task's steps and errors, which tell an undo handler what to undo.
#[utoipa::path(get, path = "/v1/tasks/history/{*path}", tag = "tasks", params(At, ById), responses(
    (status = 200, description = "The history", body = HistoryFacts),
    (status = 404, description = "The task isn't in the queue"),
))]
async fn get_task_history(
    caller: Caller,
    At(path): At,
    Params(task): Params<ById>,
) -> Result<Json<HistoryFacts>> {
    let id = task.id()?;
    let read = |tasks: TaskQueue| async move { Ok(tasks.history(id).await?) };
    let history = caller.find(&path, read).await?.flatten().ok_or_else(|| {
        let hint = rounding_hint(&Selector::Id(id));
        Problem::new(
            Code::NotFound,
            format!("{path} has no task {id}: it may have been completed or removed{hint}"),
        )
    })?;
    Ok(Json(HistoryFacts::from(&history)))
}

/// Gives up undoing a task, for example after you have undone its work by hand.
#[utoipa::path(post, path = "/v1/tasks/skip-undo/{*path}", tag = "tasks", params(At, ById), responses(
    (status = 204, description = "The task no longer needs undoing"),
    (status = 404, description = "No such task needs undoing"),
))]
async fn skip_task_undo(caller: Caller, At(path): At, Params(task): Params<ById>) -> Result<StatusCode> {
    let id = task.id()?;
    let skip = |tasks: TaskQueue| async move { Ok(tasks.skip_undo(id).await?) };
    let absent = format!("{path} has no task {id} that needs undoing");
    found(caller.find(&path, skip).await?, &Selector::Id(id), absent)
}

/// Returns whether the queue has an undo handler. It gets one with the first `take` that has `undo=true`.
#[utoipa::path(get, path = "/v1/tasks/undo-handler/{*path}", tag = "tasks", params(At), responses(
    (status = 200, description = "Whether the queue has an undo handler", body = UndoHandler),
))]
async fn get_undo_handler(caller: Caller, At(path): At, _: NoParams) -> Result<Json<UndoHandler>> {
    let read = |tasks: TaskQueue| async move { Ok(tasks.has_undo_handler().await?) };
    Ok(Json(UndoHandler { registered: caller.find(&path, read).await? == Some(true) }))
}

/// Tells the queue that it no longer has an undo handler. Stop the workers that have one first.
#[utoipa::path(delete, path = "/v1/tasks/undo-handler/{*path}", tag = "tasks", params(At), responses(
    (status = 204, description = "The queue no longer keeps tasks for an undo handler"),
    (status = 404, description = "The queue has no undo handler"),
))]
async fn remove_undo_handler(caller: Caller, At(path): At, _: NoParams) -> Result<StatusCode> {
    let remove = |tasks: TaskQueue| async move { Ok(tasks.remove_undo_handler().await?) };
    match caller.find(&path, remove).await? {
        Some(true) => Ok(StatusCode::NO_CONTENT),
        _ => Err(Problem::new(Code::NotFound, format!("{path} has no undo handler"))),
    }
}
