//! Routes for inspecting tasks.

use std::time::{SystemTime, UNIX_EPOCH};

use atomix::Index;
use atomix::queue::op::Selector;
use atomix::queue::{TaskCounts, TaskInfo, TaskState};
use atomix::resource::encoding::Any;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::TaskQueue;
use super::tasks::Chosen;
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::json::{TaskFacts, TaskNumber, milliseconds};
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, NoParams, Params};

const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 1_000;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(list_tasks)).routes(routes!(get_task)).routes(routes!(count_tasks))
}

/// The state of a task.
#[derive(Clone, Copy, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = TaskState)]
enum State {
    Waiting,
    #[serde(alias = "in_hand")]
    InHand,
    Dead,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct List {
    #[param(inline)]
    state: State,
    /// The maximum number of tasks per page, 100 by default. A page may have fewer if the tasks are large.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// The `next` value from the previous page.
    #[param(pattern = "^[0-9]+$")]
    page: Option<String>,
}

/// A task, with its status and history.
#[derive(Serialize, ToSchema)]
struct Task {
    id: TaskNumber,
    state: State,
    /// The most recent error message.
    error: Option<String>,
    /// Milliseconds until a waiting task is due.
    delay_ms: u64,
    /// If a schedule submitted the task, its scheduled time in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    tick_ms: Option<u64>,
    #[serde(flatten)]
    facts: TaskFacts,
    data: Data,
}

/// A page of tasks, sorted by ID.
#[derive(Default, Serialize, ToSchema)]
struct TaskPage {
    tasks: Vec<Task>,
    /// Pass this as `page` to get the next page. `null` on the last page.
    next: Option<String>,
}

/// The number of tasks in each state. Every task is counted only once.
#[derive(Default, Serialize, ToSchema)]
#[schema(as = TaskCounts)]
pub(crate) struct Counts {
    /// Tasks that are due, and are only waiting for a worker or for earlier tasks in their group.
    due: u64,
    /// Tasks that are waiting for their delay or backoff to pass.
    delayed: u64,
    /// Tasks that are waiting because a Rust worker couldn't decode them.
    unreadable: u64,
    in_hand: u64,
    dead: u64,
    /// Whether the queue is paused.
    paused: bool,
    /// Milliseconds until a pause that has a duration ends, or `null` if there is no such pause.
    resumes_in_ms: Option<u64>,
    /// How long the oldest waiting task has been due, in milliseconds.
    longest_wait_ms: u64,
}

impl From<TaskInfo<Any>> for Task {
    fn from(info: TaskInfo<Any>) -> Self {
        Task {
            id: TaskNumber(info.id.0),
            state: match info.state {
                TaskState::InHand => State::InHand,
                TaskState::Dead => State::Dead,
                _ => State::Waiting,
            },
            error: info.errors.last().map(|error| error.text.clone()),
            delay_ms: milliseconds(info.delay),
            tick_ms: info.tick.and_then(unix_ms),
            facts: TaskFacts::from(&info),
            // One corrupt task must not hide the others.
            data: Data(info.task.unwrap_or_else(|error| Any::Text(format!("unreadable: {error}")))),
        }
    }
}

/// Validates the `limit` parameter of a listing.
pub(super) fn page_limit(limit: Option<usize>) -> Result<usize> {
    Some(limit.unwrap_or(DEFAULT_LIMIT))
        .filter(|limit| (1..=MAX_LIMIT).contains(limit))
        .ok_or_else(|| Problem::malformed(format!("`limit` must be between 1 and {MAX_LIMIT}")))
}

/// Returns a page of the tasks in one state.
#[utoipa::path(get, path = "/v1/tasks/list/{*path}", tag = "tasks", params(At, List), responses(
    (status = 200, description = "The page", body = TaskPage),
))]
async fn list_tasks(caller: Caller, At(path): At, Params(params): Params<List>) -> Result<Json<TaskPage>> {
    let limit = page_limit(params.limit)?;
    let after = params.page.map(|page| page.parse().map(Index)).transpose();
    let after = after
        .map_err(|_| Problem::malformed("`page` is invalid: pass the `next` value from the previous page"))?;
    let state = match params.state {
        State::Waiting => TaskState::Waiting,
        State::InHand => TaskState::InHand,
        State::Dead => TaskState::Dead,
    };
    let list = |queue: TaskQueue| async move {
        let mut tasks = queue.list(state, after).await?;
        let is_cut = tasks.len() > limit;
        tasks.truncate(limit);
        let last = tasks.last().map(|task| task.id);
        let has_more = is_cut || (last.is_some() && !queue.list(state, last).await?.is_empty());
        let next = last.filter(|_| has_more).map(|id| id.0.to_string());
        Ok(TaskPage { tasks: tasks.into_iter().map(Task::from).collect(), next })
    };
    Ok(Json(caller.find(&path, list).await?.unwrap_or_default()))
}

/// Returns one task.
#[utoipa::path(get, path = "/v1/tasks/task/{*path}", tag = "tasks", params(At, Chosen), responses(
    (status = 200, description = "The task", body = Task),
    (status = 404, description = "The task doesn't exist. It may have been completed or removed"),
))]
async fn get_task(caller: Caller, At(path): At, Params(chosen): Params<Chosen>) -> Result<Json<Task>> {
    let selector = &chosen.selector()?;
    let get = |tasks: TaskQueue| async move {
        Ok(match selector {
            Selector::Id(id) => tasks.get(*id).await?,
            Selector::Key(key) => tasks.get_by_key(key).await?,
        })
    };
    let task = caller.find(&path, get).await?.flatten();
    let absent = || {
        Problem::new(
            Code::NotFound,
            format!("{path} has no such task: it may have been completed or removed"),
        )
    };
    task.map(|task| Json(task.into())).ok_or_else(absent)
}

/// Counts the tasks in each state.
#[utoipa::path(get, path = "/v1/tasks/counts/{*path}", tag = "tasks", params(At), responses(
    (status = 200, description = "The counts", body = Counts),
))]
async fn count_tasks(caller: Caller, At(path): At, _: NoParams) -> Result<Json<Counts>> {
    Ok(Json(caller.find(&path, counts_of).await?.unwrap_or_default()))
}

pub(crate) async fn counts_of(tasks: TaskQueue) -> Result<Counts> {
    let (counts, paused, longest_wait) = (tasks.counts(), tasks.is_paused(), tasks.longest_wait());
    let (TaskCounts { due, delayed, unreadable, in_hand, dead, .. }, paused) = (counts.await?, paused.await?);
    let resumes_in_ms = if paused { tasks.resumes_in().await?.map(milliseconds) } else { None };
    let longest_wait_ms = milliseconds(longest_wait.await?);
    Ok(Counts { due, delayed, unreadable, in_hand, dead, paused, resumes_in_ms, longest_wait_ms })
}

pub(super) fn unix_ms(time: SystemTime) -> Option<u64> {
    time.duration_since(UNIX_EPOCH).ok().map(milliseconds)
}
