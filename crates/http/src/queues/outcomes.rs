//! Routes that wait for a task or follow it. The queue stores the task's status, so a caller can continue
//! through any server.

use std::time::Duration;

use atomix::Index;
use atomix::queue::op::{Selector, Tracking};
use atomix::queue::{NoResult, TaskStatus};
use axum::response::Response;
use futures_util::stream::{StreamExt, iter, unfold};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::TaskQueue;
use super::tasks::{ById, required_id, rounding_hint};
use crate::callers::Caller;
use crate::events::{self, Event, Resume};
use crate::gateway::Routes;
use crate::json::{Stage, StatusFacts};
use crate::problem::{Code, Problem, Result};
use crate::request::json::Json;
use crate::request::{At, Params};

/// The first delay between two reads of the outcome. The delay then grows, so that a short task is noticed
/// quickly and a long one causes little load.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

pub(super) fn routes() -> Routes {
    let waits = Routes::new().routes(routes!(get_task_outcome)).routes(routes!(get_task_status));
    waits.routes(routes!(follow_task))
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
    let id = required_id(params.id, params.id_text)?;
    let (caller, path) = (&caller, &path);
    let read = || async move {
        let track = |tasks: TaskQueue| async move { Ok(tasks.track(id).await?) };
        match caller.find(path, track).await? {
            None | Some(Tracking::Untracked) => Err(untracked(path, id)),
            Some(Tracking::Pending) => Ok(Stage::Pending),
            Some(Tracking::Ended(outcome)) => Ok(Some(outcome).into()),
        }
    };
    let outcome = poll(caller, params.wait_ms, read, |stage| *stage == Stage::Pending).await?;
    Ok(Json(TaskOutcome { outcome }))
}

/// Returns a task's state, progress and outcome, along with its result or last error.
///
/// Once a task has left the queue, it only has a status if it was submitted with `keep_outcome`, if its result
/// is kept, or if it published progress.
#[utoipa::path(get, path = "/v1/tasks/status/{*path}", tag = "tasks", params(At, Awaited), responses(
    (status = 200, description = "The status. Its outcome is `pending` if the task didn't finish in time",
        body = StatusFacts),
    (status = 404, description = "The queue doesn't know the task"),
))]
async fn get_task_status(
    caller: Caller,
    At(path): At,
    Params(params): Params<Awaited>,
) -> Result<Json<StatusFacts>> {
    let id = required_id(params.id, params.id_text)?;
    let (caller, path) = (&caller, &path);
    let read = || async move {
        let status = |tasks: TaskQueue| async move { Ok(tasks.status(id).await?) };
        caller.find(path, status).await?.flatten().ok_or_else(|| unknown(path, id))
    };
    let status = poll(caller, params.wait_ms, read, |status| status.outcome.is_none()).await?;
    Ok(Json(StatusFacts::from(&status)))
}

/// Streams a task's current status and each change to it as `status` events, whose data is a `TaskStatus`.
///
/// Changes in quick succession may arrive as one. The stream closes without an `end` event after the status
/// that has the outcome, and you should then close your `EventSource` so that it doesn't reconnect.
#[utoipa::path(get, path = "/v1/tasks/events/{*path}", tag = "tasks", params(At, ById, Resume), responses(
    (status = 200, description = "Server-sent events", content_type = "text/event-stream"),
    (status = 404, description = "The queue doesn't know the task"),
))]
async fn follow_task(
    caller: Caller,
    At(path): At,
    Params(task): Params<ById>,
    resume: Resume,
) -> Result<Response> {
    let id = task.id()?;
    let subscribe = async {
        let path = &path;
        let begin = |tasks: TaskQueue| async move {
            let mut follower = tasks.follow(id);
            let first = follower.next().await.map_err(|error| follow_problem(error, path, id))?;
            Ok((first, follower))
        };
        let (first, follower) = caller.find(path, begin).await?.ok_or_else(|| unknown(path, id))?;
        let later = unfold((follower, path.clone()), move |(mut follower, path)| async move {
            let status = follower.next().await.map_err(|error| follow_problem(error, &path, id));
            Some((status.transpose()?, (follower, path)))
        });
        Ok(iter(first.map(Ok)).chain(later).map(|status: Result<TaskStatus>| event_of(&status?)))
    };
    events::private_stream(caller.clone(), resume, Box::pin(subscribe)).await
}

fn event_of(status: &TaskStatus) -> Result<Event> {
    let event = Event::new("status", &StatusFacts::from(status))?;
    Ok(if status.outcome.is_some() { event.last() } else { event })
}

fn follow_problem(error: atomix::QueueError, path: &str, id: Index) -> Problem {
    match error {
        atomix::QueueError::NoResult(NoResult::NotKept) => unknown(path, id),
        error => error.into(),
    }
}

/// Repeats `read` while its result is pending, for at most `wait_ms`. Returns the last result.
async fn poll<T, F: Future<Output = Result<T>>>(
    caller: &Caller,
    wait_ms: Option<u64>,
    read: impl Fn() -> F,
    is_pending: fn(&T) -> bool,
) -> Result<T> {
    let wait = Duration::from_millis(wait_ms.unwrap_or(0)).min(caller.shared.limits.wait_time);
    let began = Instant::now();
    let mut is_stopping = caller.shared.is_stopping.subscribe();
    let mut pause = FIRST_PAUSE;
    loop {
        let found = read().await?;
        let left = wait.saturating_sub(began.elapsed());
        if !is_pending(&found) || left.is_zero() {
            return Ok(found);
        }
        caller.check_may_wait()?;
        if timeout(pause.min(left), is_stopping.wait_for(|is_stopping| *is_stopping)).await.is_ok() {
            return Err(Problem::stopping());
        }
        pause = (pause + pause / 2).min(LONGEST_PAUSE);
    }
}

fn untracked(path: &str, id: Index) -> Problem {
    let detail = format!(
        "{path} has no outcome for task {id}: the task was submitted without `keep_outcome`, it finished \
         more than 10 minutes ago, or its queue was deleted{}",
        rounding_hint(&Selector::Id(id))
    );
    Problem::new(Code::NotFound, detail)
}

fn unknown(path: &str, id: Index) -> Problem {
    let detail = format!(
        "{path} doesn't know task {id}: to read the status of a task after it has finished, ask the queue to \
         keep its outcome or result{}",
        rounding_hint(&Selector::Id(id))
    );
    Problem::new(Code::NotFound, detail)
}
