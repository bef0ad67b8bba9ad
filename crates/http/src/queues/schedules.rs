//! Routes for running, listing and forgetting schedules.
//!
//! The gateway keeps nothing between the calls that run a schedule. The queue records which times are already
//! handled, so each call can go to any server.

use std::num::NonZeroU64;
use std::time::{Duration, SystemTime};

use atomix::queue::{Missed, Schedule};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::TaskQueue;
use super::listing::unix_ms;
use super::tasks::Submit;
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::json::milliseconds;
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, NoParams, Params};
use crate::transactions::task_key;

/// The longest time between two calls. It limits how late a run is if a wall clock jumps.
const MAX_PAUSE: Duration = Duration::from_secs(30);

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(list_schedules, forget_schedule))
}

/// Returns the route that needs no idempotency record, because the queue itself recognizes repeats.
pub(super) fn unrecorded_routes() -> Routes {
    Routes::new().routes(routes!(run_schedule))
}

#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum MissedRuns {
    Latest,
    All,
    Skip,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Run {
    /// Identifies the schedule within its queue. It can have up to 1,024 bytes.
    #[param(min_length = 1)]
    name: String,
    /// Runs at each multiple of this many milliseconds since the Unix epoch. Send either this or `cron`.
    #[param(value_type = Option<u64>, minimum = 1)]
    every_ms: Option<NonZeroU64>,
    /// A crontab expression such as `30 2 * * MON-FRI`, optionally with the seconds first, or a name such as
    /// `@daily`.
    cron: Option<String>,
    /// The IANA time zone that `cron` requires, such as `Europe/Berlin` or `UTC`.
    time_zone: Option<String>,
    /// Which of the times that passed without a call get a task: the `latest` (the default), `all`, or none
    /// (`skip`).
    #[param(inline)]
    missed: Option<MissedRuns>,
    /// How late a run can be before it counts as missed, which is at least one second. By default, a run is
    /// missed once the next one is due, or after one minute.
    tolerance_ms: Option<u64>,
    /// Send `true` once one of your calls has succeeded. Only a call without it records that the schedule's
    /// times have changed, so the old and new instances of a deployment don't keep restarting the schedule.
    resume: Option<bool>,
    /// How long each task waits before it becomes available to workers, in milliseconds.
    delay_ms: Option<u64>,
    /// The priority of each task. The default is 0.
    #[param(minimum = -128, maximum = 127)]
    priority: Option<i8>,
    /// The deduplication key of each task. A run is skipped if the previous task is still waiting or running.
    key: Option<String>,
    /// Adds a task even if the previous one with this `key` is running, as for `submit`.
    rerun: Option<bool>,
    /// The group of each task, which makes it wait for the previous one.
    #[param(min_length = 1)]
    group: Option<String>,
    /// The headers of each task, as a JSON object with string values.
    headers: Option<String>,
}

impl Run {
    fn schedule(self) -> Result<Schedule> {
        let Run { every_ms, cron, time_zone, delay_ms, priority, key, rerun, group, headers, .. } = self;
        let schedule = match (every_ms, cron, time_zone) {
            (Some(interval), None, None) => Schedule::every(Duration::from_millis(interval.get())),
            (None, Some(cron), Some(zone)) => cron_schedule(&cron, &zone)?,
            _ => return Err(Problem::malformed("send either `every_ms`, or both `cron` and `time_zone`")),
        };
        let mut schedule = schedule.missed(match self.missed {
            None | Some(MissedRuns::Latest) => Missed::Latest,
            Some(MissedRuns::All) => Missed::All,
            Some(MissedRuns::Skip) => Missed::Skip,
        });
        if let Some(tolerance) = self.tolerance_ms {
            schedule = schedule.tolerance(Duration::from_millis(tolerance));
        }
        let submit = Submit {
            delay_ms,
            priority,
            key,
            rerun,
            group,
            headers,
            keep_outcome: None,
            keep_result_ms: None,
        };
        Ok(schedule.options(submit.options()?))
    }
}

#[cfg(feature = "cron")]
fn cron_schedule(expression: &str, zone: &str) -> Result<Schedule> {
    Schedule::cron(expression, zone).map_err(|error| Problem::new(Code::Malformed, error))
}

#[cfg(not(feature = "cron"))]
fn cron_schedule(_: &str, _: &str) -> Result<Schedule> {
    Err(Problem::malformed("this gateway was built without the `cron` feature: use `every_ms`"))
}

