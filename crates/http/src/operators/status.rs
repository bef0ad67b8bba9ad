//! Routes for the status of the cluster and its members.

use std::collections::BTreeMap;

use atomix::overview::visibility;
use atomix::{Address, Member, MemberKind, Status};
use serde::Serialize;
use tokio::time::Instant;
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::survey::{Answer, Reading};
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::json::milliseconds;
use crate::problem::{Code, Problem, Result};
use crate::request::NoParams;
use crate::request::json::Json;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(get_cluster_status)).routes(routes!(probe_cluster))
}

/// The cluster, as its servers report it.
#[derive(Serialize, ToSchema)]
struct ClusterStatus {
    /// The cluster's ID. `null` until the cluster has formed.
    #[schema(required)]
    cluster: Option<String>,
    /// The cluster's name, or `null` if it has none.
    #[schema(required)]
    name: Option<String>,
    /// The leader of the most recent term that has one. `null` if none of the responding servers knows of a
    /// leader.
    #[schema(required)]
    leader: Option<u64>,
    term: u64,
    /// Whether a change to the set of voters is in progress.
    joint: bool,
    members: Vec<ClusterMember>,
    /// Whether this gateway serves the `/v1/dev` routes.
    controls: bool,
}

/// A member of the cluster.
#[derive(Serialize, ToSchema)]
struct ClusterMember {
    server: u64,
    /// The address for clients.
    address: String,
    /// `voter`, `learner`, `reserve` or `leaving`.
    kind: &'static str,
    /// The member's zone (failure domain). `null` if it has none, or if you don't have the `manage`
    /// permission at `/`.
    #[schema(required)]
    zone: Option<String>,
    /// The next role change that the leader plans for the member, such as `becomes a voter in 12s`. `null` if
    /// none is planned, or if you don't have the `manage` permission at `/`.
    #[schema(required)]
    next: Option<String>,
    /// The status that the member reported. `null` if the gateway couldn't reach it.
    #[schema(required)]
    status: Option<ServerStatus>,
    /// Why `status` is missing.
    #[schema(required)]
    error: Option<String>,
}

/// The status that a server reports about itself.
#[derive(Serialize, ToSchema)]
struct ServerStatus {
    /// Milliseconds since the server reported this status.
    age_ms: u64,
    /// `leader`, `follower`, `candidate`, `pre-candidate`, `forming`, `joiner`, `removed` or `failed`.
    role: String,
    term: u64,
    /// The current leader, as far as this server knows.
    #[schema(required)]
    leader: Option<u64>,
    /// Whether the server passes its readiness check (`/ready`).
    ready: bool,
    /// A message for the operator, or an empty string.
    notice: String,
    /// The server's Atomix version. `null` if the server didn't report it, or if you don't have the
    /// `manage` permission at `/`.
    #[schema(required)]
    version: Option<String>,
    /// The number of entries in the leader's log that this server hasn't stored yet. `null` if there is no
    /// leader, or if this is a reserve member.
    #[schema(required)]
    lag: Option<u64>,
    commit_index: u64,
    applied_index: u64,
    sessions: u64,
    /// Whether the server's disk is full, apart from its reserved space.
    full: bool,
    /// Counters since the server started, such as `commands_applied` and `queries_answered`.
    #[schema(value_type = BTreeMap<String, u64>)]
    counters: atomix::Counters,
    /// Additional counters and gauges, such as `disk_sync_micros`, `disk_free_bytes` and `state_bytes`.
    gauges: BTreeMap<String, u64>,
}

/// Returns the leader, and each member's role, lag, disk status and counters.
///
/// Works even when the cluster has no leader, and waits no more than about a second for an unresponsive
/// member.
#[utoipa::path(get, path = "/v1/cluster/status", tag = "cluster", responses(
    (status = 200, description = "At least one server responded", body = ClusterStatus),
))]
async fn get_cluster_status(caller: Caller, _: NoParams) -> Result<Json<ClusterStatus>> {
    let readings = caller.survey().read().await;
    let answer = caller.survey().newest(&readings).ok_or_else(|| unanswered(&readings))?;
    let newest = &answer.status;
    let name = match caller.shared.reception.cluster_name() {
        Some(name) => Some(name.to_owned()),
        None => caller.survey().cluster_name(&readings).await,
    };
    #[cfg(unix)]
    let controls = caller.shared.controls.is_some();
    #[cfg(not(unix))]
    let controls = false;
    Ok(Json(ClusterStatus {
        cluster: newest.cluster.map(|cluster| cluster.to_string()),
        name,
        leader: newest.leader.map(|leader| leader.0),
        term: newest.term.0,
        joint: newest.joint,
        members: newest.members.iter().map(|member| member_of(member, &readings, &answer)).collect(),
        controls,
    }))
}

