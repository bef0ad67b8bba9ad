//! Routes for configuring, pausing and resuming a task queue.

use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;

use atomix::QueueSettings;
use atomix::queue::op::GROUP_CONCURRENCY;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::TaskQueue;
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::json::{MAX_EXACT, milliseconds};
use crate::problem::{Problem, Result};
use crate::request::json::Json;
use crate::request::{At, NoParams, Params};

pub(super) fn routes() -> Routes {
    let pause = Routes::new().routes(routes!(pause_tasks)).routes(routes!(resume_tasks));
    pause.routes(routes!(get_task_settings, put_task_settings))
}

/// The settings of a task queue. A limit that is `null` or omitted doesn't apply.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TaskSettings {
    /// The maximum number of attempts. A task becomes dead when it has used them all.
    #[schema(value_type = Option<u32>, minimum = 1)]
    attempts: Option<NonZeroU32>,
    /// The visibility timeout in milliseconds. After this time, another worker gets the task unless the
    /// current worker extends the timeout. It can't be set to zero.
    patience_ms: Option<u64>,
    /// The maximum duration of an attempt in milliseconds. After this time the attempt fails, even if it was
    /// extended. It can't be set to zero.
    time_limit_ms: Option<u64>,
    /// The delay after the first failed attempt in milliseconds, 250 by default. It doubles after each
    /// additional failure.
    backoff_first_ms: Option<u64>,
    /// The maximum delay between attempts in milliseconds, 300,000 by default.
    backoff_longest_ms: Option<u64>,
    /// Maximum number of tasks, including dead ones.
    capacity: Option<u64>,
    rate_limit: Option<RateLimit>,
    /// How many tasks of one group may run at the same time, 1 by default. If you omit this setting, it remains
    /// unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 1000)]
    group_concurrency: Option<u32>,
    /// How long the queue keeps the result of every task, in milliseconds, 0 by default. If you omit this
    /// setting, it remains unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_results_ms: Option<u64>,
}

/// Limits all workers combined to starting at most `tasks` attempts per period.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RateLimit {
    #[schema(value_type = u32, minimum = 1)]
    tasks: NonZeroU32,
    #[schema(value_type = u64, minimum = 1)]
    period_ms: NonZeroU64,
}

impl From<QueueSettings> for TaskSettings {
    fn from(settings: QueueSettings) -> Self {
        let (first, longest) = settings.get_backoff();
        let rate_limit = |(tasks, period)| {
            Some(RateLimit {
                tasks: NonZeroU32::new(tasks)?,
                period_ms: NonZeroU64::new(milliseconds(period))?,
            })
        };
        TaskSettings {
            attempts: settings.get_attempts().and_then(NonZeroU32::new),
            patience_ms: settings.get_patience().map(milliseconds),
            time_limit_ms: settings.get_time_limit().map(milliseconds),
            backoff_first_ms: Some(milliseconds(first)),
            backoff_longest_ms: Some(milliseconds(longest)),
            capacity: settings.get_capacity().map(|capacity| capacity.min(MAX_EXACT)),
            rate_limit: settings.get_rate_limit().and_then(rate_limit),
            group_concurrency: settings.get_group_concurrency(),
            keep_results_ms: settings.get_keep_results().map(milliseconds),
        }
    }
}

impl From<TaskSettings> for QueueSettings {
    fn from(given: TaskSettings) -> Self {
        // The API reports any setting above `MAX_EXACT` as `MAX_EXACT`. Treat that value as the maximum here,
        // so that reading the settings and writing them back doesn't shorten a value such as `Duration::MAX`.
        let uncapped = |number: u64| if number == MAX_EXACT { u64::MAX } else { number };
        let time = |number: u64| Duration::from_millis(uncapped(number));
        let (first, longest) = QueueSettings::default().get_backoff();
        let mut settings = QueueSettings::default().backoff(
            given.backoff_first_ms.map_or(first, time),
            given.backoff_longest_ms.map_or(longest, time),
        );
        if let Some(attempts) = given.attempts {
            settings = settings.attempts(attempts.get());
        }
        if let Some(patience) = given.patience_ms {
            settings = settings.patience(time(patience));
        }
        if let Some(limit) = given.time_limit_ms {
            settings = settings.time_limit(time(limit));
        }
        if let Some(capacity) = given.capacity {
            settings = settings.capacity(uncapped(capacity));
        }
        if let Some(RateLimit { tasks, period_ms }) = given.rate_limit {
            settings = settings.rate_limit(tasks.get(), time(period_ms.get()));
        }
        if let Some(tasks) = given.group_concurrency {
            settings = settings.group_concurrency(tasks);
        }
        if let Some(kept) = given.keep_results_ms {
            settings = settings.keep_results(time(kept));
        }
        settings
    }
}

