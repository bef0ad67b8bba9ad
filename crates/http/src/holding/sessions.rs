//! Routes for opening, renewing and closing sessions.

use std::time::Duration;

use atomix::overview::Introduction;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::delegated::SessionRequest;
use super::grant::Renewal;
use super::opening::Opened;
use super::session_header::SessionHeader;
use super::{Options, Sessions, milliseconds};
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Result};
use crate::request::NoParams;
use crate::request::json::Json;

const DEFAULT_TTL: Duration = Duration::from_secs(10);
const LABEL_CHARACTERS: usize = 128;

pub(super) fn routes() -> Routes {
    let own = Routes::new().routes(routes!(open_session)).routes(routes!(renew_session, close_session));
    own.merge(super::losses::routes())
}

/// The settings of a new session.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SessionSettings {
    /// The session expires after this many milliseconds without a request. The default is 10,000.
    #[schema(minimum = 500, maximum = 3_600_000)]
    ttl_ms: Option<u64>,
    /// A label that helps operators identify the session.
    #[schema(max_length = 128)]
    label: Option<String>,
    /// The name of your application. Operators see the first 200 bytes.
    program: Option<String>,
    /// The name of the host that your application runs on. Operators see the first 200 bytes.
    host: Option<String>,
    /// Your application's process ID, which helps an operator find a holder that is stuck.
    #[schema(format = Int64, maximum = 4_294_967_295u32)]
    pid: Option<u32>,
}

/// A new session.
#[derive(Serialize, ToSchema)]
struct OpenedSession {
    /// The secret to send in the `Atomix-Session` header. It works on any server, with any token or
    /// certificate of the same client.
    session: String,
    /// The session's public ID, which operators and other clients see.
    number: u64,
    ttl_ms: u64,
    /// How long the session remains valid, in milliseconds. Measure this from just before you sent the
    /// request.
    valid_for_ms: u64,
    /// The cluster's ID, as in `GET /v1/cluster/status`. The session's fences only work in this cluster.
    cluster: Option<String>,
}

/// Opens a session.
///
/// If you retry this request, you get another session, and the unused one expires. Every request in a session
/// is a write to the log, so reuse sessions where you can.
#[utoipa::path(post, path = "/v1/sessions", tag = "sessions", request_body = Option<SessionSettings>, responses(
    (status = 201, description = "The session", body = OpenedSession),
))]
async fn open_session(
    caller: Caller,
    _: NoParams,
    Options(settings): Options<SessionSettings>,
) -> Result<(StatusCode, Json<OpenedSession>)> {
    let limits = &caller.shared.limits;
    let (shortest, longest) = (limits.shortest_ttl, limits.longest_ttl);
    let ttl = settings.ttl_ms.map_or(DEFAULT_TTL.min(longest).max(shortest), Duration::from_millis);
    if !(shortest..=longest).contains(&ttl) {
        let (shortest, longest) = (milliseconds(shortest), milliseconds(longest));
        return Err(Problem::malformed(format!(
            "`ttl_ms` is out of range: it must be between {shortest} and {longest}"
        )));
    }
    let label = settings.label.unwrap_or_default();
    if label.chars().count() > LABEL_CHARACTERS {
        return Err(Problem::malformed(format!(
            "`label` is too long: the limit is {LABEL_CHARACTERS} characters"
        )));
    }
    let mut reported = Introduction::default();
    reported.label = label;
    reported.program = settings.program.unwrap_or_default();
    reported.host = settings.host.unwrap_or_default();
    reported.pid = settings.pid;
    let Opened { id, number, valid_for_ms, cluster } = Sessions::open(&caller, ttl, &reported).await?;
    let opened = OpenedSession { session: id, number, ttl_ms: milliseconds(ttl), valid_for_ms, cluster };
    Ok((StatusCode::CREATED, Json(opened)))
}

/// Renews the session and its grants.
///
/// Works even at the quota, but waits behind slow commands like any write. A session doesn't expire while one
/// of its requests is waiting. If `grants` or `lost` has an item that you don't know about, a response was
/// lost, and you should release that item.
#[utoipa::path(put, path = "/v1/sessions/current", tag = "sessions", params(SessionHeader), responses(
    (status = 200, description = "The session's grants and how long they remain valid", body = Renewal),
    (status = 410, description = "The session has ended"),
))]
async fn renew_session(request: SessionRequest, _: NoParams) -> Result<Json<Renewal>> {
    request.renew().await.map(Json)
}

/// Closes the session and releases everything that it holds.
#[utoipa::path(delete, path = "/v1/sessions/current", tag = "sessions", params(SessionHeader), responses(
    (status = 204, description = "The session has ended"),
))]
async fn close_session(request: Result<SessionRequest>, _: NoParams) -> Result<StatusCode> {
    match async { request?.close().await }.await {
        Err(problem) if problem.code != Code::SessionEnded => Err(problem),
        _ => Ok(StatusCode::NO_CONTENT),
    }
}
