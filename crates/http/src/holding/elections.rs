//! Routes for leader elections.

use atomix::DistributedLeaderElection as Election;
use atomix::coordination::election::{LeaderWatch, LeaderWithData};
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::stream::unfold;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::delegated::SessionRequest;
use super::grant::{Grant, Kind, Wanted};
use super::keys::ContenderKey;
use super::rejection::Rejection;
use super::session_header::SessionHeader;
use super::{Options, Release, Wait, contend, release};
use crate::callers::Caller;
use crate::events::{self, Content, Event, Resume};
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, NoParams, Params};

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(get_leader, run_for_leader, resign)).routes(routes!(watch_leader))
}

/// A candidate in an election.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Candidacy {
    /// Data that other clients can read while this candidate is the leader, such as its address.
    data: Option<Data>,
}

/// The leader of an election.
#[derive(Serialize, ToSchema)]
struct ElectedLeader {
    /// The `number` of the leader's session.
    session: u64,
    /// The leader's fencing token (its epoch). Each new leader has a higher one.
    token: u64,
    /// The data that the leader provided as a candidate, or `null`.
    data: Option<Data>,
}

impl ElectedLeader {
    fn of(leader: &LeaderWithData) -> Result<Self> {
        let data = leader.data().map_err(|error| Problem::new(Code::Unreadable, error))?;
        Ok(ElectedLeader { session: leader.session().0, token: leader.epoch().into(), data: data.map(Data) })
    }
}

/// Enters the session in the election, and waits up to `wait_ms` for it to become the leader.
///
/// If you retry with the same `Idempotency-Key`, a leader gets a new `grant` number.
#[utoipa::path(put, path = "/v1/elections/leader/{*path}", tag = "elections",
    params(At, Wait, SessionHeader, ContenderKey), request_body = Option<Candidacy>, responses(
    (status = 200, description = "The session is the leader", body = Grant),
    (status = 409, description = "Another client is the leader (`held`), or another request in this session \
        was elected or is waiting (`already-held`). If the request timed out while waiting, the session \
        keeps its place in line for up to 2 seconds"),
))]
async fn run_for_leader(
    request: SessionRequest,
    At(path): At,
    Params(Wait { wait_ms }): Params<Wait>,
    key: ContenderKey,
    Options(Candidacy { data }): Options<Candidacy>,
) -> Result<Json<Grant>, Rejection> {
    contend(&request, &path, Wanted::Leadership { data: data.map(|data| data.0) }, key, wait_ms).await
}

/// Resigns as the leader, or withdraws from the election.
#[utoipa::path(delete, path = "/v1/elections/leader/{*path}", tag = "elections", params(At, Release, SessionHeader),
    responses((status = 204, description = "The session is no longer the leader or a candidate")))]
async fn resign(
    request: SessionRequest,
    At(path): At,
    Params(params): Params<Release>,
) -> Result<StatusCode, Rejection> {
    release(&request, Kind::Leadership, path, params.grant).await
}

/// Returns the leader.
#[utoipa::path(get, path = "/v1/elections/leader/{*path}", tag = "elections", params(At), responses(
    (status = 200, description = "The leader", body = ElectedLeader),
    (status = 404, description = "There is no leader"),
))]
async fn get_leader(caller: Caller, At(path): At, _: NoParams) -> Result<Json<ElectedLeader>> {
    let get = |election: Election| async move { Ok(election.leader_with_data().await?) };
    let leader = caller.client().await?.find(&path, get).await?.flatten();
    let leader = leader.ok_or_else(|| Problem::new(Code::NotFound, format!("{path} has no leader")))?;
    ElectedLeader::of(&leader).map(Json)
}

/// Streams the current leader and each new one as `leader` events, with `null` when there is no leader.
#[utoipa::path(get, path = "/v1/elections/events/{*path}", tag = "elections", params(At, Resume), responses(
    (status = 200, description = "Server-sent events", content_type = "text/event-stream"),
))]
async fn watch_leader(caller: Caller, At(path): At, _: NoParams, resume: Resume) -> Result<Response> {
    let subscribe = async {
        let election: Election = caller.client().await?.open(&path).await?;
        Ok(unfold(election.watch_with_data().await?, |mut leaders: LeaderWatch| async move {
            let leader = leaders.next().await.map_err(events::end_of);
            let leader = leader.and_then(|leader| leader.as_ref().map(ElectedLeader::of).transpose());
            Some((leader.and_then(|leader| Event::new("leader", &leader)), leaders))
        }))
    };
    events::stream(
        caller.clone(),
        &format!("election {path}"),
        (Content::States, resume),
        Box::pin(subscribe),
    )
    .await
}
