//! Routes that run the checks of `atomix doctor` and list the queues that have dead tasks.

use atomix::resource::management::troubles;
use serde::Serialize;
use tokio::time::timeout;
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::callers::Caller;
use crate::gateway::Routes;
use crate::json::DoctorFinding;
use crate::problem::{Code, Problem, Result};
use crate::request::NoParams;
use crate::request::json::Json;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(examine_cluster)).routes(routes!(count_dead_tasks))
}

/// The result of the doctor's checks.
#[derive(Serialize, ToSchema)]
struct DoctorReport {
    /// The problems that were found, most severe first.
    findings: Vec<DoctorFinding>,
    /// How many more voters can fail without losing the quorum. `null` if it is already lost.
    #[schema(required)]
    survives: Option<usize>,
}

/// Checks the cluster for problems, like `atomix doctor`.
///
/// Works even when the cluster has no leader. If you don't have the `manage` permission at `/`, a finding
/// lists the checks that were skipped.
#[utoipa::path(get, path = "/v1/cluster/doctor", tag = "cluster", responses(
    (status = 200, description = "At least one server responded", body = DoctorReport),
))]
async fn examine_cluster(caller: Caller, _: NoParams) -> Result<Json<DoctorReport>> {
    let turn = timeout(caller.shared.limits.operation_time, caller.shared.examinations.acquire()).await;
    let _turn = turn.map_err(|_| {
        Problem::new(Code::Limit, "too many doctor checks are already running: retry shortly")
    })?;
    let report = caller.doctor()?.label("HTTP doctor").examine().await?;
    Ok(Json(DoctorReport {
        findings: report.findings.iter().map(Into::into).collect(),
        survives: report.survives,
    }))
}

/// The queues that have dead tasks, sorted by path.
#[derive(Serialize, ToSchema)]
struct ClusterDeadTasks {
    queues: Vec<ClusterDeadTaskCount>,
}

/// The number of dead tasks in one queue.
#[derive(Serialize, ToSchema)]
struct ClusterDeadTaskCount {
    path: String,
    dead: u64,
}

/// Lists the queues that have dead tasks. Requires the `read` permission at `/`.
///
/// Unlike `/v1/tasks/counts`, this route doesn't open the queues, which would add log entries for each of them.
#[utoipa::path(get, path = "/v1/cluster/dead-tasks", tag = "cluster", responses(
    (status = 200, description = "The queues with at least one dead task", body = ClusterDeadTasks),
))]
async fn count_dead_tasks(caller: Caller, _: NoParams) -> Result<Json<ClusterDeadTasks>> {
    let session = caller.client().await?.atomix.session().await?;
    let troubles = troubles(&session).await.map_err(atomix::Error::from)?;
    let queues = troubles.into_iter().filter(|trouble| trouble.dead_tasks > 0);
    let queues = queues.map(|trouble| ClusterDeadTaskCount { path: trouble.path, dead: trouble.dead_tasks });
    Ok(Json(ClusterDeadTasks { queues: queues.collect() }))
}
