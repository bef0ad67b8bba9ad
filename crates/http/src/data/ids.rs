//! The route that generates IDs.
//!
//! Each request reserves a new block. If the gateway handed out IDs from a block of its own, a caller's IDs
//! would go backward when it switched to another server.

use atomix::variables::ids::Ids;
use atomix::variables::ids::op::{BLOCK_BITS, Take};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::callers::{Bare, Caller};
use crate::gateway::Routes;
use crate::json::TaskNumber;
use crate::problem::Result;
use crate::request::json::Json;
use crate::request::{At, NoParams};

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(reserve_ids))
}

/// Consecutive IDs that no other caller gets.
#[derive(Serialize, ToSchema)]
struct IdBlock {
    /// The lowest ID in the block.
    first: TaskNumber,
    /// `first`, always as a string.
    first_text: String,
    /// The number of IDs in the block.
    count: u32,
}

/// Reserves a block of IDs that are unique across the cluster.
///
/// Use `first` as your ID. Each request is a write, so if you need many IDs, count up from `first` until you
/// have used the whole block. Every block has higher IDs than the blocks that were returned before you
/// requested it, even after a restore. A retry is safe without an idempotency key, and only leaves a gap.
#[utoipa::path(post, path = "/v1/ids/next/{*path}", tag = "ids", params(At), responses(
    (status = 200, description = "The IDs", body = IdBlock),
))]
async fn reserve_ids(caller: Caller, At(path): At, _: NoParams) -> Result<Json<IdBlock>> {
    let take = |Bare(ids): Bare<Ids>| async move { Ok(ids.command(&Take {}).await?) };
    let (index, ()) = caller.create(&path, take).await?;
    let first = index.0 << BLOCK_BITS;
    Ok(Json(IdBlock { first: TaskNumber(first), first_text: first.to_string(), count: 1 << BLOCK_BITS }))
}
