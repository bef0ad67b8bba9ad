//! Routes for semaphores.

use std::num::NonZeroU32;

use atomix::DistributedSemaphore;
use axum::http::StatusCode;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::routes;

use super::delegated::SessionRequest;
use super::grant::{Grant, Kind, Wanted};
use super::keys::ContenderKey;
use super::locks::Contention;
use super::rejection::Rejection;
use super::session_header::SessionHeader;
use super::{Release, contend, release};
use crate::callers::Caller;
use crate::gateway::Routes;
use crate::problem::Result;
use crate::request::json::Json;
use crate::request::{At, NoParams, Params};

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(get_semaphore, acquire_permits, release_permits))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Acquire {
    /// The semaphore's total number of permits. Required if the semaphore doesn't exist yet.
    #[param(value_type = Option<u32>, minimum = 1, maximum = 4_294_967_295u32)]
    permits: Option<NonZeroU32>,
    /// The number of permits to acquire. The default is 1.
    #[param(value_type = Option<u32>, minimum = 1, maximum = 4_294_967_295u32)]
    count: Option<NonZeroU32>,
    /// How long to wait, in milliseconds. By default, the request doesn't wait. The server limits the wait to
    /// 30 seconds or four times the session's `ttl_ms`, whichever is shorter.
    wait_ms: Option<u64>,
}

/// Acquires permits.
///
/// If you retry with the same `Idempotency-Key`, a holder gets a new `grant` number.
#[utoipa::path(put, path = "/v1/semaphores/holder/{*path}", tag = "semaphores",
    params(At, Acquire, SessionHeader, ContenderKey), responses(
    (status = 200, description = "The session holds the permits", body = Grant),
    (status = 409, description = "Other clients hold the permits (`held`), another request in this session \
        holds permits or is waiting for them (`already-held`), or `permits` doesn't match the semaphore's \
        total"),
))]
async fn acquire_permits(
    request: SessionRequest,
    At(path): At,
    Params(params): Params<Acquire>,
    key: ContenderKey,
) -> Result<Json<Grant>, Rejection> {
    let (permits, count) = (params.permits.map(NonZeroU32::get), params.count.map_or(1, NonZeroU32::get));
    contend(&request, &path, Wanted::Permits { permits, count }, key, params.wait_ms).await
}

/// Releases the permits, or stops waiting for them.
#[utoipa::path(delete, path = "/v1/semaphores/holder/{*path}", tag = "semaphores",
    params(At, Release, SessionHeader),
    responses((status = 204, description = "The session is no longer holding or waiting for the permits")))]
async fn release_permits(
    request: SessionRequest,
    At(path): At,
    Params(params): Params<Release>,
) -> Result<StatusCode, Rejection> {
    release(&request, Kind::Permits, path, params.grant).await
}

/// Returns the holders and the waiters.
#[utoipa::path(get, path = "/v1/semaphores/holder/{*path}", tag = "semaphores", params(At), responses(
    (status = 200, description = "Holders and waiters", body = Contention),
))]
async fn get_semaphore(caller: Caller, At(path): At, _: NoParams) -> Result<Json<Contention>> {
    let client = caller.client().await?;
    let look =
        |_: DistributedSemaphore| async { Ok(Contention::of(&client.atomix.participants_at(&path).await?)) };
    Ok(Json(client.find(&path, look).await?.unwrap_or_default()))
}
