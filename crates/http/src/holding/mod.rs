//! Sessions of callers, and what they hold.
//!
//! Each session is a client of the cluster, which keeps the caller's guards. An answer *promises* a validity.
//! Until that has passed, only the caller can make the gateway give a grant back or close the session (L25).
//!
//! | module | job |
//! |---|---|
//! | `session` | the promises, and the end of grants and sessions |
//! | `held`, `item` | the guards of all kinds of resources |
//! | `rejection` | problems with further fields |
//! | the others | routes |

mod elections;
mod groups;
mod held;
mod item;
mod locks;
mod rejection;
mod semaphores;
mod session;
mod sessions;
mod takes;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use utoipa::IntoParams;

use self::held::Kind;
use self::rejection::Rejection;
pub(crate) use self::session::Sessions;
use self::session::{Name, Visit};
use crate::gateway::{Routes, Shared};
use crate::json::milliseconds;
use crate::problem::{Problem, Result};
use crate::request::json::{self, Json};

pub(crate) fn routes() -> Routes {
    let exclusive = locks::routes().merge(semaphores::routes()).merge(elections::routes());
    sessions::routes().merge(exclusive).merge(groups::routes()).merge(takes::routes())
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Wait {
    /// Longest wait in milliseconds: none by default. The server waits at most 30 s, and four times `ttl_ms`.
    wait_ms: Option<u64>,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Release {
    /// The newest number `grant` of the grant. An older one gets 409, with the newest in the field `grant`.
    /// Without a number, the session only gives up its place in the queue.
    grant: Option<u64>,
}

/// Answers a request to give a grant back, or to wait for it no more.
async fn release(
    visit: &Visit,
    kind: Kind,
    path: String,
    grant: Option<u64>,
) -> Result<StatusCode, Rejection> {
    match grant {
        Some(grant) => visit.release(kind, &path, grant).await?,
        None => visit.withdraw(&Name::new(kind, path))?,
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
