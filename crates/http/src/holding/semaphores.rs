//! Semaphores.

use std::num::NonZeroU32;

use atomix::DistributedSemaphore;
use axum::http::StatusCode;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::routes;

use super::grant::{Grant, Kind, Wanted};
use super::locks::Contention;
use super::rejection::Rejection;
use super::session_request::{SessionHeader, SessionRequest};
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
    /// The permits of the semaphore in all. Without it, the semaphore must exist.
    #[param(value_type = Option<u32>, minimum = 1, maximum = 4_294_967_295u32)]
    permits: Option<NonZeroU32>,
    /// The permits to take: 1 by default.
    #[param(value_type = Option<u32>, minimum = 1, maximum = 4_294_967_295u32)]
    count: Option<NonZeroU32>,
    /// Maximum wait in milliseconds: none by default. The server waits at most 30 s, and four times `ttl_ms`.
    wait_ms: Option<u64>,
}

/// Takes permits. A repetition returns the grant under a new number, or keeps the place in the queue.
#[utoipa::path(put, path = "/v1/semaphores/holder/{*path}", tag = "semaphores", params(At, Acquire, SessionHeader),
    responses(
    (status = 200, description = "The session holds the permits", body = Grant),
    (status = 409, description = "Other clients have the permits, or the semaphore has another number in all"),
))]
async fn acquire_permits(
    request: SessionRequest,
    At(path): At,
    Params(params): Params<Acquire>,
) -> Result<Json<Grant>, Rejection> {
    let (permits, count) = (params.permits.map(NonZeroU32::get), params.count.map_or(1, NonZeroU32::get));
    contend(&request, &path, Wanted::Permits { permits, count }, params.wait_ms).await
}

/// Gives the permits back, or the place in their queue.
#[utoipa::path(delete, path = "/v1/semaphores/holder/{*path}", tag = "semaphores",
    params(At, Release, SessionHeader),
    responses((status = 204, description = "The session does not have them any more")))]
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
