//! Routes for taking items and tasks, and for reporting their results.

use std::time::Duration;

use atomix::Index;
use atomix::queue::Failure;
use atomix::queue::op::Retry;
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::completion::TaskCompletion;
use super::delegated::SessionRequest;
use super::grant::{Ending, Grant, Kind, Skill, Wanted};
use super::keys::TakeKey;
use super::rejection::Rejection;
use super::session_header::SessionHeader;
use super::survivals::{Survivals, SurvivedHeader};
use super::{Options, Wait};
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::problem::{Problem, Result};
use crate::request::json::Json;
use crate::request::{At, NoParams, Params};

pub(super) fn routes() -> Routes {
    let items =
        Routes::new().routes(routes!(take_item)).routes(routes!(finish_item)).routes(routes!(fail_item));
    let items = items.routes(routes!(release_item));
    let tasks =
        Routes::new().routes(routes!(take_task)).routes(routes!(finish_task)).routes(routes!(fail_task));
    let tasks = tasks.routes(routes!(postpone_task)).routes(routes!(stop_taking_tasks));
    items.merge(tasks.routes(routes!(release_task)).routes(routes!(extend_task)))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct TakenGrant {
    /// The `grant` number that you received with the item or task.
    grant: u64,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Extend {
    /// The `grant` number that you received with the item or task.
    grant: u64,
    /// Keeps the task's visibility timeout (`patience_ms`) from expiring for this many milliseconds from now.
    by_ms: u64,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Postpone {
    /// The `grant` number that you received with the task.
    grant: u64,
    /// How long the task waits before it runs again, in milliseconds.
    delay_ms: u64,
}

/// Why a task was postponed.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TaskPostponement {
    /// A message that the queue records among the task's errors.
    reason: Option<String>,
}

/// Why a task failed, and whether to retry it.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TaskFailure {
    /// The error message. If it is longer than 1,024 bytes, the queue keeps only its beginning and end.
    error: Option<String>,
    /// If `false`, the task becomes dead immediately instead of being retried.
    retry: Option<bool>,
    /// The delay before the next attempt, in milliseconds. Overrides the queue's backoff.
    retry_after_ms: Option<u64>,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct TakeTask {
    /// How long to wait, in milliseconds. By default, the request doesn't wait. The server limits the wait to
    /// 30 seconds or four times the session's `ttl_ms`, whichever is shorter. If the wait would end during
    /// the waiting period after a restore, the request fails immediately with status 503.
    wait_ms: Option<u64>,
    /// Says that the worker has an undo handler, and knows steps. From then on, the queue keeps each task that
    /// dies, or that is canceled after it began a step, until such a worker has undone it.
    undo: Option<bool>,
}

/// The optional details that a worker wants with its task (RFC 7240).
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(super) struct Preferences {
    /// Send `timing` to receive `waited_ms`, which costs the cluster one more read. Send `steps` if the worker
    /// knows steps, or it never receives a task that has begun one. Separate both with a comma.
    #[param(rename = "Prefer", nullable = false)]
    prefer: Option<String>,
}

impl Preferences {
    pub(super) fn skill(&self, undo: Option<bool>) -> Skill {
        match (undo, self.has("steps")) {
            (Some(true), _) => Skill::Undoing,
            (_, true) => Skill::Steps,
            (_, false) => Skill::Plain,
        }
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.prefer.iter().flat_map(|list| list.split(',')).any(|it| it.trim().eq_ignore_ascii_case(name))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Preferences {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let lists = parts.headers.get_all("prefer").iter().filter_map(|list| list.to_str().ok());
        Ok(Preferences { prefer: lists.map(String::from).reduce(|all, list| all + "," + &list) })
    }
}

pub(super) async fn take(
    request: &SessionRequest,
    path: &str,
    wanted: Wanted,
    wait_ms: Option<u64>,
    wants_timing: bool,
) -> Result<Option<Grant>> {
    let Some(mut grant) = request.acquire(path, &wanted, None, wait_ms).await? else { return Ok(None) };
    if wants_timing && let Some(token) = &grant.token {
        grant.waited_ms = request.waited_ms(path, Index(token.0)).await;
    }
    Ok(Some(grant))
}

fn respond(taken: Result<Option<Grant>>) -> Result<Response, Rejection> {
    let taken = taken.map_err(Rejection::of_request)?;
    Ok(taken.map_or_else(|| StatusCode::NO_CONTENT.into_response(), |grant| Json(grant).into_response()))
}

/// Handles a request that completes, fails or releases an item or task.
async fn report(
    request: Result<SessionRequest>,
    kind: Kind,
    path: &str,
    TakenGrant { grant }: TakenGrant,
    ending: Ending,
) -> Result<StatusCode, Rejection> {
    let reported = match request {
        Ok(request) => request.end(kind, path, grant, &ending).await,
        Err(problem) => Err(problem.into()),
    };
    reported.map(|()| StatusCode::NO_CONTENT).map_err(Rejection::of_report)
}

/// Takes the first item. The queue keeps the item until you report it as done.
///
/// An item has no fencing token. Closing the session while it holds the item uses up an attempt.
#[utoipa::path(post, path = "/v1/queues/take/{*path}", tag = "queues", params(At, Wait, SessionHeader, TakeKey),
    responses(
    (status = 200, description = "The item", body = Grant),
    (status = 204, description = "No item became available in time"),
))]
async fn take_item(
    request: SessionRequest,
    At(path): At,
    Params(wait): Params<Wait>,
    key: TakeKey,
) -> Result<Response, Rejection> {
    respond(take(&request, &path, Wanted::Item { key: key.key }, wait.wait_ms, false).await)
}

/// Marks an item that the session took as done, which removes it from the queue.
#[utoipa::path(post, path = "/v1/queues/done/{*path}", tag = "queues", params(At, TakenGrant, SessionHeader), responses(
    (status = 204, description = "The item was removed"),
    (status = 409, description = "The session no longer holds the item"),
))]
async fn finish_item(
    request: Result<SessionRequest>,
    At(path): At,
    Params(params): Params<TakenGrant>,
) -> Result<StatusCode, Rejection> {
    report(request, Kind::Item, &path, params, Ending::Done).await
}

