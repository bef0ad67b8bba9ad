//! Routes for submitting, canceling, rescheduling, reviving and discarding tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix::Index;
use atomix::queue::TaskOptions;
use atomix::queue::op::{NAME_BYTES, Peek, Selector};
use atomix::resource::Handle;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::TaskQueue;
use crate::callers::Caller;
use crate::fences::{FenceHeader, Fences, create_fenced};
use crate::gateway::Routes;
use crate::json::{MAX_EXACT, TaskNumber};
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, Params};
use crate::transactions::task_key;

pub(super) fn routes() -> Routes {
    let waiting = Routes::new().routes(routes!(submit_task)).routes(routes!(cancel_task));
    let control = waiting.routes(routes!(abort_task)).routes(routes!(run_task_now));
    control.routes(routes!(revive_task)).routes(routes!(discard_task))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Submit {
    /// How long to wait before the task becomes available to workers, in milliseconds.
    pub(super) delay_ms: Option<u64>,
    /// Among the tasks that are due, those with a higher priority run first. The default is 0.
    #[param(minimum = -128, maximum = 127)]
    pub(super) priority: Option<i8>,
    /// A deduplication key of up to 1,024 bytes. The task isn't added if another task with this key is
    /// waiting or running.
    pub(super) key: Option<String>,
    /// Adds the task even if a task with the same `key` is running. The new task runs afterward. If that
    /// task is waiting instead, it gets this body, the earlier due time and the higher priority.
    pub(super) rerun: Option<bool>,
    /// The task's group, up to 1,024 bytes. By default, the tasks in a group run one at a time, in the order
    /// in which they were submitted.
    #[param(min_length = 1)]
    pub(super) group: Option<String>,
    /// Headers for the worker, such as a trace context, as a JSON object with string values.
    #[param(example = r#"{"traceparent":"00-4bf92f-00f067-01"}"#)]
    pub(super) headers: Option<String>,
    /// Keeps the task's outcome for `GET /v1/tasks/outcome`. If a task with the same `key` already exists,
    /// keeps that task's outcome.
    pub(super) keep_outcome: Option<bool>,
    /// Keeps the task's outcome and result for `GET /v1/tasks/status`, for this many milliseconds after the
    /// task leaves the queue.
    #[param(minimum = 1)]
    pub(super) keep_result_ms: Option<u64>,
}

impl Submit {
    pub(super) fn options(self) -> Result<TaskOptions> {
        let delay = Duration::from_millis(self.delay_ms.unwrap_or(0));
        let mut options = TaskOptions::new().delay(delay).priority(self.priority.unwrap_or(0));
        if self.rerun == Some(true) {
            if self.key.is_none() {
                return Err(Problem::malformed("`rerun` can only be used together with `key`"));
            }
            options = options.rerun();
        }
        match self.keep_result_ms {
            Some(0) => return Err(Problem::malformed("`keep_result_ms` must be at least 1")),
            Some(time) => options = options.keep_result(Duration::from_millis(time)),
            None => {}
        }
        if let Some(key) = self.key {
            if key.len() > NAME_BYTES {
                return Err(Problem::malformed(format!(
                    "a task's `key` can't be longer than {NAME_BYTES} bytes"
                )));
            }
            options = options.key(key);
        }
        if let Some(group) = self.group {
            options = options.group(
                task_key(&group).map_err(|problem| Problem::malformed(format!("`group`: {problem}")))?,
            );
        }
        let headers =
            self.headers.as_deref().map(serde_json::from_str::<BTreeMap<String, String>>).transpose();
        let headers =
            headers.map_err(|_| Problem::malformed("`headers` must be a JSON object with string values"))?;
        Ok(headers.into_iter().flatten().fold(options, |options, (name, value)| options.header(name, value)))
    }
}

/// Identifies a task by its ID or its key.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Chosen {
    /// The task's ID.
    id: Option<u64>,
    /// The ID as a string. Use this instead of `id` if your client would round large numbers.
    #[param(value_type = Option<String>, pattern = "^[0-9]{1,19}$")]
    id_text: Option<u64>,
    /// The key of a waiting or running task. Use this as an alternative to `id`.
    key: Option<String>,
}