/// When to continue a schedule.
#[derive(Serialize, ToSchema)]
struct ScheduleProgress {
    /// How long to wait before your next call, in milliseconds. It is 0 if more tasks may be due.
    call_again_ms: u64,
    /// Describes each step in `cron` that doesn't mean what it seems to. You should log these.
    warnings: Vec<String>,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Named {
    /// The name of the schedule.
    name: String,
}

/// A schedule that submits tasks.
#[derive(Serialize, ToSchema)]
struct TaskSchedule {
    name: String,
    /// When the schedule runs, such as `every 60s`.
    times: String,
    /// The most recent scheduled time for which a task was submitted, in Unix milliseconds.
    #[schema(required)]
    last_tick_ms: Option<u64>,
    /// The next scheduled time in Unix milliseconds, or `null` if it is unknown. A task is only submitted at that
    /// time if a client is running the schedule.
    #[schema(required)]
    next_tick_ms: Option<u64>,
}

/// The schedules of a queue, sorted by name.
#[derive(Serialize, ToSchema)]
struct TaskSchedules {
    schedules: Vec<TaskSchedule>,
}

/// Submits the body as a task for each scheduled time that is due, and says when to call again.
///
/// A schedule runs for as long as someone keeps calling. Run it in every instance of your service, because
/// each scheduled time gets at most one task, however many callers there are. For the same reason, you can
/// retry without an idempotency key. A new or changed schedule starts with its next time. The server's clock
/// decides what is due.
#[utoipa::path(post, path = "/v1/tasks/schedule/{*path}", tag = "tasks", params(At, Run), request_body = Data,
    responses(
    (status = 200, description = "When to call again", body = ScheduleProgress),
    (status = 409, description = "The queue has too many schedules, or it is full (`queue-full`), in which \
        case you should retry later"),
))]
async fn run_schedule(
    caller: Caller,
    At(path): At,
    Params(run): Params<Run>,
    Json(Data(task)): Json<Data>,
) -> Result<Json<ScheduleProgress>> {
    let name = task_key(&run.name).map_err(|_| Problem::malformed("`name` must have 1 to 1,024 bytes"))?;
    let is_start = run.resume != Some(true);
    let (name, schedule, task) = (&name, &run.schedule()?, &task);
    let submit =
        |tasks: TaskQueue| async move { Ok(tasks.submit_due(name, schedule, task, is_start).await?) };
    let pause = caller.create(&path, submit).await?.unwrap_or(MAX_PAUSE).min(MAX_PAUSE);
    #[cfg(feature = "cron")]
    let warnings = schedule.warnings("an interval instead of a cron expression");
    #[cfg(not(feature = "cron"))]
    let warnings = Vec::new();
    Ok(Json(ScheduleProgress { call_again_ms: milliseconds(pause), warnings }))
}

/// Lists the schedules that clients have run on the queue.
#[utoipa::path(get, path = "/v1/tasks/schedules/{*path}", tag = "tasks", params(At), responses(
    (status = 200, description = "The schedules", body = TaskSchedules),
))]
async fn list_schedules(caller: Caller, At(path): At, _: NoParams) -> Result<Json<TaskSchedules>> {
    let list = |tasks: TaskQueue| async move { Ok(tasks.schedules().await?) };
    let schedules = caller.find(&path, list).await?.into_iter().flatten().map(|schedule| TaskSchedule {
        last_tick_ms: schedule.last_tick.and_then(unix_ms),
        next_tick_ms: Schedule::from_stored(&schedule.times)
            .ok()
            .and_then(|parsed| parsed.next_after(SystemTime::now()))
            .and_then(unix_ms),
        name: schedule.name,
        times: schedule.times,
    });
    Ok(Json(TaskSchedules { schedules: schedules.collect() }))
}

/// Deletes the queue's record of which times a schedule has handled.
///
/// Use this to clean up a schedule that you no longer run. One that is still running starts over.
#[utoipa::path(delete, path = "/v1/tasks/schedules/{*path}", tag = "tasks", params(At, Named), responses(
    (status = 204, description = "The record was deleted"),
    (status = 404, description = "The queue has no such schedule"),
))]
async fn forget_schedule(caller: Caller, At(path): At, Params(named): Params<Named>) -> Result<StatusCode> {
    let name = &named.name;
    let forget = |tasks: TaskQueue| async move { Ok(tasks.forget_schedule(name).await?) };
    match caller.find(&path, forget).await? {
        Some(true) => Ok(StatusCode::NO_CONTENT),
        _ => Err(Problem::new(Code::NotFound, format!("{path} has no schedule with this name"))),
    }
}