fn unanswered(readings: &BTreeMap<Address, Reading>) -> Problem {
    let failures = readings.iter().filter_map(|(address, reading)| Some((address, reading.as_ref().err()?)));
    // If any server denied the request, report that error. The caller may have lost its permissions since the
    // gateway checked its credentials.
    if let Some((_, denial)) = failures.clone().find(|(_, problem)| problem.code != Code::Unavailable) {
        return denial.clone();
    }
    let reasons = failures.map(|(address, problem)| format!("{address}: {}", problem.detail));
    let reasons = Vec::from_iter(reasons).join("; ");
    Problem::new(Code::Unavailable, format!("no server responded: {reasons}"))
}

fn member_of(member: &Member, readings: &BTreeMap<Address, Reading>, newest: &Answer) -> ClusterMember {
    let Answer { status: newest, outlooks, .. } = newest;
    let direct = readings.get(&member.client_address);
    let mut answers = direct.into_iter().chain(readings.values()).flatten();
    let answer = answers.find(|answer| answer.status.incarnation == member.incarnation);
    let error = answer.is_none().then(|| match direct {
        Some(Err(problem)) => problem.detail.clone(),
        Some(Ok(_)) => "a server with a different data directory responded at this member's address".into(),
        None => "this member just joined and hasn't been contacted yet".into(),
    });
    let leader = Some(newest).filter(|newest| newest.role == "leader" && member.kind != MemberKind::Reserve);
    let kind = match member.kind {
        MemberKind::Voter => "voter",
        MemberKind::Learner => "learner",
        MemberKind::Reserve => "reserve",
        MemberKind::Leaving => "leaving",
    };
    let status = answer.map(|answer| status_of(answer, leader));
    let outlook = outlooks.iter().find(|outlook| outlook.server == member.id);
    let zone = outlook.map(|outlook| outlook.zone.clone()).filter(|zone| !zone.is_empty());
    let next = outlook.map(|outlook| outlook.next.clone()).filter(|next| !next.is_empty());
    let address = member.client_address.to_string();
    ClusterMember { server: member.id.0, address, kind, zone, next, status, error }
}

fn status_of(Answer { status, gauges, version, at, .. }: &Answer, leader: Option<&Status>) -> ServerStatus {
    ServerStatus {
        age_ms: milliseconds(at.elapsed()),
        role: status.role.clone(),
        term: status.term.0,
        leader: status.leader.map(|leader| leader.0),
        ready: status.is_ready(),
        notice: status.notice.clone(),
        version: version.clone(),
        lag: leader.map(|leader| leader.last_index.0.saturating_sub(status.durable_index.0)),
        commit_index: status.commit_index.0,
        applied_index: status.applied_index.0,
        sessions: status.sessions,
        full: status.full,
        counters: status.counters,
        gauges: gauges.clone(),
    }
}

/// The result of one linearizable read.
#[derive(Serialize, ToSchema)]
struct ClusterProbe {
    /// The read's round-trip time between the gateway and the leader, in microseconds.
    read_micros: u64,
    /// Whether you have the `manage` permission at `/`. If there are no ACL rules, every client has it.
    manages: bool,
    /// Up to 50 paths at and below which you may read, such as `["/"]`. Empty if the leader still runs 0.2.0.
    #[schema(required = false)]
    folders: Vec<String>,
}

/// Times a linearizable read, and reports what you may read and whether you may manage the cluster.
///
/// Only succeeds if the cluster has a leader and a quorum.
#[utoipa::path(get, path = "/v1/cluster/probe", tag = "cluster", responses(
    (status = 200, description = "The read succeeded, so the cluster has a leader and a quorum", body = ClusterProbe),
))]
async fn probe_cluster(caller: Caller, _: NoParams) -> Result<Json<ClusterProbe>> {
    let client = caller.client().await?;
    let begun = Instant::now();
    // Any client may send this query, so checking the permission this way never makes the leader log a
    // denial.
    let visible = visibility(&client.atomix).await?;
    let read_micros = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
    caller.survey().set_may_manage(visible.sees_all_sessions);
    Ok(Json(ClusterProbe { read_micros, manages: visible.sees_all_sessions, folders: visible.folders }))
}
