//! Routes for semaphores.

use std::num::NonZeroU32;

use atomix::coordination::semaphore::Semaphore;
use atomix::coordination::semaphore::op::{Inspect, SetPermits};
use atomix::{Consistency, DistributedSemaphore, Sharing};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::delegated::SessionRequest;
use super::grant::{Grant, Kind, Wanted};
use super::keys::ContenderKey;
use super::locks::Contention;
use super::rejection::Rejection;
use super::session_header::SessionHeader;
use super::{Release, contend, release};
use crate::callers::{Bare, Caller};
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Result};
use crate::request::json::Json;
use crate::request::{At, NoParams, Params};

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(get_semaphore, acquire_permits, release_permits))
}

/// Returns the routes that need no session, and use ordinary idempotency records.
pub(crate) fn recorded_routes() -> Routes {
    Routes::new().routes(routes!(get_permits, set_permits))
}

/// How many permits a semaphore has.
#[derive(Serialize, ToSchema)]
struct PermitCounts {
    /// The total number of permits.
    permits: u32,
    /// The number of permits that are free.
    available: u32,
}

/// The result of resizing a semaphore.
#[derive(Serialize, ToSchema)]
struct Resized {
    /// The previous total. It equals the new one if the semaphore didn't exist.
    previous: u32,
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

/// Returns the total and the available number of permits.
#[utoipa::path(get, path = "/v1/semaphores/permits/{*path}", tag = "semaphores", params(At), responses(
    (status = 200, description = "The numbers", body = PermitCounts),
    (status = 404, description = "No client is using the semaphore, and its total was never set"),
))]
async fn get_permits(caller: Caller, At(path): At, _: NoParams) -> Result<Json<PermitCounts>> {
    let inspect = |Bare(semaphore): Bare<Semaphore>| async move {
        let (_, found) = semaphore.query(&Inspect {}, Consistency::Linearizable).await?;
        Ok(PermitCounts { permits: found.permits, available: found.available })
    };
    let absent = || Problem::new(Code::NotFound, format!("there is no semaphore at {path}"));
    caller.find(&path, inspect).await?.map(Json).ok_or_else(absent)
}

/// Sets the total number of permits, creating the semaphore if it doesn't exist.
///
/// Current holders keep their permits. A request for more than the new total is rejected, even if it is
/// already waiting. From now on, the cluster keeps the semaphore until you delete it, and ignores the `permits`
/// parameter of requests to acquire it.
#[utoipa::path(put, path = "/v1/semaphores/permits/{*path}", tag = "semaphores", params(At),
    request_body(content = u32, content_type = "application/json"),
    responses((status = 200, description = "The total was set", body = Resized)))]
async fn set_permits(
    caller: Caller,
    At(path): At,
    _: NoParams,
    Json(permits): Json<u32>,
) -> Result<Json<Resized>> {
    let client = caller.client().await?;
    // Don't cache the handle. If the write fails, it would keep a new semaphore alive with this total.
    let total = Some(permits);
    let opened =
        client.with_room(|| client.atomix.open::<Bare<Semaphore>>(&path, &total, Sharing::Shared)).await;
    let opened = opened.map_err(|error| client.explain(&path, Problem::from(error).of_read()))?;
    let Bare(semaphore) = caller.with_key(opened);
    let set = semaphore.command(&SetPermits { permits }).await;
    let (_, previous) = set.map_err(|error| client.explain(&path, error.into()))?;
    Ok(Json(Resized { previous }))
}
