//! Routes for shard members.

use std::time::Duration;

use atomix::DistributedShards;
use atomix::resource::encoding::Any;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::delegated::SessionRequest;
use super::grant::{Grant, Kind, LostGrant, Wanted};
use super::keys::ContenderKey;
use super::rejection::Rejection;
use super::session_header::SessionHeader;
use super::{Wait, contend, release};
use crate::callers::Caller;
use crate::data::shards::ShardLayout;
use crate::gateway::Routes;
use crate::problem::{Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, Params};

pub(super) fn routes() -> Routes {
    let members = Routes::new().routes(routes!(join_shards, leave_shards)).routes(routes!(poll_shards));
    members.routes(routes!(release_shard)).routes(routes!(fail_shard))
}

/// A new shard member.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct JoiningShards {
    /// A name that is unique to this instance and stays the same across restarts, such as its host name. A
    /// second session that joins under the same name becomes a standby.
    #[schema(min_length = 1, max_length = 256)]
    name: String,
    /// Creates the shards if they don't exist. If they do, the layout must match, unless it was replaced.
    layout: ShardLayout,
    /// Data that other clients see when they look up a shard's owner, such as its address.
    data: Option<Data>,
    /// The version of your application, which lets a rolling deployment move each shard only about once.
    #[schema(min_length = 1, max_length = 256)]
    release: Option<String>,
    /// How long the shards are reserved for a restart after the session ends. The default is 10,000.
    grace_ms: Option<u64>,
    /// How long you may take to release a shard that has `is_stopping`. The default is 5,000. After another 5
    /// seconds, the cluster revokes it along with the shards that the session acquired earlier.
    stop_timeout_ms: Option<u64>,
}

/// The shards that a session owns at one path.
#[derive(Serialize, ToSchema)]
pub(super) struct OwnedShards {
    /// The value to send as `after` in your next poll.
    pub(super) version: String,
    pub(super) state: MemberState,
    /// All shards that the session owns, ordered by `grant`. Start each one whose `grant` is higher than any
    /// that you have seen, and stop and release those that have `is_stopping`.
    pub(super) shards: Vec<Grant>,
    /// Shards that were lost recently. Stop each one immediately, and release it.
    pub(super) lost: Vec<LostGrant>,
}

/// `standby` means that another session is using the member's name. `left` means that the session isn't a
/// member, because it left, the member was removed or the shards were deleted. It gets no more shards, so
/// release those that remain, and stop polling.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = ShardMemberState)]
pub(super) enum MemberState {
    Active,
    Standby,
    Left,
}

/// Joins as a shard member.
///
/// You must then poll for your shards. If you retry with the same `Idempotency-Key`, the membership gets a
/// new `grant` number. Joining only has to wait during the waiting period after a restore.
#[utoipa::path(put, path = "/v1/shards/members/{*path}", tag = "shards",
    params(At, Wait, SessionHeader, ContenderKey), request_body = JoiningShards, responses(
    (status = 200, description = "The session is a member or a standby", body = Grant),
    (status = 409, description = "The shards have another layout or a limit is exceeded (`refused`), or \
        another request in this session has joined (`already-held`)"),
))]
async fn join_shards(
    request: SessionRequest,
    caller: Caller,
    At(path): At,
    Params(params): Params<Wait>,
    key: ContenderKey,
    Json(joining): Json<JoiningShards>,
) -> Result<Json<Grant>, Rejection> {
    let JoiningShards { name, layout, data, release, grace_ms, stop_timeout_ms } = joining;
    // Check this first, so that a join that can't succeed doesn't create the shards.
    request.check_shards().await?;
    let client = caller.client().await?;
    let checked = Some(layout.checked()?);
    let opened = client.with_room(|| client.atomix.open(&path, &checked, atomix::Sharing::Shared)).await;
    let shards: DistributedShards<Any> =
        opened.map_err(|error| client.explain(&path, Problem::from(error).of_read()))?;
    let mut member = shards.member(&name, &data.map_or(Any::Null, |data| data.0));
    if let Some(release) = release {
        member = member.release(release);
    }
    if let Some(grace) = grace_ms {
        member = member.grace(Duration::from_millis(grace));
    }
    if let Some(limit) = stop_timeout_ms {
        member = member.stop_timeout(Duration::from_millis(limit));
    }
    let join = member.join_command().map_err(Problem::from)?;
    contend(&request, &path, Wanted::ShardMember { join }, key, params.wait_ms).await
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Leaving {
    /// The latest `grant` number of the membership. If you omit it while the session is a member, the request
    /// is rejected with status 409, and the error's `grant` field contains the number.
    grant: Option<u64>,
    /// Reserves the shards for `grace_ms`, so that the next process with this member name gets them back. By
    /// default, they move to other members.
    restart: Option<bool>,
}

/// Leaves as a shard member.
///
/// The session keeps each of its shards until you release it or the session ends.
#[utoipa::path(delete, path = "/v1/shards/members/{*path}", tag = "shards",
    params(At, Leaving, SessionHeader),
    responses((status = 204, description = "The session is no longer a member")))]