impl Chosen {
    pub(super) fn selector(self) -> Result<Selector> {
        match (one_id(self.id, self.id_text)?, self.key) {
            (Some(id), None) => Ok(Selector::Id(Index(id))),
            (None, Some(key)) => Ok(Selector::Key(key)),
            _ => Err(Problem::malformed("identify the task with either `id` or `key`, but not both")),
        }
    }
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ById {
    /// The task's ID.
    id: Option<u64>,
    /// The ID as a string. Use this instead of `id` if your client would round large numbers.
    #[param(value_type = Option<String>, pattern = "^[0-9]{1,19}$")]
    id_text: Option<u64>,
}

impl ById {
    pub(super) fn id(self) -> Result<Index> {
        required_id(self.id, self.id_text)
    }
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Dead {
    /// The ID of a dead task.
    id: Option<u64>,
    /// The ID as a string. Use this instead of `id` if your client would round large numbers.
    #[param(value_type = Option<String>, pattern = "^[0-9]{1,19}$")]
    id_text: Option<u64>,
    /// If `true`, selects all dead tasks. Use this as an alternative to `id`.
    all: Option<bool>,
}

impl Dead {
    /// Returns the selected task's ID, or `None` if all dead tasks are selected.
    fn id(self, is_keyed: bool) -> Result<Option<u64>> {
        let id = one_id(self.id, self.id_text)?;
        if id.is_some() == (self.all == Some(true)) {
            return Err(Problem::malformed(
                "specify either `id` for one dead task or `all=true` for all of them, but not both",
            ));
        }
        if id.is_none() && is_keyed {
            return Err(Problem::malformed(
                "`all=true` can't be used with `Idempotency-Key` because the operation may require several \
                 writes; remove the header",
            ));
        }
        Ok(id)
    }
}

/// Returns the task ID from either the `id` or the `id_text` parameter. Rejects a request that has both.
fn one_id(number: Option<u64>, text: Option<u64>) -> Result<Option<u64>> {
    if number.is_some() && text.is_some() {
        return Err(Problem::malformed("`id` and `id_text` can't be used together: send only `id_text`"));
    }
    Ok(number.or(text))
}

pub(super) fn required_id(number: Option<u64>, text: Option<u64>) -> Result<Index> {
    one_id(number, text)?.map(Index).ok_or_else(|| Problem::malformed("the `id` parameter is required"))
}

/// The result of a submission.
#[derive(Serialize, ToSchema)]
struct SubmittedTask {
    /// The ID of the new task, or of the existing task with the same key.
    id: TaskNumber,
    /// `id`, always as a string.
    #[schema(required = false)]
    id_text: String,
    /// Whether the task was added.
    is_new: bool,
}

/// Returns a hint to append to a "not found" message if the task's ID may have been rounded.
pub(super) fn rounding_hint(task: &Selector) -> &'static str {
    match task {
        Selector::Id(Index(id)) if *id > MAX_EXACT && id.is_multiple_of(2) => {
            "; if you converted the ID to a number, it may have been rounded, so send `id_text` unchanged"
        }
        _ => "",
    }
}

pub(super) fn found(is_found: Option<bool>, task: &Selector, otherwise: String) -> Result<StatusCode> {
    if is_found == Some(true) {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(Problem::new(Code::NotFound, otherwise + rounding_hint(task)))
    }
}

/// Returns the response to an operation on all dead tasks. `tasks` is `None` if the queue doesn't exist.
fn affected(tasks: Option<u64>) -> Response {
    (StatusCode::NO_CONTENT, [("atomix-count", tasks.unwrap_or(0))]).into_response()
}

/// Submits a task. Creates the queue with the default settings if it doesn't exist.
#[utoipa::path(post, path = "/v1/tasks/submit/{*path}", tag = "tasks", params(At, Submit, FenceHeader),
    request_body = Data, responses(
    (status = 200, description = "A task with the same key already exists, so nothing was added",
        body = SubmittedTask),
    (status = 201, description = "The task was added", body = SubmittedTask),
    (status = 409, description = "The queue is full, or a fence is out of date"),
))]
async fn submit_task(
    caller: Caller,
    At(path): At,
    Params(params): Params<Submit>,
    fences: Fences,
    Json(task): Json<Data>,
) -> Result<(StatusCode, Json<SubmittedTask>)> {
    let is_tracked = params.keep_outcome == Some(true);
    let options = params.options()?;
    let (caller, fences, task, options) = (&caller, &fences, &task.0, &options);
    let submit = |tasks: TaskQueue| async move {
        Ok(if is_tracked {
            tasks.submit_tracked(task, options.clone()).await?
        } else if fences.are_several() {
            fences.commit(caller, |txn| tasks.within(txn).submit_with(task, options.clone())).await?.get()?
        } else {
            tasks.submit_with(task, options.clone()).await?
        })
    };
    let submit_fenced = |queue: Handle<atomix::queue::Queue>| async move {
        if is_tracked {
            fences.check_others(|txn| queue.within(txn).require("peek", &Peek {}, &None)).await?;
        }
        submit(queue.wrap()).await
    };
    let submitted = match fences.first() {
        Some(token) => create_fenced::<TaskQueue, _, _>(caller, &path, token, submit_fenced).await?,
        None => caller.create(&path, submit).await?,
    };
    let status = if submitted.is_new { StatusCode::CREATED } else { StatusCode::OK };
    let id = submitted.id.0;
    Ok((
        status,
        Json(SubmittedTask { id: TaskNumber(id), id_text: id.to_string(), is_new: submitted.is_new }),
    ))
}

