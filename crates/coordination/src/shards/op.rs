//! The operations and events of shards. Wire format: a released operation never changes, and a new one gets
//! the next number.
//!
//! A *process* is one [`Join`]. A *member* is a name, to which servers assign shards. Servers offer a free
//! shard to the member's active process, which then claims it. So each grant has a log entry of its own,
//! whose index is the fencing token.

use std::time::Duration;

use atomix_resource::grant::Verdict;
use atomix_resource::{Bytes, Caller, Index, Sequence, SessionId, operations};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::layout::{Layout, ShardId};
use super::{DATA_BYTES, LAYOUT_BYTES, MOST_MEMBERS, MOST_SHARDS, NAME_BYTES};

operations! {
    /// The operations of shards.
    pub struct ShardsOperations;
    commands {
        /// Adds a process with the name of a member. Replies whether it is active, and no standby.
        1: Join(name: String, data: Bytes, grace_ms: u64) -> Result<bool, ShardsRefusal> [without_data],
        /// Ends a [`Join`] of the same instance. Its grants stay until they are released.
        2: Leave(process: Sequence, departure: Departure) -> () [for_readers, frees],
        /// Requests an offered shard. The grant has the number of shards, if they are numbered.
        3: Claim(process: Sequence, shard: ShardId) -> Verdict<Option<u32>> [without_data],
        /// Gives back the shard of a [`Claim`] of the same instance.
        4: Release(claim: Sequence) -> () [for_readers, frees],
        /// Removes a member with its processes. Replies whether there was one.
        5: Remove(name: String) -> bool [frees],
        /// Replaces the layout.
        6: SetLayout(layout: Layout) -> Result<(), ShardsRefusal>,
        /// Registers the caller for changes of the table of owners.
        7: Watch() -> () [for_readers],
        /// Ends a [`Watch`] of the same instance.
        8: Unwatch(watch: Sequence) -> () [for_readers, frees],
        /// As [`Join`], for a process with terms.
        15: JoinWith(join: Join, terms: Terms) -> Result<bool, ShardsRefusal> [without_data],
        /// Sets the terms of a [`Join`] of the same instance, which was made before the servers knew terms.
        16: SetTerms(process: Sequence, terms: Terms) -> () [without_data],
        /// Reports that the handler of a [`Claim`] of the same instance has failed. A [`Release`] follows.
        17: Fail(claim: Sequence, error: String) -> () [frees],
    }
    queries {
        /// Returns the owner of a key's shard.
        9: OwnerOfKey(key: Bytes) -> Option<Ownership>,
        /// Returns the owner of a shard.
        10: OwnerOfShard(shard: ShardId) -> Option<Ownership>,
        /// Returns the members, and the shards without an owner.
        11: Inspect() -> Inspection,
        /// Returns the next rows of the table of owners.
        12: Page(after: Option<Key>) -> Vec<(Key, Row)>,
        /// Returns the layout, and whether it was ever set.
        13: GetLayout() -> (Layout, bool),
        /// Returns the names of the suspended members, each with the reason.
        18: Suspensions() -> Vec<(String, String)>,
    }
    close { 14 }
}

/// What a process tells the servers beside its [`Join`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// Time in which it gives a recalled shard back. `None` if it may take any time.
    pub stop_timeout_ms: Option<u64>,
    /// The release of its program.
    pub release: Option<String>,
    /// The members with the lowest ranks get the shards that an even division leaves over.
    pub rank: u64,
}

/// What happens to the shards of a member whose process stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Departure {
    /// The member leaves, and the other members get its shards at once. A standby of its name comes first.
    HandOver,
    /// The shards wait for the member's next process, until the grace period ends.
    Restart,
}

