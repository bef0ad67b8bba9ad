//! The operations and events of a group. Wire format: a released operation never changes, and a new one gets
//! the next number.

use std::collections::BTreeSet;

use atomix_resource::grant::{GrantEvent, Verdict};
use atomix_resource::{Bytes, Index, InstanceId, Sequence, operations};
use serde::{Deserialize, Serialize};
use thiserror::Error;

operations! {
    /// The operations of a group.
    pub struct GroupOperations;
    commands {
        /// Makes the caller a member. Replies the id. An instance is one member at most.
        1: Join(how: How, data: Bytes) -> Result<String, JoinRefusal> [without_data],
        /// Replaces the data of the caller. Replies whether it is a member, and there is room.
        2: SetData(data: Bytes) -> bool,
        /// Ends the caller's membership. Replies whether it was a member.
        3: Leave(how: Leaving) -> bool [for_readers, frees],
        /// Removes a member. Replies whether it was there.
        4: Remove(id: String) -> bool [frees],
        /// Registers the caller for changes of the members.
        5: Watch() -> () [for_readers],
        /// Ends a [`Watch`] made by the same instance.
        6: Unwatch(watch: Sequence) -> () [for_readers, frees],
        /// The caller runs tasks with these names from now on. Replies whether it did not do so before.
        7: Serve(names: Vec<String>) -> bool [frees],
        /// Ends a [`Serve`] made by the same instance. Its unfinished tasks are lost.
        8: StopServing(serve: Sequence) -> () [for_readers, frees],
        /// Has a member run a task, after a delay.
        9: Execute(to: String, name: String, body: Bytes, after_ms: u64) -> Verdict<TaskEnd>,
        /// Reports the end of a task that the caller had. Replies whether the caller had it.
        10: Finish(task: Index, end: TaskEnd) -> bool [for_readers, frees],
        /// Cancels an [`Execute`] made by the same instance. Replies whether no member had the task yet.
        11: Cancel(task: Sequence) -> bool [for_readers, frees],
        /// Replaces the stalls of a [`Serve`] made by the same instance.
        ///
        /// From the first report on, the member learns of abandoned tasks, and its large outputs wait for a
        /// slow caller.
        14: Report(serve: Sequence, stalls: Stalls) -> () [frees],
    }
    queries {
        /// Returns the members in the order of their ids, a page at a time.
        12: Members(after: Option<String>) -> Vec<(String, Listed)>,
    }
    close { 13 }
}

/// How a client becomes a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum How {
    /// Until its session ends. The group chooses the id.
    Temporary,
    /// With this id. After the end of its session, the member is dead until a client joins as it again.
    Persistent {
        /// The id.
        id: String,
        /// Time after which a dead member is removed.
        forget_after_ms: Option<u64>,
    },
    /// As before, by a client that has recovered.
    Again {
        /// The id that it had.
        id: String,
        /// Whether the member is persistent, and when it is removed.
        persistence: Option<Option<u64>>,
        /// The client's instance in its last session.
        before: InstanceId,
    },
}

/// What remains of a member that leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Leaving {
    /// Nothing.
    Gone,
    /// A persistent member is dead, as after the end of its session.
    Stays,
    /// What was there before the client has joined.
    TakenBack,
}

/// Why a client can't join.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JoinRefusal {
    /// The client is a member with this id already.
    #[error("this client is already the member {0}: leave first, or join through another client")]
    IsMember(String),
    /// Another client has taken the id since.
    #[error("another client has joined with the same id since")]
    Moved,
    /// The id is empty or too long.
    #[error("the id of a member has 1 to 256 bytes")]
    BadId,
    /// All members together have too much data.
    #[error("the group is full: its members may have 1 MiB in all")]
    Full,
}

/// A member, as it is listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// Its data, as the program has encoded it.
    pub data: Bytes,
    /// Whether it is alive.
    pub status: Status,
}

/// State of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Status {
    /// Its session goes on.
    Alive,
    /// It is persistent, and its session has ended.
    Dead,
}

/// The work that makes no progress at a member. It does not count towards the tasks that the member may have
/// at the same time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stalls {
    /// Names of the tasks whose handler is stuck. The member gets no further task with such a name.
    pub handlers: BTreeSet<String>,
    /// Single tasks that the member has had for long.
    pub tasks: BTreeSet<Index>,
}

/// How a task ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TaskEnd {
    /// The member has run it. This is the encoded output.
    Done(Bytes),
    /// No member has run it, and none will.
    Refused(TaskRefusal),
    /// The member has gone, or has given the task up.
    Lost {
        /// Whether it may have begun to run the task.
        may_have_run: bool,
    },
    /// The member has run it, but can't send its output.
    NoOutput(String),
}

/// Why no member has run a task.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TaskRefusal {
    /// The group has no such member.
    #[error("the group has no such member")]
    NoMember,
    /// The member is dead.
    #[error("the member is dead")]
    Dead,
    /// The member does not run tasks with this name.
    #[error("the member serves no such task")]
    NotServed,
    /// Too many tasks wait for the member.
    #[error("too many tasks wait for the member")]
    Busy,
    /// The member can't decode the task, for the given reason.
    #[error("the member can't read the task: {}", atomix_resource::text::brief(.0))]
    Unreadable(String),
}

/// The events for the clients of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupEvent {
    /// To watchers: a member has joined or changed.
    Member(String, Listed),
    /// To watchers: a member has gone.
    Left(String),
    /// To a member: a task for it.
    Task {
        /// The [`Serve`] that it is for.
        serve: Sequence,
        /// Names the task.
        task: Index,
        /// Name of the task's type.
        name: String,
        /// The encoded task.
        body: Bytes,
    },
    /// To a client: it is no longer a member. Another client has joined with the same id, or the member was
    /// removed.
    Dismissed,
    /// To the caller of [`Execute`]: how its task ended.
    ///
    /// To a member that has sent a [`Report`]: [`GrantEvent::Revoked`] names one task that no caller waits
    /// for any more.
    Ended(GrantEvent<TaskEnd>),
    /// To all: the group was deleted.
    Deleted,
}
