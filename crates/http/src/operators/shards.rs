//! The route that reports how shards are assigned.

use atomix::DistributedShards;
use atomix::resource::encoding::Any;
use utoipa_axum::routes;

use crate::callers::Caller;
use crate::gateway::Routes;
use crate::json::ShardStatus;
use crate::problem::{Code, Problem, Result};
use crate::request::json::Json;
use crate::request::{At, NoParams};

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(get_shards))
}

/// Returns the members and how many shards each one has, like `atomix shards status`.
#[utoipa::path(get, path = "/v1/shards/status/{*path}", tag = "cluster", params(At), responses(
    (status = 200, description = "The members", body = ShardStatus),
    (status = 404, description = "There are no shards at this path"),
))]
async fn get_shards(caller: Caller, At(path): At, _: NoParams) -> Result<Json<ShardStatus>> {
    let inspect =
        |shards: DistributedShards<Any>| async move { Ok(ShardStatus::from(&shards.inspect().await?)) };
    let status = caller.client().await?.find(&path, inspect).await?;
    status.map(Json).ok_or_else(|| Problem::new(Code::NotFound, format!("there are no shards at {path}")))
}
