//! JSON for shards and their members.

use atomix::resource::encoding::{Any, decode_value};
use atomix::shards::{Inspection, MemberStatus, Presence, ShardId};
use serde::Serialize;
use serde_json::{Value, json};
use utoipa::ToSchema;

use super::{Data, milliseconds};

/// How the shards are spread over the members.
#[derive(Debug, Serialize, ToSchema)]
pub struct ShardStatus {
    shards: u32,
    owned: u32,
    /// The number of shards whose owners have been asked to stop them.
    stopping: u32,
    /// Whether the number of shards is changing.
    resizing: bool,
    members: Vec<ShardMember>,
    /// Shards that have no owner. Only the first ones are listed.
    unowned: Vec<UnownedShard>,
}

/// A member that owns shards.
#[derive(Debug, Serialize, ToSchema)]
struct ShardMember {
    name: String,
    /// `active`, `absent` or `leaving`.
    state: &'static str,
    session: Option<u64>,
    /// How much longer an absent member keeps its shards, in milliseconds.
    grace_left_ms: Option<u64>,
    assigned: u32,
    owned: u32,
    stopping: u32,
    standbys: u32,
    /// Why the member is temporarily not being assigned shards.
    suspension: Option<String>,
    data: Option<Data>,
}

/// A shard without an owner.
#[derive(Debug, Serialize, ToSchema)]
struct UnownedShard {
    /// The shard's number or name.
    shard: Value,
    /// The member that the shard is assigned to.
    member: Option<String>,
}

impl From<&Inspection> for ShardStatus {
    fn from(found: &Inspection) -> Self {
        let unowned = found
            .unowned
            .iter()
            .map(|(shard, member)| UnownedShard { shard: shard_json(shard), member: member.clone() });
        ShardStatus {
            shards: found.shards,
            owned: found.owned,
            stopping: found.stopping,
            resizing: found.is_resizing,
            members: found.members.iter().map(Into::into).collect(),
            unowned: unowned.collect(),
        }
    }
}

impl From<&MemberStatus> for ShardMember {
    fn from(member: &MemberStatus) -> Self {
        let (state, session, grace_left_ms) = match member.presence {
            Presence::Active(session) => ("active", Some(session.0), None),
            Presence::Absent(left) => ("absent", None, Some(milliseconds(left))),
            Presence::Leaving => ("leaving", None, None),
        };
        let data = member
            .data
            .as_ref()
            .map(|data| decode_value(data).unwrap_or_else(|error| Any::Text(format!("unreadable: {error}"))));
        ShardMember {
            name: member.name.clone(),
            state,
            session,
            grace_left_ms,
            assigned: member.assigned,
            owned: member.owned,
            stopping: member.stopping,
            standbys: member.standbys,
            suspension: member.suspension.clone(),
            data: data.map(Data),
        }
    }
}

/// Returns a shard's number or name as JSON.
#[must_use]
pub fn shard_json(shard: &ShardId) -> Value {
    match shard {
        ShardId::Number(number) => json!(number),
        ShardId::Name(name) => json!(name),
    }
}
