//! Sessions of callers, and what they hold.
//!
//! An answer *promises* a validity. Until that has passed, no other client gets the grant, unless the caller gives
//! it back.
//!
//! | module | job |
//! |---|---|
//! | `delegated` | sessions that the cluster keeps |
//! | `legacy` | bound sessions, which this gateway keeps until an upgrade from 0.1.2 is final |
//! | `session_request`, `session_permits` | opening a session, and the way of a request to it |
//! | `grant`, `refusals`, `rejection` | requests and answers |
//! | the others | routes |

mod delegated;
mod elections;
mod grant;
mod groups;
mod legacy;
mod locks;
mod refusals;
mod rejection;
mod semaphores;
mod session_permits;
mod session_request;
mod sessions;
mod takes;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use utoipa::IntoParams;

use self::grant::{Ending, Grant, Kind, Wanted};
use self::rejection::Rejection;
use self::session_request::SessionRequest;
pub(crate) use self::session_request::Sessions;
use crate::gateway::{Routes, Shared};
use crate::json::milliseconds;
use crate::problem::{Code, Problem, Result};
use crate::request::json::{self, Json};

/// Maximum wait, as a multiple of the time to live. The wait counts towards the validity, and drift takes a
/// tenth of both. So a grant arrives with at least half of the time to live.
const WAIT_FACTOR: u32 = 4;

pub(crate) fn routes() -> Routes {
    let exclusive = locks::routes().merge(semaphores::routes()).merge(elections::routes());
    sessions::routes().merge(exclusive).merge(groups::routes()).merge(takes::routes())
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Wait {
    /// How long to wait, in milliseconds. By default, the request doesn't wait. The server limits the wait to
    /// 30 seconds or four times the session's `ttl_ms`, whichever is shorter.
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

/// Answers a request for a grant that another client may have.
async fn contend(
    request: &SessionRequest,
    path: &str,
    wanted: Wanted,
    wait_ms: Option<u64>,
) -> Result<Json<Grant>, Rejection> {
    let grant = request.acquire(path, wanted, wait_ms).await.map_err(Rejection::of_request)?;
    let held = || {
        Problem::new(
            Code::Held,
            format!("another client holds {path}: retry, and set `wait_ms` to wait for it"),
        )
    };
    Ok(Json(grant.ok_or_else(held)?))
}

/// Answers a request to give a grant back, or to wait for it no more.
async fn release(
    request: &SessionRequest,
    kind: Kind,
    path: String,
    grant: Option<u64>,
) -> Result<StatusCode, Rejection> {
    match grant {
        Some(grant) => request.end(kind, &path, grant, Ending::Release).await?,
        None => request.withdraw(kind, &path).await?,
    }
    Ok(StatusCode::NO_CONTENT)
}

/// A body of JSON whose fields are all optional, so that it may be empty.
struct Options<T>(T);

impl<T: DeserializeOwned> FromRequest<Arc<Shared>> for Options<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, shared: &Arc<Shared>) -> Result<Self> {
        let (parts, body) = request.into_parts();
        let bytes = json::read(body, shared).await?;
        let body = match bytes.trim_ascii_start().first() {
            None => Body::from("{}"),
            // Serde would also take a list for a struct.
            Some(b'[') => return Err(Problem::malformed("the body must be a JSON object, or empty")),
            Some(_) => Body::from(bytes),
        };
        // The description allows `null` for a body that is optional.
        let Json::<Option<T>>(options) = Json::from_request(Request::from_parts(parts, body), shared).await?;
        options.map_or_else(|| json::parse("the body", "{}"), Ok).map(Options)
    }
}
