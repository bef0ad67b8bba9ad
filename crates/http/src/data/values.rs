//! Routes for `DistributedValue` resources.

use atomix::resource::encoding::Any;
use atomix::variables::value::op::When;
use atomix::variables::value::write_versioned;
use atomix::{DistributedValue, Transaction, ValueError, Values, Version};
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::stream::unfold;
use futures_util::{FutureExt, TryFutureExt};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::routes;

use super::{Lifetime, Read, Written, consistency, time_to_live, with_stored_types, written};
use crate::callers::Caller;
use crate::events::{self, Content, Event, Resume};
use crate::fences::{FenceHeader, Fences};
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, Condition, ConditionHeaders, NoParams, Params, ReadCondition};

type Variable = DistributedValue<Any>;

pub(super) fn routes() -> Routes {
    let values = Routes::new().routes(routes!(get_value, set_value, clear_value));
    values.routes(routes!(get_value_ttl, set_value_ttl)).routes(routes!(watch_value))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Set {
    /// The value's time to live in milliseconds. If omitted, the value never expires.
    #[param(minimum = 1)]
    ttl_ms: Option<u64>,
    /// Keeps the expiration time of an existing value, in which case `ttl_ms` only applies to a new one.
    keep_ttl: Option<bool>,
    /// Converts the new value to the types of the current one, such as bytes or 32-bit floats, and rejects it
    /// if that is impossible. Combine this with `If-Match` to guard against concurrent writes. Pass `false` to
    /// let a write with `If-Match` change those types.
    keep_types: Option<bool>,
}

fn absent(path: &str) -> Problem {
    Problem::new(Code::NotFound, format!("{path} has no value"))
}

fn fenced(variable: Variable, fences: &Fences) -> Variable {
    fences.first().map(|token| variable.fenced(token)).unwrap_or(variable)
}

fn problem(error: ValueError) -> Problem {
    match error {
        ValueError::Fenced(refusal) => refusal.into(),
        error => error.into(),
    }
}

fn when(condition: Condition) -> Result<When> {
    match condition {
        Condition::None => Ok(When::Always),
        Condition::Absent => Ok(When::Absent),
        Condition::Version(version) => Ok(When::Version(version)),
        Condition::Present => Err(Problem::malformed(
            "`If-Match: *` isn't supported when writing a value: send the value's `ETag` instead",
        )),
    }
}

async fn write(
    (caller, fences): (&Caller, &Fences),
    variable: Variable,
    value: Option<&Any>,
    condition: Condition,
) -> Result<(Version, bool)> {
    let when = when(condition)?;
    if fences.are_several() {
        let add = |txn: &Transaction| {
            let within = variable.within(txn);
            let read = (condition == Condition::None).then(|| match value {
                // This read only decides between status 200 and 201. Keep it out of the transaction, or else
                // frequent writes by others could make it conflict forever.
                Some(_) => variable.get_versioned().map_err(Problem::from).boxed(),
                None => within.get_versioned().map_err(Problem::from).boxed(),
            });
            match condition {
                Condition::None | Condition::Present => {}
                Condition::Absent => _ = within.require_absent(),
                Condition::Version(version) => _ = within.require_version(version.into()),
            }
            match value {
                Some(value) => _ = within.set(value),
                None => _ = within.clear(),
            }
            read.map(|read| read.map_ok(|stored| stored.is_some()))
        };
        return fences.replace(caller, condition, add).await;
    }
    let variable = fenced(variable, fences);
    write_versioned(&variable, value, when).await.map_err(problem)?.ok_or_else(|| condition.failed())
}

/// Returns the value.
#[utoipa::path(get, path = "/v1/values/value/{*path}", tag = "values", params(At, Read, ReadCondition), responses(
    (status = 200, description = "The value",
        body = Data, headers(("ETag" = String, description = "The value's version"))),
    (status = 304, description = "The current `ETag` matches `If-None-Match`"),
    (status = 412, description = "The current `ETag` doesn't match `If-Match`"),
    (status = 404, description = "No value is set"),
))]
async fn get_value(
    caller: Caller,
    At(path): At,
    Params(read): Params<Read>,
    condition: ReadCondition,
) -> Result<Response> {
    let consistency = consistency(read.consistency);
    let get =
        |variable: Variable| async move { Ok(variable.with_consistency(consistency).get_versioned().await?) };
    let held = caller.find(&path, get).await?.flatten().ok_or_else(|| absent(&path))?;
    condition.answer(held.version, Json(Data(held.value)))
}