async fn leave_shards(
    request: SessionRequest,
    At(path): At,
    Params(Leaving { grant, restart }): Params<Leaving>,
) -> Result<StatusCode, Rejection> {
    let Some(grant) = grant.filter(|_| restart == Some(true)) else {
        return release(&request, Kind::ShardMember, path, grant).await;
    };
    request.leave_to_restart(&path, grant).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct Polling {
    /// The `version` from your previous poll. The request waits only while nothing has changed since then.
    after: Option<String>,
    /// How long to wait for a change, in milliseconds. By default, the request doesn't wait. The server
    /// limits the wait to 30 seconds or a third of the session's validity, whichever is shorter.
    wait_ms: Option<u64>,
}

/// Acquires the shards that are assigned to the member, and returns all that it owns.
///
/// You can retry this request at any server. You must renew and fence each shard like a lock.
#[utoipa::path(post, path = "/v1/shards/poll/{*path}", tag = "shards", params(At, Polling, SessionHeader),
    responses((status = 200, description = "The session's shards", body = OwnedShards)))]
async fn poll_shards(
    request: SessionRequest,
    At(path): At,
    Params(Polling { after, wait_ms }): Params<Polling>,
) -> Result<Json<OwnedShards>, Rejection> {
    request.poll_shards(&path, after.as_deref(), wait_ms).await.map(Json).map_err(Rejection::of_request)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct OwnedShard {
    /// The `grant` number of the shard.
    grant: u64,
}

/// Releases a shard.
///
/// If the shard is still assigned to the member, a later poll acquires it again with a new fencing token.
#[utoipa::path(delete, path = "/v1/shards/holder/{*path}", tag = "shards",
    params(At, OwnedShard, SessionHeader),
    responses((status = 204, description = "The session no longer owns the shard under this grant")))]
async fn release_shard(
    request: SessionRequest,
    At(path): At,
    Params(OwnedShard { grant }): Params<OwnedShard>,
) -> Result<StatusCode, Rejection> {
    release(&request, Kind::Shard, path, Some(grant)).await
}

/// Why the work on a shard failed.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ShardFailure {
    /// The message for operators, who see its first 200 bytes.
    error: String,
}

/// Releases a shard whose work failed.
///
/// The cluster tests a shard that keeps failing on another member. Until then, your next poll acquires it
/// again, so you should wait a little longer each time before you start it.
#[utoipa::path(post, path = "/v1/shards/fail/{*path}", tag = "shards", params(At, OwnedShard, SessionHeader),
    request_body = ShardFailure,
    responses((status = 204, description = "The session no longer owns the shard under this grant")))]
async fn fail_shard(
    request: SessionRequest,
    At(path): At,
    Params(OwnedShard { grant }): Params<OwnedShard>,
    Json(ShardFailure { mut error }): Json<ShardFailure>,
) -> Result<StatusCode, Rejection> {
    error.truncate(error.floor_char_boundary(atomix::shards::ERROR_BYTES));
    request.fail_shard(&path, grant, error).await?;
    Ok(StatusCode::NO_CONTENT)
}
