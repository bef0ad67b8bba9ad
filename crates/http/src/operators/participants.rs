//! Holders and waiters, and the revocation of grants.

use std::time::Duration;

use atomix::{Revocation, Revoked, RevokedHolder, SessionId};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::page_rows;
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::json::ClusterParticipant;
use crate::json::milliseconds;
use crate::problem::{Code, Problem, Result};
use crate::request::json::Json;
use crate::request::{At, Params};

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(list_participants)).routes(routes!(revoke_grant))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct List {
    /// Selects the resources at this path and below it. The default is `/`.
    under: Option<String>,
    /// Selects one resource. It excludes `under`.
    at: Option<String>,
    /// Maximum number of rows, 1,000 by default.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<usize>,
    /// The `next` of the page before. Rows move between pages when the list changes.
    page: Option<usize>,
}

/// Holders and waiters, ordered by path. At each path, the holders come first, and then the waiters in their
/// order.
#[derive(Serialize, ToSchema)]
struct ClusterParticipantPage {
    participants: Vec<ClusterParticipant>,
    /// Number of rows on all pages.
    total: usize,
    /// The parameter `page` for the next page. `null` on the last one.
    #[schema(required)]
    next: Option<usize>,
}

/// Returns holders and waiters. It needs the right `read` at the path.
#[utoipa::path(get, path = "/v1/cluster/participants", tag = "cluster", params(List), responses(
    (status = 200, description = "The page", body = ClusterParticipantPage),
))]
async fn list_participants(
    caller: Caller,
    Params(list): Params<List>,
) -> Result<Json<ClusterParticipantPage>> {
    let rows = page_rows(list.limit)?;
    let client = caller.client().await?;
    let all = match (&list.under, &list.at) {
        (under, None) => client.atomix.participants(under.as_deref().unwrap_or("/")).await?,
        (None, Some(at)) => client.atomix.participants_at(at).await?,
        (Some(_), Some(_)) => return Err(Problem::malformed("give either `under` or `at`")),
    };
    let total = all.len();
    let first = list.page.unwrap_or(0);
    let participants = all.into_iter().skip(first).take(rows).map(Into::into).collect();
    let next = first.checked_add(rows).filter(|next| *next < total);
    Ok(Json(ClusterParticipantPage { participants, total, next }))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Revoke {
    /// The fencing token or epoch of the grant. So a repeated request can't hit the next holder.
    token: u64,
    /// The holder's session, if several sessions have a grant with that token.
    session: Option<u64>,
    /// Time for a holder to let go, before its session is ended. The default is half of its session timeout.
    grace_ms: Option<u64>,
}

impl Revoke {
    fn revocation(&self) -> Revocation {
        let mut revocation = Revocation::new().token(self.token);
        if let Some(session) = self.session {
            revocation = revocation.session(SessionId(session));
        }
        if let Some(grace) = self.grace_ms {
            revocation = revocation.grace(Duration::from_millis(grace));
        }
        revocation
    }
}

/// A revocation that is in progress.
#[derive(Serialize, ToSchema)]
struct ClusterHandover {
    holders: Vec<ClusterRevokedHolder>,
}

/// A session whose grants are revoked.
#[derive(Serialize, ToSchema)]
struct ClusterRevokedHolder {
    session: u64,
    /// Greatest token of its revoked grants.
    token: u64,
    /// Time for it to give them back.
    grace_ms: u64,
    /// If it keeps them, it loses them about this long after the grace period.
    session_timeout_ms: u64,
}

/// Takes a lock, permits or a leadership away from their holder. It needs the right `manage` at the path.
///
/// The next client gets the grant only when the holder has let go, or its session has ended.
#[utoipa::path(post, path = "/v1/cluster/revoke/{*path}", tag = "cluster", params(At, Revoke), responses(
    (status = 202, description = "The cluster hands the grants over by itself", body = ClusterHandover),
    (status = 404, description = "No session holds a grant"),
    (status = 409, description = "Several sessions are selected, or the resource has no such grants"),
    (status = 412, description = "The named holder has no grant, but another one has"),
))]
async fn revoke_grant(
    caller: Caller,
    At(path): At,
    Params(revoke): Params<Revoke>,
) -> Result<(StatusCode, Json<ClusterHandover>)> {
    let (code, detail) =
        match caller.audited_client().await?.atomix.revoke(&path, revoke.revocation()).await? {
            Revoked::Begun(handover) => {
                let holder = |holder: &RevokedHolder| ClusterRevokedHolder {
                    session: holder.session.0,
                    token: holder.token.0,
                    grace_ms: milliseconds(holder.grace),
                    session_timeout_ms: milliseconds(holder.session_timeout),
                };
                let holders = handover.holders().iter().map(holder).collect();
                return Ok((StatusCode::ACCEPTED, Json(ClusterHandover { holders })));
            }
            Revoked::OtherHolder => (Code::ConditionFailed, format!("{path} has another holder now")),
            Revoked::SeveralHolders => (
                Code::Refused,
                format!("several sessions hold {path} with this token: name one with `session`"),
            ),
            _ => (Code::NotFound, format!("no client holds {path}")),
        };
    Err(Problem::new(code, format!("nothing was changed: {detail}")))
}
