//! Routes for 64-bit integers, which are called `DistributedLong` in the Rust API.

use atomix::{DistributedLong, Transaction, ValueWatch};
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::stream::unfold;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::routes;

use super::{Read, consistency};
use crate::callers::Caller;
use crate::events::{self, Content, Event, Resume};
use crate::fences::{FenceHeader, Fences};
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Result};
use crate::request::json::Json;
use crate::request::{At, NoParams, Params};

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!(get_number, set_number))
        .routes(routes!(add_to_number))
        .routes(routes!(watch_number))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Set {
    /// Only writes if the number currently has this value.
    if_equals: Option<i64>,
}

fn fenced(number: DistributedLong, fences: &Fences) -> DistributedLong {
    fences.first().map(|token| number.fenced(token)).unwrap_or(number)
}

/// Returns the number, which is 0 until it is first written.
#[utoipa::path(get, path = "/v1/numbers/value/{*path}", tag = "numbers", params(At, Read), responses(
    (status = 200, description = "The number", body = i64, content_type = "application/json"),
))]
async fn get_number(caller: Caller, At(path): At, Params(read): Params<Read>) -> Result<Json<i64>> {
    let consistency = consistency(read.consistency);
    let get = |number: DistributedLong| async move { Ok(number.with_consistency(consistency).get().await?) };
    Ok(Json(caller.find(&path, get).await?.unwrap_or(0)))
}

/// Sets the number.
#[utoipa::path(put, path = "/v1/numbers/value/{*path}", tag = "numbers", params(At, Set, FenceHeader),
    request_body(content = i64, content_type = "application/json"), responses(
    (status = 204, description = "The number was set"),
    (status = 412, description = "The current number doesn't equal `if_equals`"),
))]
async fn set_number(
    caller: Caller,
    At(path): At,
    Params(Set { if_equals }): Params<Set>,
    fences: Fences,
    Json(new): Json<i64>,
) -> Result<StatusCode> {
    let (caller, fences) = (&caller, &fences);
    let expected = if_equals.unwrap_or(0);
    let unequal =
        move || Problem::new(Code::ConditionFailed, format!("not done: the number is not {expected}"));
    let set = |number: DistributedLong| async move {
        if fences.are_several() {
            let add = |txn: &Transaction| {
                let number = number.within(txn);
                if let Some(old) = if_equals {
                    number.require_value(old);
                }
                number.set(new);
            };
            return fences.commit(caller, add).await;
        }
        let number = fenced(number, fences);
        match if_equals {
            None => Ok(number.set(new).await?),
            Some(old) if number.compare_and_set(old, new).await? => Ok(()),
            Some(_) => Err(unequal()),
        }
    };
    // A number that doesn't exist counts as 0.
    caller.create_if(expected == 0, &path, set).await?.map(|()| StatusCode::NO_CONTENT).ok_or_else(unequal)
}

/// Adds to the number and returns its new value.
#[utoipa::path(post, path = "/v1/numbers/add/{*path}", tag = "numbers", params(At, FenceHeader),
    request_body(content = i64, content_type = "application/json"), responses(
    (status = 200, description = "The new value", body = i64, content_type = "application/json"),
    (status = 409, description = "The result would overflow a 64-bit integer"),
))]
async fn add_to_number(
    caller: Caller,
    At(path): At,
    _: NoParams,
    fences: Fences,
    Json(delta): Json<i64>,
) -> Result<Json<i64>> {
    let (caller, fences) = (&caller, &fences);
    let add = |number: DistributedLong| async move {
        if fences.are_several() {
            return Ok(fences.commit(caller, |txn| number.within(txn).add(delta)).await?.get()?);
        }
        Ok(fenced(number, fences).add_and_get(delta).await?)
    };
    caller.create(&path, add).await.map(Json)
}

/// Streams the current number and each change to it as `value` events.
#[utoipa::path(get, path = "/v1/numbers/events/{*path}", tag = "numbers", params(At, Resume), responses(
    (status = 200, description = "Server-sent events", content_type = "text/event-stream"),
))]
async fn watch_number(caller: Caller, At(path): At, _: NoParams, resume: Resume) -> Result<Response> {
    let subscribe = async {
        let number: DistributedLong = caller.client().await?.open(&path).await?;
        Ok(unfold(number.watch().await?, |mut numbers: ValueWatch<i64>| async move {
            let number = numbers.next().await.map_err(events::end_of);
            Some((number.and_then(|number| Event::new("value", &number)), numbers))
        }))
    };
    events::stream(caller.clone(), &format!("number {path}"), (Content::States, resume), Box::pin(subscribe))
        .await
}
