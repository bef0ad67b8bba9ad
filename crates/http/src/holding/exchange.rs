//! The route with which a busy worker completes and takes many tasks at once.

use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::Options;
use super::delegated::SessionRequest;
use super::grant::{Ending, Grant, Kind, Wanted};
use super::keys::KEY_BYTES;
use super::session_header::SessionHeader;
use super::takes::{Preferences, take};
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Result};
use crate::request::json::Json;
use crate::request::{At, NoParams};

/// The most reports, and the most takes, in one request.
const MAX_ITEMS: usize = 64;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(exchange_tasks))
}

/// The tasks to complete and to take.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TaskExchange {
    /// The `grant` numbers of the tasks that are done, and have no result.
    #[serde(default)]
    #[schema(max_items = 64)]
    done: Vec<u64>,
    /// An idempotency key of 1 to 255 bytes for each task to take.
    #[serde(default)]
    #[schema(max_items = 64)]
    take: Vec<String>,
    /// Says that the worker has an undo handler, as in `POST /v1/tasks/take`.
    undo: Option<bool>,
}

/// The parts of an exchange that succeeded.
#[derive(Serialize, ToSchema)]
struct ExchangedTasks {
    /// The `grant` numbers of the tasks that were completed.
    done: Vec<u64>,
    /// The tasks that were taken. Each has its `idempotency_key`.
    taken: Vec<Grant>,
}

/// Completes several tasks, and takes several more without waiting.
///
/// This does the same as one request to `done` for each number, and one to `take` for each key, so you can
/// retry it. The parts succeed or fail separately. If the response doesn't list a part, send it again as a
/// single request with the same number or key, whose response says what happened.
#[utoipa::path(post, path = "/v1/tasks/exchange/{*path}", tag = "tasks", params(At, SessionHeader, Preferences),
    request_body = Option<TaskExchange>, responses(
    (status = 200, description = "The parts that succeeded", body = ExchangedTasks),
))]
async fn exchange_tasks(
    request: SessionRequest,
    At(path): At,
    _: NoParams,
    preferences: Preferences,
    Options(TaskExchange { done, take: keys, undo }): Options<TaskExchange>,
) -> Result<Json<ExchangedTasks>> {
    if done.len().max(keys.len()) > MAX_ITEMS {
        return Err(Problem::malformed(format!("`done` and `take` can each have at most {MAX_ITEMS} items")));
    }
    if !keys.iter().all(|key| (1..=KEY_BYTES).contains(&key.len())) {
        return Err(Problem::malformed(format!("each key in `take` must have 1 to {KEY_BYTES} bytes")));
    }
    let (request, path) = (&request, &path);
    let (skill, wants_timing) = (preferences.skill(undo), preferences.has("timing"));
    let reports = done.into_iter().map(|number| async move {
        request.end(Kind::Task, path, number, &Ending::Done).await.ok().map(|()| number)
    });
    let takes =
        keys.into_iter().map(|key| take(request, path, Wanted::Task { key, skill }, None, wants_timing));
    let (done, taken) = join(join_all(reports), join_all(takes)).await;
    // Without any reports, the answer to the first take says whether the caller may use the queue at all.
    if let ([], [Err(problem), ..]) = (&done[..], &taken[..])
        && matches!(problem.code, Code::Forbidden | Code::SessionEnded)
    {
        return Err(problem.clone());
    }
    let done = done.into_iter().flatten().collect();
    let taken = taken.into_iter().flatten().flatten().collect();
    Ok(Json(ExchangedTasks { done, taken }))
}
