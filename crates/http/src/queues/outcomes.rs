//! The route that waits for a task's outcome. The queue stores the outcome, so a caller can continue waiting
//! through any server.

use std::time::Duration;

use atomix::Index;
use atomix::queue::Outcome;
use atomix::queue::op::{Selector, Tracking};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::TaskQueue;
use super::tasks::{one_id, rounding_hint};
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Result};
use crate::request::json::Json;
use crate::request::{At, Params};

/// The first delay between two reads of the outcome. The delay then grows, so that a short task is noticed
/// quickly and a long one causes little load.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(get_task_outcome))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Awaited {
    /// The task's ID.
    id: Option<u64>,
    /// The ID as a string. Use this instead of `id` if your client would round large numbers.
    #[param(value_type = Option<String>, pattern = "^[0-9]{1,19}$")]
    id_text: Option<u64>,
    /// How long to wait for a pending task, in milliseconds. The server limits the wait, to 30 seconds by
    /// default.
    wait_ms: Option<u64>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum Stage {
    Pending,
    Done,
    Dead,
    Removed,
}

/// How a task ended. `removed` means that it was canceled, or was discarded after it became dead.
#[derive(Serialize, ToSchema)]
struct TaskOutcome {
    #[schema(inline)]
    outcome: Stage,
}

/// Waits for the outcome of a task that was submitted with `keep_outcome`.
///
/// The cluster keeps an outcome for 10 to 20 minutes after the task leaves the queue. Exports don't include
/// outcomes.
#[utoipa::path(get, path = "/v1/tasks/outcome/{*path}", tag = "tasks", params(At, Awaited), responses(
    (status = 200, description = "The outcome, or `pending` if the task didn't finish in time",
        body = TaskOutcome),
    (status = 404, description = "The outcome was not kept, or the task left the queue more than 10 \
        minutes ago"),
))]
async fn get_task_outcome(
    caller: Caller,
    At(path): At,
    Params(params): Params<Awaited>,
) -> Result<Json<TaskOutcome>> {
    let id = one_id(params.id, params.id_text)?.map(Index);
    let id = id.ok_or_else(|| Problem::malformed("the `id` parameter is required"))?;
    let wait = Duration::from_millis(params.wait_ms.unwrap_or(0)).min(caller.shared.limits.wait_time);
    let began = Instant::now();
    let mut is_stopping = caller.shared.is_stopping.subscribe();
    let mut pause = FIRST_PAUSE;
    let outcome = loop {
        let track = |tasks: TaskQueue| async move { Ok(tasks.track(id).await?) };
        let tracking = caller.find(&path, track).await?;
        let left = wait.saturating_sub(began.elapsed());
        match tracking {
            None | Some(Tracking::Untracked) => return Err(untracked(&path, id)),
            Some(Tracking::Ended(Outcome::Done)) => break Stage::Done,
            Some(Tracking::Ended(Outcome::Dead)) => break Stage::Dead,
            Some(Tracking::Ended(_)) => break Stage::Removed,
            Some(Tracking::Pending) if left.is_zero() => break Stage::Pending,
            Some(Tracking::Pending) => caller.check_may_wait()?,
        }
        if timeout(pause.min(left), is_stopping.wait_for(|is_stopping| *is_stopping)).await.is_ok() {
            return Err(Problem::stopping());
        }
        pause = (pause + pause / 2).min(LONGEST_PAUSE);
    };
    Ok(Json(TaskOutcome { outcome }))
}

fn untracked(path: &str, id: Index) -> Problem {
    let detail = format!(
        "{path} has no outcome for task {id}: the task was submitted without `keep_outcome`, it finished \
         more than 10 minutes ago, or its queue was deleted{}",
        rounding_hint(&Selector::Id(id))
    );
    Problem::new(Code::NotFound, detail)
}
