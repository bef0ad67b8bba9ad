//! Routes for the layout of shards, and for finding their owners. The routes for members are in `holding`.

use atomix::resource::encoding::Any;
use atomix::shards::Layout;
use atomix::{DistributedShards, Error, ResourceError};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use crate::callers::Caller;
use crate::gateway::Routes;
use crate::json::shard_json;
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, NoParams, Params};

type Shards = DistributedShards<Any>;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(get_shard_layout, set_shard_layout)).routes(routes!(get_shard_owner))
}

/// The number of shards, or a list of their names.
#[derive(Deserialize, Serialize, ToSchema)]
#[serde(untagged, expecting = "a layout must be a number of shards or a list of their names")]
pub(crate) enum ShardLayout {
    Count(u32),
    Names(Vec<String>),
}

impl ShardLayout {
    /// Converts the layout, and rejects it if it exceeds a limit.
    pub(crate) fn checked(self) -> Result<Layout> {
        let layout = match self {
            ShardLayout::Count(count) => Layout::Count(count),
            ShardLayout::Names(names) => Layout::names(names),
        };
        layout.check().map_err(Problem::malformed)?;
        Ok(layout)
    }
}

/// Returns the layout.
#[utoipa::path(get, path = "/v1/shards/layout/{*path}", tag = "shards", params(At), responses(
    (status = 200, description = "The layout", body = ShardLayout),
    (status = 404, description = "There are no shards at this path"),
))]
async fn get_shard_layout(caller: Caller, At(path): At, _: NoParams) -> Result<Json<ShardLayout>> {
    match caller.find(&path, |shards: Shards| async move { Ok(shards.layout().await?) }).await? {
        Some(Layout::Count(count)) => Ok(Json(ShardLayout::Count(count))),
        Some(Layout::Names(names)) => Ok(Json(ShardLayout::Names(names.into_iter().collect()))),
        Some(_) => Err(Problem::new(Code::Unreadable, "this server doesn't know the layout's form")),
        None => Err(Problem::new(Code::NotFound, format!("there are no shards at {path}"))),
    }
}

/// Replaces the layout, even while members are running. Creates the shards if they don't exist.
///
/// Changing the number of shards stops all of them first, but adding a name doesn't. Afterward, members can
/// join with any layout, and get this one.
#[utoipa::path(put, path = "/v1/shards/layout/{*path}", tag = "shards", params(At),
    request_body = ShardLayout, responses((status = 204, description = "The layout was saved")))]
async fn set_shard_layout(
    caller: Caller,
    At(path): At,
    _: NoParams,
    Json(layout): Json<ShardLayout>,
) -> Result<StatusCode> {
    let (layout, client) = (layout.checked()?, caller.client().await?);
    let open = || async {
        match client.atomix.shards(&path, layout.clone()).await {
            Err(Error::Resource(ResourceError::OtherConfiguration { .. })) => {
                Ok(client.atomix.get(&path).await?)
            }
            opened => Ok(opened?),
        }
    };
    let set = |shards: Shards| {
        let setting = caller.with_key(shards).set_layout(layout.clone());
        async move { Ok(setting.await?) }
    };
    client.call(&path, open, set).await.map(|()| StatusCode::NO_CONTENT)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Lookup {
    /// A key that belongs to the shard. If the shards are named, this is the shard's name.
    key: String,
}

/// The owner of a shard.
#[derive(Serialize, ToSchema)]
struct ShardOwner {
    /// The shard's number or name.
    shard: Value,
    /// The name of the member.
    member: String,
    /// The `number` of the member's session.
    session: u64,
    token: u64,
    /// The data with which the member joined.
    data: Data,
}

/// Returns the owner of the shard that a key belongs to.
#[utoipa::path(get, path = "/v1/shards/owner/{*path}", tag = "shards", params(At, Lookup), responses(
    (status = 200, description = "The owner", body = ShardOwner),
    (status = 404, description = "The shard has no owner, or doesn't exist"),
))]
async fn get_shard_owner(
    caller: Caller,
    At(path): At,
    Params(Lookup { key }): Params<Lookup>,
) -> Result<Json<ShardOwner>> {
    let key = &key;
    let owner = caller.find(&path, |shards: Shards| async move { Ok(shards.owner_of(key).await?) }).await?;
    let unowned = || Problem::new(Code::NotFound, format!("no member of {path} owns this key's shard"));
    let owner = owner.flatten().ok_or_else(unowned)?;
    Ok(Json(ShardOwner {
        shard: shard_json(owner.shard()),
        member: owner.member().into(),
        session: owner.session().0,
        token: owner.token().into(),
        data: Data(owner.data().unwrap_or_else(|error| Any::Text(format!("unreadable: {error}")))),
    }))
}
