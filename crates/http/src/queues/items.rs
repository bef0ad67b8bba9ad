//! Routes for pushing, popping and inspecting queue items.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::Queue;
use crate::callers::Caller;
use crate::fences::{FenceHeader, Fences};
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, NoParams};

pub(super) fn routes() -> Routes {
    let writes = Routes::new().routes(routes!(push_item)).routes(routes!(pop_item));
    writes.routes(routes!(peek_item)).routes(routes!(count_items))
}

/// How many items a queue has.
#[derive(Default, Serialize, ToSchema)]
struct ItemCounts {
    /// Items that are waiting to be taken.
    ready: u64,
    /// Items that clients have taken but not yet finished.
    in_hand: u64,
    /// Items that have used up their attempts.
    dead: u64,
}

fn fenced(queue: Queue, fences: &Fences) -> Queue {
    fences.first().map(|token| queue.fenced(token)).unwrap_or(queue)
}

/// Adds an item to the end of the queue, creating the queue if it doesn't exist.
#[utoipa::path(post, path = "/v1/queues/push/{*path}", tag = "queues", params(At, FenceHeader), request_body = Data,
    responses(
    (status = 204, description = "The item was added"),
    (status = 409, description = "The queue is full"),
))]
async fn push_item(
    caller: Caller,
    At(path): At,
    _: NoParams,
    fences: Fences,
    Json(item): Json<Data>,
) -> Result<StatusCode> {
    let (caller, fences, item) = (&caller, &fences, &item.0);
    let push = |queue: Queue| async move {
        if fences.are_several() {
            return fences.commit(caller, |txn| _ = queue.within(txn).push(item)).await;
        }
        Ok(fenced(queue, fences).push(item).await?)
    };
    caller.create(&path, push).await.map(|()| StatusCode::NO_CONTENT)
}

/// Removes and returns the first item.
///
/// If the item must not be lost when your application crashes, use `take` instead.
#[utoipa::path(post, path = "/v1/queues/pop/{*path}", tag = "queues", params(At, FenceHeader), responses(
    (status = 200, description = "The item", body = Data),
    (status = 204, description = "No item is waiting"),
))]
async fn pop_item(caller: Caller, At(path): At, _: NoParams, fences: Fences) -> Result<Response> {
    let (caller, fences) = (&caller, &fences);
    let pop = |queue: Queue| async move {
        if fences.are_several() {
            return Ok(fences.commit(caller, |txn| queue.within(txn).pop()).await?.get()?);
        }
        Ok(fenced(queue, fences).pop().await?)
    };
    Ok(match caller.create(&path, pop).await? {
        Some(item) => Json(Data(item)).into_response(),
        None => StatusCode::NO_CONTENT.into_response(),
    })
}

/// Returns the first item without removing it.
#[utoipa::path(get, path = "/v1/queues/first/{*path}", tag = "queues", params(At), responses(
    (status = 200, description = "The item", body = Data),
    (status = 404, description = "No item is waiting"),
))]
async fn peek_item(caller: Caller, At(path): At, _: NoParams) -> Result<Json<Data>> {
    let peek = |queue: Queue| async move { Ok(queue.peek().await?) };
    let item = caller.find(&path, peek).await?.flatten();
    item.map(|item| Json(Data(item))).ok_or_else(|| Problem::new(Code::NotFound, format!("{path} is empty")))
}

/// Counts the items.
#[utoipa::path(get, path = "/v1/queues/counts/{*path}", tag = "queues", params(At), responses(
    (status = 200, description = "The counts", body = ItemCounts),
))]
async fn count_items(caller: Caller, At(path): At, _: NoParams) -> Result<Json<ItemCounts>> {
    let count = |queue: Queue| async move {
        let found = queue.inspect().await?;
        Ok(ItemCounts { ready: found.ready, in_hand: found.in_hand, dead: found.dead })
    };
    Ok(Json(caller.find(&path, count).await?.unwrap_or_default()))
}