/// Returns an item to its position in the queue, and counts the attempt as failed.
#[utoipa::path(post, path = "/v1/queues/fail/{*path}", tag = "queues", params(At, TakenGrant, SessionHeader),
    responses((status = 204, description = "The session no longer holds the item")))]
async fn fail_item(
    request: Result<SessionRequest>,
    At(path): At,
    Params(params): Params<TakenGrant>,
) -> Result<StatusCode, Rejection> {
    report(request, Kind::Item, &path, params, Ending::Release).await
}

/// Returns an item to its position in the queue without counting the attempt.
#[utoipa::path(post, path = "/v1/queues/release/{*path}", tag = "queues", params(At, TakenGrant, SessionHeader),
    responses((status = 204, description = "The session no longer holds the item")))]
async fn release_item(
    request: Result<SessionRequest>,
    At(path): At,
    Params(params): Params<TakenGrant>,
) -> Result<StatusCode, Rejection> {
    report(request, Kind::Item, &path, params, Ending::Return).await
}

/// Takes the next task that is due.
///
/// Renewing the session doesn't extend the task's visibility timeout or time limit. If the session expires,
/// the attempt counts as failed, but closing the session doesn't use up an attempt.
///
/// If the sessions of a task's last two attempts expired, the task is suspected of crashing its workers. A
/// session that receives such a task gets no other one until that attempt has ended, or for at most 30 seconds.
#[utoipa::path(post, path = "/v1/tasks/take/{*path}", tag = "tasks",
    params(At, TakeTask, SessionHeader, TakeKey, Preferences, SurvivedHeader), responses(
    (status = 200, description = "The task", body = Grant),
    (status = 204, description = "No task became available in time"),
))]
async fn take_task(
    request: SessionRequest,
    At(path): At,
    Params(TakeTask { wait_ms, undo }): Params<TakeTask>,
    TakeKey { key }: TakeKey,
    preferences: Preferences,
    caller: Caller,
    survivals: Survivals,
) -> Result<Response, Rejection> {
    survivals.report(&caller, &path).await;
    let wanted = Wanted::Task { key, skill: preferences.skill(undo) };
    respond(take(&request, &path, wanted, wait_ms, preferences.has("timing")).await)
}

