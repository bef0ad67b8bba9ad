//! The status of the cluster and of its members.

use std::collections::BTreeMap;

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
    /// The cluster's id. `null` until it has formed.
    #[schema(required)]
    cluster: Option<String>,
    /// The cluster's name, or `null` if it has none. Servers before 0.1.6 omit this field.
    name: Option<String>,
    /// The leader of the latest term that has one. `null` if no server that answers knows a leader.
    #[schema(required)]
    leader: Option<u64>,
    term: u64,
    /// Whether a change of the voters is in progress.
    joint: bool,
    members: Vec<ClusterMember>,
    /// Whether this gateway has the routes below `/v1/dev`.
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
    /// Its failure domain. `null` if it has none, and for a caller without the right `manage` at `/`.
    #[schema(required)]
    zone: Option<String>,
    /// The leader's next change of its role, such as `becomes a voter in 12s`. `null` if none is due, and for a
    /// caller without that right.
    #[schema(required)]
    next: Option<String>,
    /// Its answer. `null` if the gateway does not reach it.
    #[schema(required)]
    status: Option<ServerStatus>,
    /// The reason why it has no status.
    #[schema(required)]
    error: Option<String>,
}

/// What one server reports of itself.
#[derive(Serialize, ToSchema)]
struct ServerStatus {
    /// Time since the server has answered.
    age_ms: u64,
    /// `leader`, `follower`, `candidate`, `pre-candidate`, `forming`, `joiner`, `removed` or `failed`.
    role: String,
    term: u64,
    /// The leader that it knows.
    #[schema(required)]
    leader: Option<u64>,
    /// Whether it is fit to serve, as at `/ready`.
    ready: bool,
    /// A text for the operator, or an empty one.
    notice: String,
    /// `null` for a server of an earlier release, and for a caller without the right `manage` at `/`.
    #[schema(required)]
    version: Option<String>,
    /// Entries of the leader's log that are not durable here. `null` without a leader, and for a reserve.
    #[schema(required)]
    lag: Option<u64>,
    commit_index: u64,
    applied_index: u64,
    sessions: u64,
    /// Whether its disk has only the reserve left.
    full: bool,
    /// Counters since its start, such as `commands_applied` and `queries_answered`.
    #[schema(value_type = BTreeMap<String, u64>)]
    counters: atomix::Counters,
    /// Further counters and gauges, such as `disk_sync_micros`, `disk_free_bytes` and `state_bytes`.
    gauges: BTreeMap<String, u64>,
}

/// Returns the leader, and each member's role, lag, disk and counters.
///
/// It needs no leader, and waits about a second at most for a silent member.
#[utoipa::path(get, path = "/v1/cluster/status", tag = "cluster", responses(
    (status = 200, description = "At least one server has answered", body = ClusterStatus),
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
    // The caller may have lost its rights since its admission.
    if let Some((_, denial)) = failures.clone().find(|(_, problem)| problem.code != Code::Unavailable) {
        return denial.clone();
    }
    let reasons = failures.map(|(address, problem)| format!("{address}: {}", problem.detail));
    let reasons = Vec::from_iter(reasons).join("; ");
    Problem::new(Code::Unavailable, format!("no server answers: {reasons}"))
}

fn member_of(member: &Member, readings: &BTreeMap<Address, Reading>, newest: &Answer) -> ClusterMember {
    let Answer { status: newest, outlooks, .. } = newest;
    let direct = readings.get(&member.client_address);
    let mut answers = direct.into_iter().chain(readings.values()).flatten();
    let answer = answers.find(|answer| answer.status.incarnation == member.incarnation);
    let error = answer.is_none().then(|| match direct {
        Some(Err(problem)) => problem.detail.clone(),
        Some(Ok(_)) => "a server with another data directory answers there".into(),
        None => "it has just joined, and was not asked yet".into(),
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
    /// Microseconds that the read has taken, from the gateway to the leader and back.
    read_micros: u64,
    /// Whether the caller has the right `manage` at `/`. Without rules, each caller has it.
    manages: bool,
}

/// Makes one linearizable read, and returns its time and whether the caller manages the cluster.
///
/// It needs a leader with a quorum.
#[utoipa::path(get, path = "/v1/cluster/probe", tag = "cluster", responses(
    (status = 200, description = "A quorum has confirmed the leader", body = ClusterProbe),
))]
async fn probe_cluster(caller: Caller, _: NoParams) -> Result<Json<ClusterProbe>> {
    let client = caller.client().await?;
    let begun = Instant::now();
    // This question is never denied, so it leaves no line in the leader's log.
    let manages = client.atomix.sees_all_sessions().await?;
    let read_micros = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
    caller.survey().note_right(manages);
    Ok(Json(ClusterProbe { read_micros, manages }))
}
