//! Routes for maps, sets, multimaps, values, numbers, IDs, topics and transactions, none of which require the
//! caller to open a session.

mod ids;
mod keep_types;
mod maps;
mod numbers;
pub(crate) mod shards;
mod topics;
mod transactions;
mod values;

use std::time::Duration;

use atomix::resource::encoding::Any;
use atomix::{Consistency, Ttl, Version, Versioned};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::gateway::Routes;
use crate::json::{edits, milliseconds};
use crate::problem::{Code, Problem, Result};
use crate::request::json::Json;
use crate::request::{Condition, entity_tag};

pub(crate) fn routes() -> Routes {
    maps::routes()
        .merge(values::routes())
        .merge(numbers::routes())
        .merge(ids::routes())
        .merge(topics::routes())
        .merge(transactions::routes())
        .merge(shards::routes())
}

/// How up to date a read must be. A `sequential` read is cheaper and may be stale, but it always reflects the
/// writes that you made through the same server.
#[derive(Clone, Copy, Debug, Default, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum Freshness {
    #[default]
    Linearizable,
    Sequential,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Read {
    #[param(inline)]
    consistency: Option<Freshness>,
}

fn consistency(freshness: Option<Freshness>) -> Consistency {
    match freshness.unwrap_or_default() {
        Freshness::Linearizable => Consistency::Linearizable,
        Freshness::Sequential => Consistency::Sequential,
    }
}

/// Returns the value that a `PUT` writes instead of `edited`, if it has to be converted. Rejects an edit that
/// would lose the stored types. `read` returns the stored value, and is only called if that is needed.
async fn with_stored_types<F: Future<Output = Result<Option<Versioned<Any>>>>>(
    edited: &Any,
    keeps_types: Option<bool>,
    condition: Condition,
    read: impl FnOnce() -> F,
) -> Result<Option<Any>> {
    match condition {
        _ if keeps_types == Some(true) => keep_types::replacing(read().await?, edited, condition).map(Some),
        Condition::Version(expected) if keeps_types.is_none() && edits::may_lose_types(edited) => {
            let stored = match read().await {
                // The caller can't have edited a value that the gateway can't show.
                Err(problem) if problem.code == Code::Unreadable => None,
                stored => stored?,
            };
            edits::check(stored.as_ref(), expected, edited).map(|()| None).map_err(|loss| {
                let remedy = "read and write the value with `tagged=true`, or add `keep_types=true`";
                Problem::new(Code::Refused, format!("nothing was written because {loss}: {remedy}"))
            })
        }
        _ => Ok(None),
    }
}

/// The result of a write.
#[derive(Serialize, ToSchema)]
struct Written {
    /// The new version, which is also the `ETag`.
    version: u64,
}

/// Returns the response to a write that set a value. The status is 201 if there was no previous value.
fn written((version, had_value): (Version, bool)) -> Response {
    let status = if had_value { StatusCode::OK } else { StatusCode::CREATED };
    (status, entity_tag(version), Json(Written { version: version.index().0 })).into_response()
}

/// A time to live.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Lifetime {
    /// The number of milliseconds until the value expires, or `null` if it never expires.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required, minimum = 0)]
    ttl_ms: Option<u64>,
}

impl Lifetime {
    /// Converts a TTL, or returns `None` if the value doesn't exist.
    fn of(ttl: Ttl) -> Option<Self> {
        let ttl_ms = ttl.remaining().map(milliseconds);
        (ttl != Ttl::Absent).then_some(Lifetime { ttl_ms })
    }
}

/// Validates a TTL. Zero is rejected, because it means "never expire" in some systems and "expire
/// immediately" in others.
fn time_to_live(ttl_ms: Option<u64>) -> Result<Option<Duration>> {
    match ttl_ms {
        Some(0) => Err(Problem::malformed(
            "`ttl_ms` must be at least 1; omit the TTL if the value should never expire",
        )),
        ttl_ms => Ok(ttl_ms.map(Duration::from_millis)),
    }
}
