//! Adding, removing and reviving tasks.

use std::collections::BTreeMap;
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
use crate::json::MAX_EXACT;
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, Params};
use crate::transactions::task_key;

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
    /// The task is not added while another one with this key waits or is in progress. At most 1,024 bytes.
    key: Option<String>,
    /// If a worker has the task with this `key`, this one is added all the same, and runs afterwards.
    rerun: Option<bool>,
    /// The tasks of a group run one at a time, in the order of their submission. At most 1,024 bytes.
    #[param(min_length = 1)]
    group: Option<String>,
    /// Headers for the worker, such as a trace context: a JSON object whose values are texts.
    #[param(example = r#"{"traceparent":"00-4bf92f-00f067-01"}"#)]
    headers: Option<String>,
    /// Keeps the outcome for `GET /v1/tasks/outcome`, also that of a task that has the `key`. Needs 0.1.5.
    keep_outcome: Option<bool>,
}

impl Submit {
    fn options(self) -> Result<TaskOptions> {
        let delay = Duration::from_millis(self.delay_ms.unwrap_or(0));
        let mut options = TaskOptions::new().delay(delay).priority(self.priority.unwrap_or(0));
        if self.rerun == Some(true) {
            if self.key.is_none() {
                return Err(Problem::malformed("`rerun` is about a task with the same key: add `key`"));
            }
            options = options.rerun();
        }
        if let Some(key) = self.key {
            if key.len() > NAME_BYTES {
                return Err(Problem::malformed(format!(
                    "the `key` of a task has at most {NAME_BYTES} bytes"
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
        let headers = headers
            .map_err(|_| Problem::malformed("`headers` takes a JSON object whose values are texts"))?;
        Ok(headers.into_iter().flatten().fold(options, |options, (name, value)| options.header(name, value)))
    }
}

/// Names a task by one of its two names.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct Chosen {
    /// The id of the task.
    id: Option<u64>,
    /// The id as text, in place of `id`, for a generated client whose numbers would round it.
    #[param(value_type = Option<String>, pattern = "^[0-9]{1,19}$")]
    id_text: Option<u64>,
    /// The key of a task that waits or is in progress, in place of `id`.
    key: Option<String>,
}

impl Chosen {
    pub(super) fn selector(self) -> Result<Selector> {
        match (one_id(self.id, self.id_text)?, self.key) {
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
    id: Option<u64>,
    /// The id as text, in place of `id`, for a generated client whose numbers would round it.
    #[param(value_type = Option<String>, pattern = "^[0-9]{1,19}$")]
    id_text: Option<u64>,
    /// With `true`, all dead tasks, in place of `id`.
    all: Option<bool>,
}

impl Dead {
    /// Returns the id, or `None` for all tasks.
    fn id(self, is_keyed: bool) -> Result<Option<u64>> {
        let id = one_id(self.id, self.id_text)?;
        if id.is_some() == (self.all == Some(true)) {
            return Err(Problem::malformed("name the dead tasks by either `id` or `all=true`"));
        }
        if id.is_none() && is_keyed {
            return Err(Problem::malformed(
                "`all=true` may take several writes, so leave out the `Idempotency-Key`",
            ));
        }
        Ok(id)
    }
}

/// Returns the id that a request has in one of its two forms.
pub(super) fn one_id(number: Option<u64>, text: Option<u64>) -> Result<Option<u64>> {
    if number.is_some() && text.is_some() {
        return Err(Problem::malformed("`id_text` takes the place of `id`: leave out `id`"));
    }
    Ok(number.or(text))
}

/// The result of a submission.
#[derive(Serialize, ToSchema)]
struct SubmittedTask {
    /// The id of the new task, or of the task that has its key.
    id: u64,
    /// The digits of `id`. Prefer them, because JavaScript may round the number. Servers before 0.1.4 lack them.
    #[schema(required = false)]
    id_text: String,
    /// Whether the task was added.
    is_new: bool,
}

/// Returns advice for a task that was not found, if its id looks like a rounded one.
pub(super) fn rounding_hint(task: &Selector) -> &'static str {
    match task {
        Selector::Id(Index(id)) if *id > MAX_EXACT && id.is_multiple_of(2) => {
            "; if a parser has rounded the id, send the task's `id_text`"
        }
        _ => "",
    }
}

fn found(is_found: bool, task: &Selector, otherwise: String) -> Result<StatusCode> {
    if is_found {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(Problem::new(Code::NotFound, otherwise + rounding_hint(task)))
    }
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
    let is_tracked = params.keep_outcome == Some(true);
    let options = params.options()?;
    let (task, options) = (&task.0, &options);
    let submit = |tasks: TaskQueue| async move {
        Ok(if is_tracked {
            tasks.submit_tracked(task, options.clone()).await?
        } else {
            tasks.submit_with(task, options.clone()).await?
        })
    };
    let submitted = caller.create(&path, submit).await?;
    let status = if submitted.is_new { StatusCode::CREATED } else { StatusCode::OK };
    let id = submitted.id.0;
    Ok((status, Json(SubmittedTask { id, id_text: id.to_string(), is_new: submitted.is_new })))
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
    let is_cancelled = caller.create(&path, cancel).await?;
    found(
        is_cancelled,
        selector,
        format!("no such task waits in {path}: it may be in progress, dead or done"),
    )
}

/// Returns a dead task to its place, with all its attempts. With `all`, those stay dead whose keys are taken.
#[utoipa::path(post, path = "/v1/tasks/revive/{*path}", tag = "tasks", params(At, Dead), responses(
    (status = 204, description = "The task waits again"),
    (status = 404, description = "There is no such dead task, or another task has its key"),
))]
async fn revive_task(caller: Caller, At(path): At, Params(dead): Params<Dead>) -> Result<StatusCode> {
    let Some(id) = dead.id(caller.keyed.is_some())? else {
        let revive = |tasks: TaskQueue| async move { Ok(tasks.revive_all().await?) };
        return caller.create(&path, revive).await.map(|_| StatusCode::NO_CONTENT);
    };
    let revive = |tasks: TaskQueue| async move { Ok(tasks.revive(Index(id)).await?) };
    let is_revived = caller.create(&path, revive).await?;
    found(
        is_revived,
        &Selector::Id(Index(id)),
        format!("{path} has no dead task {id}, or a task with the same key waits or is in progress"),
    )
}

/// Removes a dead task, or all.
#[utoipa::path(post, path = "/v1/tasks/discard/{*path}", tag = "tasks", params(At, Dead), responses(
    (status = 204, description = "The task is removed"),
    (status = 404, description = "There is no such dead task"),
))]
async fn discard_task(caller: Caller, At(path): At, Params(dead): Params<Dead>) -> Result<StatusCode> {
    let Some(id) = dead.id(caller.keyed.is_some())? else {
        let discard = |tasks: TaskQueue| async move { Ok(tasks.discard_all().await?) };
        return caller.create(&path, discard).await.map(|_| StatusCode::NO_CONTENT);
    };
    let discard = |tasks: TaskQueue| async move { Ok(tasks.discard(Index(id)).await?) };
    let is_discarded = caller.create(&path, discard).await?;
    found(is_discarded, &Selector::Id(Index(id)), format!("{path} has no dead task {id}"))
}
