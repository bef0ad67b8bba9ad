//! The operations that clients send to a shards resource, and the events that they receive from it.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation gets
//! the next unused number.
//!
//! A *member* is a name to which the servers assign shards. Each [`Join`] command adds one *process* under
//! such a name. The servers offer an unowned shard to its member's active process, which then claims it.
//! Every claim therefore has its own log entry, and the index of that entry is the fencing token.

use std::time::Duration;

use atomix_resource::grant::Verdict;
use atomix_resource::{Bytes, Caller, Index, Sequence, SessionId, operations};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::layout::{Layout, ShardId};
use super::{DATA_BYTES, LAYOUT_BYTES, MOST_MEMBERS, MOST_SHARDS, NAME_BYTES};

operations! {
    /// The commands and queries that a shards resource supports.
    pub struct ShardsOperations;
    commands {
        /// Adds a process under the given member name. Returns `true` if the process is active, and `false`
        /// if it is a standby.
        1: Join(name: String, data: Bytes, grace_ms: u64) -> Result<bool, ShardsRefusal> [without_data],
        /// Ends the membership that an earlier [`Join`] from the same resource instance started. The process
        /// keeps the shards that it holds until it releases them.
        2: Leave(process: Sequence, departure: Departure) -> () [for_readers, frees],
        /// Claims a shard that was offered to the process. If the shards are numbered, a successful response
        /// contains the total number of shards.
        3: Claim(process: Sequence, shard: ShardId) -> Verdict<Option<u32>> [without_data],
        /// Releases a shard. `claim` identifies an earlier [`Claim`] from the same resource instance.
        4: Release(claim: Sequence) -> () [for_readers, frees],
        /// Removes a member and its processes. Returns whether the member existed.
        5: Remove(name: String) -> bool [frees],
        /// Replaces the layout.
        6: SetLayout(layout: Layout) -> Result<(), ShardsRefusal>,
        /// Subscribes the caller to changes in the table of owners.
        7: Watch() -> () [for_readers],
        /// Cancels an earlier [`Watch`] from the same resource instance.
        8: Unwatch(watch: Sequence) -> () [for_readers, frees],
        /// Adds a process together with its [`Terms`], and otherwise works like [`Join`].
        15: JoinWith(join: Join, terms: Terms) -> Result<bool, ShardsRefusal> [without_data],
        /// Sets the [`Terms`] of a process that joined without them. `process`
        /// identifies an earlier [`Join`] from the same resource instance.
        16: SetTerms(process: Sequence, terms: Terms) -> () [without_data],
        /// Reports that a shard's handler failed. `claim` identifies an earlier [`Claim`] from the same
        /// resource instance. The client sends a [`Release`] afterward.
        17: Fail(claim: Sequence, error: String) -> () [frees],
    }
    queries {
        /// Returns the owner of the shard that a key belongs to.
        9: OwnerOfKey(key: Bytes) -> Option<Ownership>,
        /// Returns the owner of a shard.
        10: OwnerOfShard(shard: ShardId) -> Option<Ownership>,
        /// Returns the status of each member, and the shards that have no owner.
        11: Inspect() -> Inspection,
        /// Returns the next page of rows from the table of owners.
        12: Page(after: Option<Key>) -> Vec<(Key, Row)>,
        /// Returns the layout, and whether [`SetLayout`] was ever applied.
        13: GetLayout() -> (Layout, bool),
        /// Returns the name of each suspended member, with the reason for its suspension.
        18: Suspensions() -> Vec<(String, String)>,
    }
    close { 14 }
}

/// The `process` of a [`Claim`] that stands for whichever process of the same session the shard is offered
/// to. A delegated session needs this, because it claims each shard through a separate instance.
pub const SESSION_PROCESS: Sequence = Sequence::ZERO;

/// Describes a shard that a delegated session holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldShard {
    /// The shard's number or name.
    pub shard: ShardId,
    /// The total number of shards, or `None` if the shards are named.
    pub count: Option<u32>,
    /// Whether the holder was asked to release the shard.
    pub is_recalled: bool,
}

/// Tells a delegated session what its process can claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offers {
    /// Whether the process is active, rather than a standby.
    pub is_active: bool,
    /// The first of the shards that are offered to the process.
    pub shards: Vec<ShardId>,
}

/// Additional settings for a shard member, such as its stop timeout and application version. A process sends
/// them to the servers along with its [`Join`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// How long the process may take to release a shard when asked to, in milliseconds. `None` means that
    /// there is no deadline.
    pub stop_timeout_ms: Option<u64>,
    /// The version of the application that the process is running.
    pub release: Option<String>,
    /// A tiebreaker for when the shards don't divide evenly. The members with the lowest ranks get the extra
    /// shards.
    pub rank: u64,
}

/// What happens to a member's shards when its process stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Departure {
    /// The member leaves, and its shards move to other members without a grace period. If the member has a
    /// standby process, the standby takes over the shards instead.
    HandOver,
    /// The shards are reserved for the member's next process until the grace period expires.
    Restart,
}

