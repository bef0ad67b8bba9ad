//! Locks, exclusive and shared.

use atomix::DistributedLock;
use atomix::overview::{Participant, Role};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::grant::{Grant, Kind, Wanted};
use super::rejection::Rejection;
use super::session_request::{SessionHeader, SessionRequest};
use super::{Release, contend, milliseconds, release};
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::problem::Result;
use crate::request::json::Json;
use crate::request::{At, NoParams, Params};

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(get_lock, acquire_lock, release_lock))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Acquire {
    /// Maximum wait in milliseconds: none by default. The server waits at most 30 s, and four times `ttl_ms`.
    wait_ms: Option<u64>,
    /// Takes the lock for reading, beside other readers. Such a grant has no fencing token.
    shared: Option<bool>,
}

/// The holders of a lock or of permits, and the requests that wait, in their order.
#[derive(Default, Serialize, ToSchema)]
pub(super) struct Contention {
    holders: Vec<Contender>,
    waiters: Vec<Contender>,
}

/// A session that holds or waits.
#[derive(Serialize, ToSchema)]
struct Contender {
    /// The `number` of the session.
    session: u64,
    /// The client, for people.
    client: String,
    /// What it holds or waits for, for people.
    detail: String,
    token: Option<u64>,
    /// Whether the grant is revoked, but not given back yet.
    is_revoked: bool,
    /// Time since the grant, or since the wait began.
    duration_ms: u64,
}

impl Contention {
    pub(super) fn of(participants: &[Participant]) -> Self {
        let contender = |participant: &Participant| Contender {
            session: participant.client.session.0,
            client: participant.client.to_string(),
            detail: participant.detail.clone(),
            token: participant.token.map(|token| token.0),
            is_revoked: participant.is_revoked,
            duration_ms: milliseconds(participant.duration.time),
        };
        let with = |role| participants.iter().filter(|one| one.role == role).map(contender).collect();
        Contention { holders: with(Role::Holder), waiters: with(Role::Waiter) }
    }
}

/// Takes the lock. A repetition returns the grant under a new number, or keeps the place in the queue.
#[utoipa::path(put, path = "/v1/locks/holder/{*path}", tag = "locks", params(At, Acquire, SessionHeader), responses(
    (status = 200, description = "The session holds the lock", body = Grant),
    (status = 409, description = "Another client has the lock. After a wait, the place stays for up to 2 s"),
))]
async fn acquire_lock(
    request: SessionRequest,
    At(path): At,
    Params(params): Params<Acquire>,
) -> Result<Json<Grant>, Rejection> {
    contend(&request, &path, Wanted::Lock { is_shared: params.shared == Some(true) }, params.wait_ms).await
}

/// Gives the lock back, or the place in its queue.
#[utoipa::path(delete, path = "/v1/locks/holder/{*path}", tag = "locks", params(At, Release, SessionHeader),
    responses((status = 204, description = "The session does not have it any more")))]
async fn release_lock(
    request: SessionRequest,
    At(path): At,
    Params(params): Params<Release>,
) -> Result<StatusCode, Rejection> {
    release(&request, Kind::Lock, path, params.grant).await
}

/// Returns the holders and the waiters.
#[utoipa::path(get, path = "/v1/locks/holder/{*path}", tag = "locks", params(At), responses(
    (status = 200, description = "Holders and waiters", body = Contention),
))]
async fn get_lock(caller: Caller, At(path): At, _: NoParams) -> Result<Json<Contention>> {
    let client = caller.client().await?;
    let look =
        |_: DistributedLock| async { Ok(Contention::of(&client.atomix.participants_at(&path).await?)) };
    Ok(Json(client.find(&path, look).await?.unwrap_or_default()))
}
