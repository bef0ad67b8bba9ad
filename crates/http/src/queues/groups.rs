//! Routes for listing and canceling the groups of a task queue.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::TaskQueue;
use super::listing::page_limit;
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::problem::{Problem, Result};
use crate::request::json::Json;
use crate::request::{At, Params};
use crate::transactions::task_key;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(list_task_groups)).routes(routes!(cancel_task_group))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct List {
    /// The maximum number of groups per page, 100 by default.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// The `next` value from the previous page.
    page: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Named {
    /// The group's name.
    #[param(min_length = 1)]
    group: String,
}

/// A page of groups, whose order is arbitrary but stable.
#[derive(Default, Serialize, ToSchema)]
struct TaskGroupPage {
    groups: Vec<TaskGroup>,
    /// Pass this as `page` to get the next page. `null` on the last page.
    #[schema(required)]
    next: Option<String>,
}

/// A group that has unfinished tasks.
#[derive(Serialize, ToSchema)]
struct TaskGroup {
    name: String,
    /// The number of tasks in progress.
    running: u64,
    /// The number of waiting tasks, including delayed ones.
    waiting: u64,
}

/// The result of canceling a group's tasks.
#[derive(Serialize, ToSchema)]
struct CanceledTasks {
    /// The number of tasks that this request canceled.
    canceled: u64,
}

/// Returns a page of the groups that have waiting or running tasks.
#[utoipa::path(get, path = "/v1/tasks/groups/{*path}", tag = "tasks", params(At, List), responses(
    (status = 200, description = "The page", body = TaskGroupPage),
))]
async fn list_task_groups(
    caller: Caller,
    At(path): At,
    Params(list): Params<List>,
) -> Result<Json<TaskGroupPage>> {
    let (limit, after) = (page_limit(list.limit)?, list.page.as_deref());
    let list = |tasks: TaskQueue| async move {
        let mut groups = tasks.groups(after).await?;
        let is_cut = groups.len() > limit;
        groups.truncate(limit);
        let last = groups.last().map(|group| group.name.clone());
        let has_more = is_cut || (last.is_some() && !tasks.groups(last.as_deref()).await?.is_empty());
        let groups = groups.into_iter().map(|it| TaskGroup {
            name: it.name,
            running: it.running,
            waiting: it.waiting,
        });
        Ok(TaskGroupPage { groups: groups.collect(), next: last.filter(|_| has_more) })
    };
    Ok(Json(caller.find(&path, list).await?.unwrap_or_default()))
}

/// Cancels all waiting tasks of a group. Its running tasks continue.
///
/// A large group requires several writes, so this route ignores `Idempotency-Key`. A retry also cancels the
/// tasks that were submitted in the meantime.
#[utoipa::path(post, path = "/v1/tasks/cancel-group/{*path}", tag = "tasks", params(At, Named), responses(
    (status = 200, description = "The tasks were canceled", body = CanceledTasks),
))]
async fn cancel_task_group(
    caller: Caller,
    At(path): At,
    Params(named): Params<Named>,
) -> Result<Json<CanceledTasks>> {
    let group =
        &task_key(&named.group).map_err(|problem| Problem::malformed(format!("`group`: {problem}")))?;
    let cancel = |tasks: TaskQueue| async move { Ok(tasks.cancel_group(group).await?) };
    Ok(Json(CanceledTasks { canceled: caller.find(&path, cancel).await?.unwrap_or(0) }))
}