/// Sets the value.
#[utoipa::path(put, path = "/v1/values/value/{*path}", tag = "values", request_body = Data,
    params(At, Set, ConditionHeaders, FenceHeader), responses(
    (status = 200, description = "The existing value was replaced",
        body = Written, headers(("ETag" = String))),
    (status = 201, description = "The value was created", body = Written, headers(("ETag" = String))),
    (status = 409, description = "`keep_types` is set and the new value has a different type, or an edit \
        with `If-Match` needs `tagged=true` because plain JSON would change a stored infinity, byte string \
        or map key"),
    (status = 412, description = "The `If-Match` or `If-None-Match` condition wasn't met"),
))]
async fn set_value(
    caller: Caller,
    At(path): At,
    Params(params): Params<Set>,
    condition: Condition,
    fences: Fences,
    Json(Data(value)): Json<Data>,
) -> Result<Response> {
    let ttl = time_to_live(params.ttl_ms)?;
    // Reject an unsupported condition even if the resource doesn't exist.
    when(condition)?;
    let (value, writer) = (&value, (&caller, &fences));
    let set = |variable: Variable| async move {
        let read = || async { Ok(variable.get_versioned().await?) };
        let converted = with_stored_types(value, params.keep_types, condition, read).await?;
        let variable = ttl.map(|ttl| variable.with_ttl(ttl)).unwrap_or(variable);
        let variable = if params.keep_ttl == Some(true) { variable.keeping_ttl() } else { variable };
        write(writer, variable, Some(converted.as_ref().unwrap_or(value)), condition).await
    };
    let outcome = caller.create_if(condition.allows_missing(), &path, set).await?;
    outcome.map(written).ok_or_else(|| condition.failed())
}

/// Removes the value.
#[utoipa::path(delete, path = "/v1/values/value/{*path}", tag = "values",
    params(At, ConditionHeaders, FenceHeader), responses(
    (status = 204, description = "The value was removed"),
    (status = 404, description = "No value is set"),
    (status = 412, description = "The `If-Match` or `If-None-Match` condition wasn't met"),
))]
async fn clear_value(
    caller: Caller,
    At(path): At,
    _: NoParams,
    condition: Condition,
    fences: Fences,
) -> Result<StatusCode> {
    let clear = |variable: Variable| write((&caller, &fences), variable, None, condition);
    let had_value = match caller.find(&path, clear).await? {
        Some((_, had_value)) => had_value,
        None => condition.of_missing()?,
    };
    if had_value { Ok(StatusCode::NO_CONTENT) } else { Err(absent(&path)) }
}

/// Returns the value's remaining time to live.
#[utoipa::path(get, path = "/v1/values/ttl/{*path}", tag = "values", params(At), responses(
    (status = 200, description = "The remaining time to live", body = Lifetime),
    (status = 404, description = "No value is set"),
))]
async fn get_value_ttl(caller: Caller, At(path): At, _: NoParams) -> Result<Json<Lifetime>> {
    let get = |variable: Variable| async move { Ok(variable.ttl().await?) };
    let ttl = caller.find(&path, get).await?;
    ttl.and_then(Lifetime::of).map(Json).ok_or_else(|| absent(&path))
}

/// Sets or removes the value's time to live, without changing its version.
#[utoipa::path(put, path = "/v1/values/ttl/{*path}", tag = "values", request_body = Lifetime,
    params(At, FenceHeader), responses(
    (status = 204, description = "The time to live was updated"),
    (status = 404, description = "No value is set"),
))]
async fn set_value_ttl(
    caller: Caller,
    At(path): At,
    _: NoParams,
    fences: Fences,
    Json(lifetime): Json<Lifetime>,
) -> Result<StatusCode> {
    let ttl = time_to_live(lifetime.ttl_ms)?;
    let fences = &fences;
    let renew = |variable: Variable| async move {
        fences.check_others(|txn| _ = variable.within(txn).require_absent()).await?;
        let variable = fenced(variable, fences);
        match ttl {
            Some(ttl) => variable.renew(ttl).await.map_err(problem),
            None => variable.persist().await.map_err(problem),
        }
    };
    let has_value = caller.find(&path, renew).await? == Some(true);
    if has_value { Ok(StatusCode::NO_CONTENT) } else { Err(absent(&path)) }
}

/// Streams the current value and each change to it as `value` events, or `none` when no value is set.
#[utoipa::path(get, path = "/v1/values/events/{*path}", tag = "values", params(At, Resume), responses(
    (status = 200, description = "Server-sent events", content_type = "text/event-stream"),
))]
async fn watch_value(caller: Caller, At(path): At, _: NoParams, resume: Resume) -> Result<Response> {
    let subscribe = async {
        let variable: Variable = caller.client().await?.open(&path).await?;
        Ok(unfold(variable.watch().await?, |mut values: Values<Any>| async move {
            let event = match values.next().await {
                Ok(Some(value)) => Event::new("value", &Data(value)),
                Ok(None) => Event::new("none", &()),
                Err(error) => Err(events::end_of(error)),
            };
            Some((event, values))
        }))
    };
    events::stream(caller.clone(), &format!("value {path}"), (Content::States, resume), Box::pin(subscribe))
        .await
}
