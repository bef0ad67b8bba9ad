//! Routes for exclusive and shared locks.

use atomix::DistributedLock;
use atomix::overview::{Participant, Role};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::delegated::SessionRequest;
use super::grant::{Grant, Kind, Wanted};
use super::keys::ContenderKey;
use super::rejection::Rejection;
use super::session_header::SessionHeader;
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
    /// How long to wait, in milliseconds. By default, the request doesn't wait. The server limits the wait to
    /// 30 seconds or four times the session's `ttl_ms`, whichever is shorter.
    wait_ms: Option<u64>,
    /// Acquires a read lock, which other readers can hold at the same time. A read lock has no fencing token.
    shared: Option<bool>,
}

/// The holders of a lock or semaphore, and its waiters in the order in which they are queued.
#[derive(Default, Serialize, ToSchema)]
pub(super) struct Contention {
    holders: Vec<Contender>,
    waiters: Vec<Contender>,
}

/// A session that is a holder or a waiter.
#[derive(Serialize, ToSchema)]
struct Contender {
    /// The `number` of the session.
    session: u64,
    /// A human-readable description of the client.
    client: String,
    /// A human-readable description of what the session holds or is waiting for.
    detail: String,
    token: Option<u64>,
    /// Whether the grant was revoked but hasn't been released yet.
    is_revoked: bool,
    /// How long the session has been holding or waiting, in milliseconds.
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

/// Acquires the lock.
///
/// If you retry with the same `Idempotency-Key`, a holder gets a new `grant` number.
#[utoipa::path(put, path = "/v1/locks/holder/{*path}", tag = "locks",
    params(At, Acquire, SessionHeader, ContenderKey), responses(
    (status = 200, description = "The session holds the lock", body = Grant),
    (status = 409, description = "Another client holds the lock (`held`), or another request in this \
        session holds it or is waiting for it (`already-held`). If the request timed out while waiting, the \
        session keeps its place in line for up to 2 seconds"),
))]
async fn acquire_lock(
    request: SessionRequest,
    At(path): At,
    Params(params): Params<Acquire>,
    key: ContenderKey,
) -> Result<Json<Grant>, Rejection> {
    contend(&request, &path, Wanted::Lock { is_shared: params.shared == Some(true) }, key, params.wait_ms)
        .await
}

/// Releases the lock, or stops waiting for it.
#[utoipa::path(delete, path = "/v1/locks/holder/{*path}", tag = "locks", params(At, Release, SessionHeader),
    responses((status = 204, description = "The session is no longer holding or waiting for the lock")))]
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
