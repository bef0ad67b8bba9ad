//! Sessions for HTTP callers, and the locks, tasks and other things that they hold.
//!
//! - A *grant* is something that a session holds: a lock, permits, a leadership, a group membership, a queue
//!   item, a task, a shard or the membership that owns it.
//! - A response *promises* a grant for `valid_for_ms`. Until then, no other client can get the grant unless
//!   the caller releases it.
//! - A *take* is a request for an item or task. It has an idempotency key, so that it can be retried.
//! - A *report* tells the queue how an item or task ended.
//!
//! | Module | Purpose |
//! |---|---|
//! | `delegated` | Sessions that the cluster stores |
//! | `opening`, `account`, `session_header` | Opening, limiting and identifying sessions |
//! | `completion`, `grant`, `keys`, `refusals`, `rejection`, `survivals` | Request, response and error types |
//! | All others | Routes |

mod account;
mod completion;
mod delegated;
mod elections;
mod exchange;
mod grant;
mod groups;
mod keys;
mod locks;
mod losses;
mod opening;
mod refusals;
mod rejection;
mod semaphores;
mod session_header;
mod sessions;
mod shards;
mod survivals;
mod takes;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use utoipa::IntoParams;

use self::delegated::SessionRequest;
use self::grant::{Ending, Grant, Kind, Wanted};
use self::keys::ContenderKey;
pub(crate) use self::opening::Sessions;
use self::rejection::Rejection;
pub(crate) use self::semaphores::recorded_routes;
use crate::gateway::{Routes, Shared};
use crate::json::milliseconds;
use crate::problem::{Code, Problem, Result};
use crate::request::json::{self, Json};

/// The maximum wait for a grant, as a multiple of the session's TTL.
///
/// The caller counts its validity from before the wait, and the allowance for clock drift removes about a
/// tenth of the total. With this factor, a grant still has at least half a TTL left when it arrives.
const WAIT_FACTOR: u32 = 4;

pub(crate) fn routes() -> Routes {
    let exclusive = locks::routes().merge(semaphores::routes()).merge(elections::routes());
    let taking = takes::routes().merge(exchange::routes());
    sessions::routes().merge(exclusive).merge(groups::routes()).merge(taking).merge(shards::routes())
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Wait {
    /// How long to wait, in milliseconds. By default, the request doesn't wait. The server limits the wait to
    /// 30 seconds or four times the session's `ttl_ms`, whichever is shorter. If the wait would end during
    /// the waiting period after a restore, the request fails immediately with status 503.
    wait_ms: Option<u64>,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Release {
    /// The latest `grant` number that you received. An older number is rejected with status 409, and the
    /// error's `grant` field contains the latest one. If you omit this, the session only stops waiting.
    grant: Option<u64>,
}

/// Handles a request for a lock, permits or a leadership, which another client may be holding.
async fn contend(
    request: &SessionRequest,
    path: &str,
    wanted: Wanted,
    ContenderKey { key }: ContenderKey,
    wait_ms: Option<u64>,
) -> Result<Json<Grant>, Rejection> {
    let grant = request.acquire(path, &wanted, Some(&key), wait_ms).await.map_err(Rejection::of_request)?;
    let held = || {
        Problem::new(
            Code::Held,
            format!("another client holds {path}: retry with `wait_ms` to wait until it is released"),
        )
    };
    Ok(Json(grant.ok_or_else(held)?))
}

/// Handles a request to release a grant or, if there is no grant number, to stop waiting for one.
async fn release(
    request: &SessionRequest,
    kind: Kind,
    path: String,
    grant: Option<u64>,
) -> Result<StatusCode, Rejection> {
    match grant {
        Some(grant) => request.end(kind, &path, grant, &Ending::Release).await?,
        None => request.withdraw(kind, &path).await?,
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Extracts a JSON body whose fields are all optional. An empty body is treated as `{}`.
struct Options<T>(T);

impl<T: DeserializeOwned> FromRequest<Arc<Shared>> for Options<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, shared: &Arc<Shared>) -> Result<Self> {
        let (parts, body) = request.into_parts();
        let bytes = json::read(body, shared).await?;
        let body = match bytes.trim_ascii_start().first() {
            None => Body::from("{}"),
            // Serde would otherwise accept an array as a struct.
            Some(b'[') => return Err(Problem::malformed("the body must be a JSON object, or empty")),
            Some(_) => Body::from(bytes),
        };
        // The OpenAPI document allows `null` for an optional body, so treat that as `{}` too.
        let Json::<Option<T>>(options) = Json::from_request(Request::from_parts(parts, body), shared).await?;
        options.map_or_else(|| json::parse("the body", "{}"), Ok).map(Options)
    }
}
