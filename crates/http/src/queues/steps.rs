//! Routes with which a handler records its steps and its progress.
//!
//! They identify the attempt by its fencing token, so they need no session. The queue itself recognizes a
//! retry, so they need no idempotency record either, which a full quota could reject.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use atomix::queue::StepRefusal;
use atomix::queue::op::Begun;
use atomix::resource::delegation::digest;
use atomix::resource::encoding::{Any, decode_value, encode_value};
use atomix::{Index, QueueError};
use axum::http::StatusCode;
use axum::http::request::Parts;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::TaskQueue;
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Reason, Result, step_problem};
use crate::request::idempotency::optional_key;
use crate::request::json::{Data, Json};
use crate::request::{At, Params};

pub(super) fn routes() -> Routes {
    let steps = Routes::new().routes(routes!(begin_task_step)).routes(routes!(finish_task_step));
    steps.routes(routes!(put_task_progress))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct OfAttempt {
    /// The `token_text` that you received with the task.
    #[param(value_type = String, pattern = "^[0-9]{1,19}$")]
    token: u64,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Begin {
    /// The `token_text` that you received with the task.
    #[param(value_type = String, pattern = "^[0-9]{1,19}$")]
    token: u64,
    /// The step's name, up to 256 bytes. It must be the same in every attempt, and unique within the task.
    #[param(min_length = 1)]
    name: String,
    /// Makes the step a sleep, which ends this many milliseconds after it first began.
    sleep_ms: Option<u64>,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Finish {
    /// The `token_text` that you received with the task.
    #[param(value_type = String, pattern = "^[0-9]{1,19}$")]
    token: u64,
    /// The step's name.
    #[param(min_length = 1)]
    name: String,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "the field is only used to generate the OpenAPI document")]
struct StepKey {
    /// A unique string that makes this request safe to retry. If the attempt has already begun this step, only
    /// a request with the same key succeeds.
    #[param(rename = "Idempotency-Key", nullable = false, pattern = "^[!-~]{1,255}$")]
    key: Option<String>,
}

/// What the worker must do about a step.
#[derive(Serialize, ToSchema)]
#[serde(tag = "state", rename_all = "kebab-case")]
enum StepState {
    /// Do the step's work, and then send its output to `finish-step`.
    Run {
        /// The idempotency key for the service that the step calls. It is the same in every attempt.
        key: String,
    },
    /// Skip the work, because an earlier attempt stored its output.
    Stored { output: Data },
    /// Stop the handler, and report the task with `postpone` and this `delay_ms`.
    Sleeping { delay_ms: u64 },
    /// Continue, because the sleep is over.
    Slept,
}

/// The output that the queue has stored for a step.
#[derive(Serialize, ToSchema)]
struct StepOutput {
    output: Data,
}

/// Begins a step of a task, or returns the output that an earlier attempt stored for it.
///
/// If an error has the reason `permanent`, you must fail the task without a retry. Otherwise, its unfinished
/// work would run again and again.
#[utoipa::path(post, path = "/v1/tasks/begin-step/{*path}", tag = "tasks", params(At, Begin, StepKey), responses(
    (status = 200, description = "What to do next", body = StepState),
    (status = 409, description = "The attempt is over or has already begun this step, the task has \
        reached a limit, or an undo attempt used the name of a main handler's step"),
))]
async fn begin_task_step(
    caller: Caller,
    At(path): At,
    Params(Begin { token, name, sleep_ms }): Params<Begin>,
    parts: Parts,
) -> Result<Json<StepState>> {
    let call = optional_key(&parts)?.map_or_else(|| RandomState::new().hash_one(()), call_of);
    let (name, sleep) = (&name, sleep_ms.map(Duration::from_millis));
    let begin = |tasks: TaskQueue| async move {
        tasks.begin_step_for_caller(Index(token), name, call, sleep).await.map_err(problem_of)
    };
    Ok(Json(match caller.find(&path, begin).await?.ok_or_else(lost)? {
        Begun::Run { key } => StepState::Run { key },
        Begun::Stored(output) => StepState::Stored { output: decoded(&output)? },
        Begun::Sleeping { ms } => StepState::Sleeping { delay_ms: ms.min(crate::json::MAX_EXACT) },
        Begun::Slept => StepState::Slept,
    }))
}

/// Stores the output of a step, up to 256 KiB, so that later attempts skip its work.
///
/// The first output that is stored for a step counts, so you can repeat this request. To store the output
/// together with other writes, use `tasks step` in a transaction instead. Errors can have the reason
/// `permanent`, as for `begin-step`.
#[utoipa::path(post, path = "/v1/tasks/finish-step/{*path}", tag = "tasks", params(At, Finish),
    request_body = Data, responses(
    (status = 200, description = "The step is finished", body = StepOutput),
    (status = 409, description = "The attempt is over, the step wasn't begun, or the task has reached a limit"),
))]
async fn finish_task_step(
    caller: Caller,
    At(path): At,
    Params(Finish { token, name }): Params<Finish>,
    body: Result<Json<Data>>,
) -> Result<Json<StepOutput>> {
    let Json(output) = body.map_err(of_output)?;
    let (name, bytes) = (&name, &encoded(&output.0).map_err(of_output)?);
    let finish = |tasks: TaskQueue| async move {
        tasks.finish_step_for_caller(Index(token), name, bytes.clone()).await.map_err(problem_of)
    };
    let earlier = caller.find(&path, finish).await.map_err(of_output)?.ok_or_else(lost)?;
    Ok(Json(StepOutput { output: earlier.as_ref().map_or(Ok(output), decoded)? }))
}

/// Publishes the progress of a task, up to 4 KiB, which replaces its earlier progress.
#[utoipa::path(put, path = "/v1/tasks/progress/{*path}", tag = "tasks", params(At, OfAttempt),
    request_body = Data, responses(
    (status = 204, description = "The progress was stored"),
    (status = 409, description = "The attempt is over"),
))]
async fn put_task_progress(
    caller: Caller,
    At(path): At,
    Params(OfAttempt { token }): Params<OfAttempt>,
    Json(Data(progress)): Json<Data>,
) -> Result<StatusCode> {
    let bytes = &encoded(&progress)?;
    let publish = |tasks: TaskQueue| async move {
        tasks.progress_for_caller(Index(token), bytes.clone()).await.map_err(problem_of)
    };
    caller.find(&path, publish).await?.map(|()| StatusCode::NO_CONTENT).ok_or_else(lost)
}

/// Returns the number by which the queue recognizes the retries of a request with this idempotency key.
fn call_of(key: &str) -> u64 {
    digest(&[key.as_bytes()]).into_iter().take(8).fold(0, |call, byte| call << 8 | u64::from(byte))
}

fn encoded(value: &Any) -> Result<Bytes> {
    Ok(encode_value(value).map_err(|error| error.not_sent())?)
}

fn decoded(output: &Bytes) -> Result<Data> {
    let unreadable =
        |error| Problem::new(Code::Unreadable, format!("can't decode the step's output: {error}"));
    decode_value(output).map(Data).map_err(unreadable)
}

fn lost() -> Problem {
    step_problem(StepRefusal::Lost)
}

fn problem_of(error: QueueError) -> Problem {
    match error {
        QueueError::Step(refusal) => step_problem(refusal),
        error => error.into(),
    }
}

/// Marks a problem as permanent if the output itself caused it, because running the step again wouldn't help.
fn of_output(problem: Problem) -> Problem {
    match problem.code {
        Code::TooLarge | Code::Malformed => problem.because(Reason::Permanent),
        _ => problem,
    }
}
