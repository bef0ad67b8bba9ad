//! Routes for listing holders and waiters, and for revoking grants.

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
    /// Selects a single resource. Can't be combined with `under`.
    at: Option<String>,
    /// Maximum number of rows, 1,000 by default.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<usize>,
    /// The `next` value from the previous page. Rows can move between pages if the list changes.
    page: Option<usize>,
}

/// A page of holders and waiters, sorted by path. For each path, the holders come first, followed by the
/// waiters in the order in which they are queued.
#[derive(Serialize, ToSchema)]
struct ClusterParticipantPage {
    participants: Vec<ClusterParticipant>,
    /// The total number of rows across all pages.
    total: usize,
    /// Pass this as `page` to get the next page. `null` on the last page.
    #[schema(required)]
    next: Option<usize>,
}

/// Lists holders and waiters. Requires the `read` permission at the path.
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
        (Some(_), Some(_)) => return Err(Problem::malformed("`under` and `at` can't be used together")),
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
    /// The holder's fencing token or epoch. This ensures that a retry can't affect the next holder.
    token: u64,
    /// The holder's session. Only needed if several sessions have the same token.
    session: Option<u64>,
    /// How many milliseconds the holder has to release the grant before its session is ended. The default is
    /// half of its session timeout.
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
    /// The highest token among the session's revoked grants.
    token: u64,
    /// How long the session has to release its revoked grants, in milliseconds.
    grace_ms: u64,
    /// If the session doesn't release its grants, it loses them about this many milliseconds after the grace
    /// period.
    session_timeout_ms: u64,
}

/// Revokes a lock, permits or leadership from the holder. Requires the `manage` permission at the path.
///
/// The next client only acquires it after the holder has released it or the holder's session has ended.
#[utoipa::path(post, path = "/v1/cluster/revoke/{*path}", tag = "cluster", params(At, Revoke), responses(
    (status = 202, description = "The revocation has started and will complete automatically",
        body = ClusterHandover),
    (status = 404, description = "The resource has no holder"),
    (status = 409, description = "Several sessions match, or the resource doesn't support revocation"),
    (status = 412, description = "The resource now has a different holder"),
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
            Revoked::OtherHolder => (Code::ConditionFailed, format!("{path} now has a different holder")),
            Revoked::SeveralHolders => (
                Code::Refused,
                format!(
                    "several sessions hold {path} with this token: choose one with the `session` \
                     parameter"
                ),
            ),
            _ => (Code::NotFound, format!("no client holds {path}")),
        };
    Err(Problem::new(code, format!("nothing was changed: {detail}")))
}