/// The reason why a member or a layout was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ShardsRefusal {
    /// The number of shards is zero or greater than [`MOST_SHARDS`].
    #[error("the number of shards must be between 1 and {MOST_SHARDS}")]
    BadCount,
    /// The layout has more than [`MOST_SHARDS`] names, or their combined length exceeds [`LAYOUT_BYTES`].
    #[error(
        "there can be at most {MOST_SHARDS} shard names, with a combined length of at most {LAYOUT_BYTES} \
         bytes"
    )]
    TooManyNames,
    /// A name is empty, is longer than [`NAME_BYTES`], or contains a control character.
    #[error("a name must be 1 to {NAME_BYTES} bytes long and can't contain control characters")]
    BadName,
    /// The member's encoded data is larger than [`DATA_BYTES`].
    #[error("a member's data can be at most {DATA_BYTES} bytes")]
    DataTooLarge,
    /// There are already [`MOST_MEMBERS`] members, or twice that many processes.
    #[error(
        "this resource has reached its limit of {MOST_MEMBERS} members or its process limit, which is \
        twice that number"
    )]
    TooManyMembers,
    /// The shards are being deleted.
    #[error("the resource was deleted")]
    Deleted,
}

/// A shard and the process that currently owns it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// The shard's number or name.
    pub shard: ShardId,
    /// The name of the member that owns the shard.
    pub member: String,
    /// The encoded data that the owning process published.
    pub data: Bytes,
    /// The session of the owning process.
    pub session: SessionId,
    /// The fencing token that the owner received when it acquired the shard.
    pub token: Index,
}

/// A summary of a shards resource, including the status of each member and the shards that have no owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Inspection {
    /// The total number of shards.
    pub shards: u32,
    /// The number of shards that have an owner.
    pub owned: u32,
    /// The number of shards whose owners were asked to release them.
    pub stopping: u32,
    /// Whether the number of shards is being changed. During the change, no shard gets a new owner until all
    /// shards have been released.
    pub is_resizing: bool,
    /// The status of each member, sorted by name.
    pub members: Vec<MemberStatus>,
    /// The first 100 shards that have no owner. If a shard is already assigned to a member, its entry
    /// includes that member's name.
    pub unowned: Vec<(ShardId, Option<String>)>,
}

/// The status of one shard member in an [`Inspection`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The member's name.
    pub name: String,
    /// Whether the member has an active process.
    pub presence: Presence,
    /// The encoded data of the member's active process, if it has one. You can decode the data with
    /// [`decode_value`](atomix_resource::encoding::decode_value).
    pub data: Option<Bytes>,
    /// The number of standby processes that are waiting to take over this member's name.
    pub standbys: u32,
    /// The number of shards that are assigned to the member.
    pub assigned: u32,
    /// The number of shards that the member's processes currently hold.
    pub owned: u32,
    /// The number of held shards that the member's processes have been asked to release.
    pub stopping: u32,
    /// The reason why the member is suspended, or `None` if it isn't. The cluster temporarily withholds
    /// shards from a member that keeps failing or restarting.
    #[serde(skip)]
    pub suspension: Option<String>,
}

/// Whether a shard member has an active process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// The member has an active process, which uses this session.
    Active(SessionId),
    /// The member has no active process. The duration is what remains of its grace period, after which its
    /// shards move.
    Absent(Duration),
    /// The member left or was removed, but still holds shards.
    Leaving,
}

/// The key of a [`Row`] in the table that tells clients who owns each shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Key {
    /// The key of the [`Row::Count`] row.
    Count,
    /// The key of a [`Row::Process`] row.
    Process(Caller),
    /// The key of a shard's [`Row::Grant`] row, which exists only while the shard has an owner.
    Grant(ShardId),
}

/// A row in the table that tells clients who owns each shard.
///
/// A process's data is stored in a single row, no matter how many shards the process holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Row {
    /// The total number of shards at the time when the current owners acquired their shards, or `None` if the
    /// shards are named.
    Count(Option<u32>),
    /// A process that joined as a member.
    Process {
        /// The member name under which the process joined.
        name: String,
        /// The encoded data that the process published.
        data: Bytes,
    },
    /// The current ownership of a shard.
    Grant {
        /// The process that holds the shard.
        process: Caller,
        /// The owner's fencing token.
        token: Index,
    },
}

/// An event that a shards resource sends to its clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardsEvent {
    /// Tells a process that it can claim these shards. The same offer may be sent more than once.
    Offered {
        /// The sequence number of the process's [`Join`].
        process: Sequence,
        /// The shards that the process can claim.
        shards: Vec<ShardId>,
    },
    /// Tells a process that it must stop working on these shards and release them.
    Recalled {
        /// The sequence number of the process's [`Join`].
        process: Sequence,
        /// The shards to release, each with the fencing token under which it is held.
        grants: Vec<(ShardId, Index)>,
    },
    /// Tells watchers that a row in the table of owners changed. `None` means that the row was removed.
    Changed(Key, Option<Row>),
    /// Tells the receiver that it lost its shards and must release them.
    Revoked {
        /// The highest fencing token among the lost shards.
        through: Index,
    },
    /// Tells a process that its member was removed.
    Removed {
        /// The sequence number of the process's [`Join`].
        process: Sequence,
    },
    /// Tells processes and watchers that the shards are being deleted.
    Deleted,
}
