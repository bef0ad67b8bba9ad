//! Routes for listing, inspecting and ending the sessions of all clients.

use atomix::SessionId;
use atomix::overview::SessionSummary;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::page_rows;
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::json::milliseconds;
use crate::json::{ClusterClient, ClusterParticipant, SessionFacts};
use crate::problem::{Code, Problem, Result};
use crate::request::Params;
use crate::request::json::Json;

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!(list_cluster_sessions))
        .routes(routes!(get_cluster_session, end_cluster_session))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct List {
    /// Maximum number of sessions, 1,000 by default.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<usize>,
    /// The `next` value from the previous page.
    page: Option<u64>,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct One {
    /// The session's ID in the cluster.
    id: u64,
}

/// A page of sessions, sorted by ID.
#[derive(Serialize, ToSchema)]
struct ClusterSessionPage {
    sessions: Vec<ClusterSession>,
    /// The total number of sessions across all pages.
    total: usize,
    /// Pass this as `page` to get the next page. `null` on the last page.
    #[schema(required)]
    next: Option<u64>,
}

/// An open session.
#[derive(Serialize, ToSchema)]
struct ClusterSession {
    #[serde(flatten)]
    facts: SessionFacts,
    /// Whether this is the session that the gateway used to handle your request.
    own: bool,
}

impl ClusterSession {
    fn new(summary: SessionSummary, own: SessionId) -> Self {
        ClusterSession { own: summary.client.session == own, facts: summary.into() }
    }
}

/// A session, with what it holds, waits for and watches.
#[derive(Serialize, ToSchema)]
struct ClusterSessionDetails {
    summary: ClusterSession,
    participants: Vec<ClusterParticipant>,
}

/// A session that is being ended.
#[derive(Serialize, ToSchema)]
struct ClusterSessionEnding {
    client: ClusterClient,
    /// How long the session keeps what it holds, in milliseconds. A leader change restarts this period.
    timeout_ms: u64,
}

/// Lists the open sessions.
///
/// Unless you have the `manage` permission at `/`, you only see sessions with your own client name.
#[utoipa::path(get, path = "/v1/cluster/sessions", tag = "cluster", params(List), responses(
    (status = 200, description = "The page", body = ClusterSessionPage),
))]
async fn list_cluster_sessions(
    caller: Caller,
    Params(list): Params<List>,
) -> Result<Json<ClusterSessionPage>> {
    let rows = page_rows(list.limit)?;
    let client = caller.client().await?;
    let own = client.atomix.session().await?.id();
    let all = client.atomix.sessions().await?;
    let total = all.len();
    let mut rest = all.into_iter().skip_while(|summary| Some(summary.client.session.0) < list.page);
    let sessions = rest.by_ref().take(rows).map(|summary| ClusterSession::new(summary, own)).collect();
    let next = rest.next().map(|summary| summary.client.session.0);
    Ok(Json(ClusterSessionPage { sessions, total, next }))
}

/// Returns one session, with what it holds, waits for and watches.
#[utoipa::path(get, path = "/v1/cluster/session", tag = "cluster", params(One), responses(
    (status = 200, description = "The session", body = ClusterSessionDetails),
    (status = 404, description = "The session has ended, or you don't have permission to see it"),
))]
async fn get_cluster_session(
    caller: Caller,
    Params(One { id }): Params<One>,
) -> Result<Json<ClusterSessionDetails>> {
    let client = caller.client().await?;
    let own = client.atomix.session().await?.id();
    let details = client.atomix.session_details(SessionId(id)).await?.ok_or_else(|| {
        let causes =
            "has ended or belongs to another client (viewing other clients' sessions requires the `manage` \
             permission on /)";
        Problem::new(Code::NotFound, format!("session {id} {causes}"))
    })?;
    let participants = details.participants.into_iter().map(Into::into).collect();
    Ok(Json(ClusterSessionDetails { summary: ClusterSession::new(details.summary, own), participants }))
}

/// Ends another client's session. Requires the `manage` permission at `/`, and is safe to retry.
#[utoipa::path(delete, path = "/v1/cluster/session", tag = "cluster", params(One), responses(
    (status = 202, description = "The session will be closed when its timeout expires",
        body = ClusterSessionEnding),
    (status = 404, description = "The session is not open"),
    (status = 409, description = "The session can't be closed because the gateway is using it to handle \
        this request"),
))]
async fn end_cluster_session(
    caller: Caller,
    Params(One { id }): Params<One>,
) -> Result<(StatusCode, Json<ClusterSessionEnding>)> {
    let ending = caller.audited_client().await?.atomix.end_session(SessionId(id)).await?;
    let ending = ending.ok_or_else(|| Problem::new(Code::NotFound, format!("session {id} is not open")))?;
    let client = ending.client().clone().into();
    Ok((
        StatusCode::ACCEPTED,
        Json(ClusterSessionEnding { client, timeout_ms: milliseconds(ending.timeout()) }),
    ))
}