/// Cancels a waiting task.
#[utoipa::path(post, path = "/v1/tasks/cancel/{*path}", tag = "tasks", params(At, Chosen), responses(
    (status = 204, description = "The task was removed"),
    (status = 404, description = "No such task is waiting"),
))]
async fn cancel_task(caller: Caller, At(path): At, Params(chosen): Params<Chosen>) -> Result<StatusCode> {
    let selector = &chosen.selector()?;
    let cancel = |tasks: TaskQueue| async move {
        Ok(match selector {
            Selector::Id(id) => tasks.cancel(*id).await?,
            Selector::Key(key) => tasks.cancel_by_key(key).await?,
        })
    };
    let is_cancelled = caller.find(&path, cancel).await?;
    found(
        is_cancelled,
        selector,
        format!("no such task is waiting in {path}: it may be running, dead or already completed"),
    )
}

/// Cancels a task, even if it is running.
///
/// The worker of a running task loses its grant, the task isn't retried, and its fenced writes are rejected.
/// The next task with the same group or key starts once that worker has reported or released the task, its
/// session has ended, or the attempt has timed out. If the worker hangs, abort the task a second time, which
/// lets the next task start immediately. Send an `Idempotency-Key`, so that a retry doesn't count as that.
#[utoipa::path(post, path = "/v1/tasks/abort/{*path}", tag = "tasks", params(At, Chosen), responses(
    (status = 204, description = "The task was canceled"),
    (status = 404, description = "No such task is waiting or running"),
))]
async fn abort_task(caller: Caller, At(path): At, Params(chosen): Params<Chosen>) -> Result<StatusCode> {
    let selector = &chosen.selector()?;
    let abort = |tasks: TaskQueue| async move {
        Ok(match selector {
            Selector::Id(id) => tasks.abort(*id).await?,
            Selector::Key(key) => tasks.abort_by_key(key).await?,
        })
    };
    let absent = format!("no such task is waiting or running in {path}: it may be dead or already completed");
    found(caller.find(&path, abort).await?, selector, absent)
}

/// Ends the delay or backoff of a waiting task. The task keeps its ID and its place in its group.
#[utoipa::path(post, path = "/v1/tasks/run-now/{*path}", tag = "tasks", params(At, Chosen), responses(
    (status = 204, description = "The task is due"),
    (status = 404, description = "No such task is waiting"),
))]
async fn run_task_now(caller: Caller, At(path): At, Params(chosen): Params<Chosen>) -> Result<StatusCode> {
    let selector = &chosen.selector()?;
    let run_now = |tasks: TaskQueue| async move {
        Ok(match selector {
            Selector::Id(id) => tasks.run_now(*id).await?,
            Selector::Key(key) => tasks.run_now_by_key(key).await?,
        })
    };
    let absent = format!("no such task is waiting in {path}: it may be running, dead or already completed");
    found(caller.find(&path, run_now).await?, selector, absent)
}

/// Returns a dead task to the queue and resets its attempts.
///
/// With `all`, a task remains dead if another task is using its key.
#[utoipa::path(post, path = "/v1/tasks/revive/{*path}", tag = "tasks", params(At, Dead), responses(
    (status = 204, description = "The task is waiting again",
        headers(("Atomix-Count" = u64, description = "With `all`, the number of tasks that were revived"))),
    (status = 404, description = "The dead task doesn't exist, its undo handler has started, or another \
        task with the same key is waiting or running"),
))]
async fn revive_task(caller: Caller, At(path): At, Params(dead): Params<Dead>) -> Result<Response> {
    let Some(id) = dead.id(caller.keyed.is_some())? else {
        let revive = |tasks: TaskQueue| async move { Ok(tasks.revive_all().await?) };
        return caller.find(&path, revive).await.map(affected);
    };
    let revive = |tasks: TaskQueue| async move { Ok(tasks.revive(Index(id)).await?) };
    let is_revived = caller.find(&path, revive).await?;
    found(
        is_revived,
        &Selector::Id(Index(id)),
        format!(
            "{path} has no dead task {id}, its undo handler has started, or a task with the same key is \
             waiting or running"
        ),
    )
    .map(IntoResponse::into_response)
}

/// Removes one dead task, or all of them.
#[utoipa::path(post, path = "/v1/tasks/discard/{*path}", tag = "tasks", params(At, Dead), responses(
    (status = 204, description = "The task was removed",
        headers(("Atomix-Count" = u64, description = "With `all`, the number of tasks that were removed"))),
    (status = 404, description = "There is no such dead task, or it still needs undoing"),
))]
async fn discard_task(caller: Caller, At(path): At, Params(dead): Params<Dead>) -> Result<Response> {
    let Some(id) = dead.id(caller.keyed.is_some())? else {
        let discard = |tasks: TaskQueue| async move { Ok(tasks.discard_all().await?) };
        return caller.find(&path, discard).await.map(affected);
    };
    let discard = |tasks: TaskQueue| async move { Ok(tasks.discard(Index(id)).await?) };
    let is_discarded = caller.find(&path, discard).await?;
    found(
        is_discarded,
        &Selector::Id(Index(id)),
        format!("{path} has no dead task {id}, or it still needs undoing"),
    )
    .map(IntoResponse::into_response)
}
