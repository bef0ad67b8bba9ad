//! The `Atomix-Survived` header, with which a worker tells a queue that it lost a session without crashing.

use std::time::Duration;

use atomix::Index;
use atomix::queue::op::BATCH_TASKS;
use axum::extract::FromRequestParts;
use axum::http::HeaderName;
use axum::http::request::Parts;
use tokio::time::timeout;
use utoipa::IntoParams;

use crate::callers::Caller;
use crate::problem::{Problem, Result};
use crate::queues::TaskQueue;
use crate::request::single;

const SURVIVED: HeaderName = HeaderName::from_static("atomix-survived");
/// How long a report may delay the request for a task.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Describes the header that [`Survivals`] reads, for the OpenAPI document.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "the field is only used to generate the OpenAPI document")]
pub(super) struct SurvivedHeader {
    /// The attempts that your process was running when an earlier session ended, as up to 1,000 pairs of
    /// `TASK:ATTEMPT` separated by commas. The queue then doesn't suspect those tasks of causing a crash.
    #[param(rename = "Atomix-Survived", nullable = false)]
    survived: Option<String>,
}

/// The attempts that a caller survived, as pairs of a task ID and an attempt number.
pub(super) struct Survivals(Vec<(Index, u32)>);

impl Survivals {
    /// Passes the attempts on to the queue. A lost report costs at most a quarantine, so this method gives up
    /// instead of failing.
    pub(super) async fn report(self, caller: &Caller, path: &str) {
        if self.0.is_empty() {
            return;
        }
        let attempts = &self.0;
        let note = |tasks: TaskQueue| async move { Ok(tasks.note_caller_survived(attempts.clone()).await?) };
        let _ = timeout(REPORT_TIMEOUT, async { caller.client().await?.find(path, note).await }).await;
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Survivals {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let list = single(&parts.headers, &SURVIVED)?.unwrap_or_default();
        let attempts = list.split_terminator(',').map(|pair| {
            let (task, attempt) = pair.trim().split_once(':')?;
            Some((Index(task.parse().ok()?), attempt.parse().ok()?))
        });
        let attempts = attempts.collect::<Option<Vec<_>>>().filter(|all| all.len() <= BATCH_TASKS);
        attempts.map(Survivals).ok_or_else(|| {
            Problem::malformed(format!(
                "the `Atomix-Survived` header is invalid: list at most {BATCH_TASKS} attempts as \
                 `TASK:ATTEMPT`, separated by commas"
            ))
        })
    }
}