/// Returns the settings of a task queue, or the defaults if the queue doesn't exist.
#[utoipa::path(get, path = "/v1/tasks/settings/{*path}", tag = "tasks", params(At), responses(
    (status = 200, description = "The settings", body = TaskSettings),
))]
async fn get_task_settings(caller: Caller, At(path): At, _: NoParams) -> Result<Json<TaskSettings>> {
    let inspect = |tasks: TaskQueue| async move { Ok(tasks.inspect().await?.settings) };
    Ok(Json(caller.find(&path, inspect).await?.unwrap_or_default().into()))
}

/// Replaces a queue's settings, even while it is in use. Creates the queue if it doesn't exist.
#[utoipa::path(put, path = "/v1/tasks/settings/{*path}", tag = "tasks", params(At), request_body = TaskSettings,
    responses((status = 204, description = "The settings were saved")))]
async fn put_task_settings(
    caller: Caller,
    At(path): At,
    _: NoParams,
    Json(settings): Json<TaskSettings>,
) -> Result<StatusCode> {
    // Zero means "no limit" in many other systems, but here it would end every attempt as it starts.
    for (name, time) in [("patience_ms", settings.patience_ms), ("time_limit_ms", settings.time_limit_ms)] {
        if time == Some(0) {
            return Err(Problem::malformed(format!("`{name}` must be at least 1; omit it for no limit")));
        }
    }
    if settings.group_concurrency.is_some_and(|tasks| !(1..=GROUP_CONCURRENCY).contains(&tasks)) {
        return Err(Problem::malformed(format!(
            "`group_concurrency` must be between 1 and {GROUP_CONCURRENCY}"
        )));
    }
    let settings = settings.into();
    let configure = |tasks: TaskQueue| async move { Ok(tasks.configure(settings).await?) };
    caller.create(&path, configure).await.map(|()| StatusCode::NO_CONTENT)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct PauseLength {
    /// Resumes the queue automatically after this many milliseconds. This never shortens or ends a longer
    /// pause. By default, the queue is paused until you resume it.
    for_ms: Option<u64>,
}

/// Pauses the queue. Creates it if it doesn't exist.
///
/// Workers receive no new tasks, but running attempts continue and clients can still submit tasks.
#[utoipa::path(post, path = "/v1/tasks/pause/{*path}", tag = "tasks", params(At, PauseLength),
    responses((status = 204, description = "The queue is paused")))]
async fn pause_tasks(
    caller: Caller,
    At(path): At,
    Params(length): Params<PauseLength>,
) -> Result<StatusCode> {
    let duration = length.for_ms.map(Duration::from_millis);
    let pause = |tasks: TaskQueue| async move {
        Ok(match duration {
            Some(duration) => tasks.pause_for(duration).await?,
            None => tasks.pause().await?,
        })
    };
    caller.create(&path, pause).await.map(|_| StatusCode::NO_CONTENT)
}

/// Resumes a paused queue.
#[utoipa::path(post, path = "/v1/tasks/resume/{*path}", tag = "tasks", params(At),
    responses((status = 204, description = "The queue is not paused")))]
async fn resume_tasks(caller: Caller, At(path): At, _: NoParams) -> Result<StatusCode> {
    let resume = |tasks: TaskQueue| async move { Ok(tasks.resume().await?) };
    caller.find(&path, resume).await.map(|_| StatusCode::NO_CONTENT)
}