/// Marks a task that the session took as done, which removes it from the queue.
///
/// Works even after `valid_for_ms`, until another worker gets the task. You can retry this request while the
/// session is open. After that, a retry's effect is `unknown`.
///
/// The task is done even if its result can't be read or stored. Its status then says why it has no result.
#[utoipa::path(post, path = "/v1/tasks/done/{*path}", tag = "tasks", params(At, TakenGrant, SessionHeader),
    request_body = Option<TaskCompletion>, responses(
    (status = 204, description = "The task is done"),
    (status = 409, description = "The session no longer holds the task"),
))]
async fn finish_task(
    request: Result<SessionRequest>,
    At(path): At,
    Params(params): Params<TakenGrant>,
    body: Result<Options<TaskCompletion>>,
) -> Result<StatusCode, Rejection> {
    let ending = TaskCompletion::ending(body.map(|Options(body)| body))?;
    report(request, Kind::Task, &path, params, ending).await
}

/// Reports that the current attempt at a task failed.
#[utoipa::path(post, path = "/v1/tasks/fail/{*path}", tag = "tasks", params(At, TakenGrant, SessionHeader),
    request_body = Option<TaskFailure>, responses(
    (status = 204, description = "The task will be retried or was moved to the dead-letter queue"),
    (status = 409, description = "The session no longer holds the task"),
))]
async fn fail_task(
    request: Result<SessionRequest>,
    At(path): At,
    Params(params): Params<TakenGrant>,
    Options(body): Options<TaskFailure>,
) -> Result<StatusCode, Rejection> {
    let error = Failure::new(body.error.as_deref().unwrap_or("the worker has reported a failure"));
    let retry = match (body.retry, body.retry_after_ms) {
        (Some(false), Some(_)) => {
            return Err(Problem::malformed("`retry_after_ms` can't be used when `retry` is false").into());
        }
        (Some(false), None) => Retry::Never,
        (_, Some(delay)) => Retry::After(delay),
        (_, None) => Retry::AfterBackoff,
    };
    report(request, Kind::Task, &path, params, Ending::Fail(error, retry)).await
}

/// Runs a task again after a delay, without counting the attempt.
///
/// Use this when nothing is wrong with the task, but it is too early to run it. The task keeps its key, and
/// later tasks in its group wait for it.
#[utoipa::path(post, path = "/v1/tasks/postpone/{*path}", tag = "tasks", params(At, Postpone, SessionHeader),
    request_body = Option<TaskPostponement>, responses(
    (status = 204, description = "The task will run again after the delay"),
    (status = 409, description = "The session no longer holds the task"),
))]
async fn postpone_task(
    request: Result<SessionRequest>,
    At(path): At,
    Params(Postpone { grant, delay_ms }): Params<Postpone>,
    Options(body): Options<TaskPostponement>,
) -> Result<StatusCode, Rejection> {
    let reason = Failure::new(body.reason.as_deref().unwrap_or("the worker postponed the task"));
    let ending = Ending::Fail(reason, Retry::Postponed(delay_ms));
    report(request, Kind::Task, &path, TakenGrant { grant }, ending).await
}

/// Returns a task to its position in the queue without counting the attempt.
#[utoipa::path(post, path = "/v1/tasks/release/{*path}", tag = "tasks", params(At, TakenGrant, SessionHeader),
    responses((status = 204, description = "The session no longer holds the task")))]
async fn release_task(
    request: Result<SessionRequest>,
    At(path): At,
    Params(params): Params<TakenGrant>,
) -> Result<StatusCode, Rejection> {
    report(request, Kind::Task, &path, params, Ending::Release).await
}

/// Extends a task's visibility timeout, up to the queue's time limit.
#[utoipa::path(post, path = "/v1/tasks/extend/{*path}", tag = "tasks", params(At, Extend, SessionHeader), responses(
    (status = 200, description = "The task, with an updated `valid_for_ms`", body = Grant),
    (status = 409, description = "The session no longer holds the task"),
))]
async fn extend_task(
    request: SessionRequest,
    At(path): At,
    Params(params): Params<Extend>,
) -> Result<Json<Grant>> {
    request.extend(&path, params.grant, Duration::from_millis(params.by_ms)).await.map(Json)
}

/// Tells the queue that the session's worker is shutting down, so that no task's last attempt waits for it.
///
/// Send this after the worker's last `take` has ended, if it still has tasks to finish. Another `take` undoes
/// it.
#[utoipa::path(post, path = "/v1/tasks/stopping/{*path}", tag = "tasks", params(At, SessionHeader),
    responses((status = 204, description = "The queue no longer saves tasks for the session")))]
async fn stop_taking_tasks(request: SessionRequest, At(path): At, _: NoParams) -> Result<StatusCode> {
    request.note_stopping(&path).await.map(|()| StatusCode::NO_CONTENT)
}
