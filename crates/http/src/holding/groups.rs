//! Routes for membership groups.

use atomix::coordination::group::Status;
use atomix::resource::encoding::Any;
use atomix::{DistributedMembershipGroup, GroupMember, Members};
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::stream::unfold;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::delegated::SessionRequest;
use super::grant::{Grant, Kind, Wanted};
use super::rejection::Rejection;
use super::session_header::SessionHeader;
use super::{Options, Release, release};
use crate::callers::Caller;
use crate::events::{self, Content, Event, Resume};
use crate::gateway::Routes;
use crate::problem::{Code, Problem, Result};
use crate::request::json::{Data, Json};
use crate::request::{At, NoParams, Params};

type Group = DistributedMembershipGroup<Any>;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(list_group, join_group, leave_group)).routes(routes!(watch_group))
}

/// A new member.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Joining {
    /// Makes the member persistent. When its session ends, it is marked as dead instead of being removed,
    /// until a session joins with the same ID.
    #[schema(min_length = 1, max_length = 256)]
    id: Option<String>,
    /// Data that other clients can read about the member, such as its address.
    data: Option<Data>,
}

/// The members of a group, sorted by ID.
#[derive(Default, Serialize, ToSchema)]
struct GroupMembers {
    members: Vec<ListedMember>,
}

/// A member of a group.
#[derive(Serialize, ToSchema)]
#[schema(as = GroupMember)]
struct ListedMember {
    id: String,
    /// `false` for a persistent member whose session has ended.
    is_alive: bool,
    data: Data,
}

impl GroupMembers {
    fn of(members: &[GroupMember<Any>]) -> Self {
        let listed = |member: &GroupMember<Any>| ListedMember {
            id: member.id().into(),
            is_alive: member.status() == Status::Alive,
            data: Data(member.data().unwrap_or_else(|error| Any::Text(format!("unreadable: {error}")))),
        };
        GroupMembers { members: members.iter().map(listed).collect() }
    }
}

/// Joins the group.
///
/// A member that joined over HTTP can't serve remote execution requests.
///
/// Repeating the request replaces the member's data and returns a new `grant` number.
#[utoipa::path(put, path = "/v1/groups/members/{*path}", tag = "groups", params(At, SessionHeader),
    request_body = Option<Joining>, responses(
    (status = 200, description = "The session is a member", body = Grant),
))]
async fn join_group(
    request: SessionRequest,
    At(path): At,
    _: NoParams,
    Options(Joining { id, data }): Options<Joining>,
) -> Result<Json<Grant>, Rejection> {
    // A failed join may still have had effects that leaving the group doesn't undo. Other clients may have
    // seen the new member, and the join may have taken a persistent ID from another member.
    let in_doubt = |problem: Problem| match problem.code {
        Code::Unavailable | Code::Unreadable => Problem::new(Code::OutcomeUnknown, problem.detail).into(),
        Code::SessionEnded | Code::Lost => Rejection::in_doubt(problem),
        _ => Rejection::from(problem),
    };
    let wanted = Wanted::Membership { id, data: data.map_or(Any::Null, |data| data.0) };
    let left = || Problem::new(Code::Lost, "the session left the group while the request was in progress");
    request
        .acquire(&path, &wanted, None, None)
        .await
        .and_then(|grant| grant.ok_or_else(left))
        .map(Json)
        .map_err(in_doubt)
}

/// Leaves the group.
#[utoipa::path(delete, path = "/v1/groups/members/{*path}", tag = "groups", params(At, Release, SessionHeader),
    responses((status = 204, description = "The session is no longer a member")))]
async fn leave_group(
    request: SessionRequest,
    At(path): At,
    Params(params): Params<Release>,
) -> Result<StatusCode, Rejection> {
    release(&request, Kind::Membership, path, params.grant).await
}

/// Returns the members.
#[utoipa::path(get, path = "/v1/groups/members/{*path}", tag = "groups", params(At), responses(
    (status = 200, description = "The members", body = GroupMembers),
))]
async fn list_group(caller: Caller, At(path): At, _: NoParams) -> Result<Json<GroupMembers>> {
    let list = |group: Group| async move { Ok(GroupMembers::of(&group.members().await?)) };
    Ok(Json(caller.client().await?.find(&path, list).await?.unwrap_or_default()))
}

/// Streams the full member list as a `members` event, initially and after each change.
#[utoipa::path(get, path = "/v1/groups/events/{*path}", tag = "groups", params(At, Resume), responses(
    (status = 200, description = "Server-sent events", content_type = "text/event-stream"),
))]
async fn watch_group(caller: Caller, At(path): At, _: NoParams, resume: Resume) -> Result<Response> {
    let subscribe = async {
        let group: Group = caller.client().await?.open(&path).await?;
        Ok(unfold((group.view().await?, true), |(members, is_first): (Members<Any>, bool)| async move {
            let changed = if is_first { Ok(()) } else { members.changed().await.map_err(events::end_of) };
            let event = changed
                .and_then(|()| members.all().map_err(events::end_of))
                .and_then(|all| Event::new("members", &GroupMembers::of(&all)));
            Some((event, (members, false)))
        }))
    };
    events::stream(caller.clone(), &format!("group {path}"), (Content::States, resume), Box::pin(subscribe))
        .await
}