/// Why a member or a layout was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ShardsRefusal {
    /// The number of shards is zero, or above [`MOST_SHARDS`].
    #[error("the number of shards must be from 1 to {MOST_SHARDS}")]
    BadCount,
    /// The names exceed [`MOST_SHARDS`] or [`LAYOUT_BYTES`].
    #[error("there may be {MOST_SHARDS} names of shards, with {LAYOUT_BYTES} bytes in all")]
    TooManyNames,
    /// A name is empty, exceeds [`NAME_BYTES`], or has a control character.
    #[error("a name must have from 1 to {NAME_BYTES} bytes, and no control character")]
    BadName,
    /// The data of a member exceeds [`DATA_BYTES`].
    #[error("the data of a member may have {DATA_BYTES} bytes")]
    DataTooLarge,
    /// There are [`MOST_MEMBERS`] members, or twice as many processes.
    #[error("there may be {MOST_MEMBERS} members, and twice as many processes")]
    TooManyMembers,
    /// The shards are being deleted.
    #[error("the resource was deleted")]
    Deleted,
}

/// The grant of a shard, with the process that holds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// The shard.
    pub shard: ShardId,
    /// Name of the member.
    pub member: String,
    /// Encoded data of the process.
    pub data: Bytes,
    /// Session of the process.
    pub session: SessionId,
    /// Fencing token of the grant.
    pub token: Index,
}

/// The members, and the shards without an owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Inspection {
    /// Number of shards.
    pub shards: u32,
    /// Number of shards that have an owner.
    pub owned: u32,
    /// Number of shards that their owners must give back.
    pub stopping: u32,
    /// Whether the number of shards is changing. No shard is granted until all were given back.
    pub is_resizing: bool,
    /// The members, by name.
    pub members: Vec<MemberStatus>,
    /// The first 100 shards without an owner, each with the member to which it is assigned.
    pub unowned: Vec<(ShardId, Option<String>)>,
}

/// One member in an [`Inspection`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberStatus {
    /// Name of the member.
    pub name: String,
    /// Whether it has an active process.
    pub presence: Presence,
    /// Data of the active process, for [`decode_value`](atomix_resource::encoding::decode_value).
    pub data: Option<Bytes>,
    /// Number of further processes with this name, which wait.
    pub standbys: u32,
    /// Number of shards that are assigned to it.
    pub assigned: u32,
    /// Number of shards that its processes hold.
    pub owned: u32,
    /// Number of those that they must give back.
    pub stopping: u32,
    /// Why the member gets no shards for a while, if it keeps failing or restarting.
    #[serde(skip)]
    pub suspension: Option<String>,
}

/// Whether a member has an active process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// The active process has this session.
    Active(SessionId),
    /// It has none. Its shards move after this time, the rest of its grace period.
    Absent(Duration),
    /// It has left or was removed, and still holds shards.
    Leaving,
}

/// Names a row in the table of owners.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Key {
    /// Has a [`Row::Count`].
    Count,
    /// Has a [`Row::Process`].
    Process(Caller),
    /// Has a [`Row::Grant`], while the shard has an owner.
    Grant(ShardId),
}

/// A row in the table of owners. The data of a process is in one row, however many shards it holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Row {
    /// Number of shards under which the present grants were made. `None` if the shards have names.
    Count(Option<u32>),
    /// A process.
    Process {
        /// Name of its member.
        name: String,
        /// Its encoded data.
        data: Bytes,
    },
    /// The grant of a shard.
    Grant {
        /// The process that holds it.
        process: Caller,
        /// Its fencing token.
        token: Index,
    },
}

/// The events for the clients of shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardsEvent {
    /// The process can claim these shards. An offer may be repeated.
    Offered {
        /// The [`Join`] of the process.
        process: Sequence,
        /// The shards.
        shards: Vec<ShardId>,
    },
    /// The process must stop its work on these shards, and release them.
    Recalled {
        /// The [`Join`] of the process.
        process: Sequence,
        /// The shards, each with the token of its grant.
        grants: Vec<(ShardId, Index)>,
    },
    /// To watchers: a row of the table of owners has changed, or was removed.
    Changed(Key, Option<Row>),
    /// The receiver's grants are lost, and it must release them.
    Revoked {
        /// The greatest token of a lost grant.
        through: Index,
    },
    /// The member of the process was removed.
    Removed {
        /// The [`Join`] of the process.
        process: Sequence,
    },
    /// To processes and watchers: the shards are being deleted.
    Deleted,
}
