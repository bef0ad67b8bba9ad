//! The operations that clients send to a group, and the events that they receive from it.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation gets
//! the next unused number.

use std::collections::BTreeSet;

use atomix_resource::grant::{GrantEvent, Verdict};
use atomix_resource::{Bytes, Index, InstanceId, Sequence, operations};
use serde::{Deserialize, Serialize};
use thiserror::Error;

operations! {
    /// The commands and queries that a group supports.
    pub struct GroupOperations;
    commands {
        /// Adds the caller as a member and returns its ID. Each resource instance can have at most one
        /// membership.
        1: Join(how: How, data: Bytes) -> Result<String, JoinRefusal> [without_data],
        /// Replaces the caller's member data. Returns `false` if the caller isn't a member or the group is
        /// too full for the data.
        2: SetData(data: Bytes) -> bool,
        /// Ends the caller's membership. Returns whether the caller was a member.
        3: Leave(how: Leaving) -> bool [for_readers, frees],
        /// Removes the member with the given ID. Returns whether it existed.
        4: Remove(id: String) -> bool [frees],
        /// Subscribes the caller to changes in the group's members.
        5: Watch() -> () [for_readers],
        /// Cancels an earlier [`Watch`] from the same resource instance.
        6: Unwatch(watch: Sequence) -> () [for_readers, frees],
        /// Announces that the caller now runs tasks with the given names. Returns `false` if the caller was
        /// already serving tasks.
        7: Serve(names: Vec<String>) -> bool [frees],
        /// Cancels an earlier [`Serve`] from the same resource instance. Any tasks that the caller hasn't
        /// finished are lost.
        8: StopServing(serve: Sequence) -> () [for_readers, frees],
        /// Asks a member to run a task after the given delay.
        9: Execute(to: String, name: String, body: Bytes, after_ms: u64) -> Verdict<TaskEnd>,
        /// Reports the result of a task. Returns whether the task was assigned to the caller.
        10: Finish(task: Index, end: TaskEnd) -> bool [for_readers, frees],
        /// Cancels an earlier [`Execute`] from the same resource instance. Returns `true` if the task was
        /// canceled before it reached the member.
        11: Cancel(task: Sequence) -> bool [for_readers, frees],
        /// Tells the group which of the caller's handlers and tasks are stalled, replacing any earlier
        /// report. `serve` identifies an earlier [`Serve`] from the same resource instance.
        ///
        /// Once a member has sent its first report, the group notifies it of abandoned tasks, and makes its
        /// large outputs wait when the caller is slow.
        14: Report(serve: Sequence, stalls: Stalls) -> () [frees],
    }
    queries {
        /// Returns one page of members, sorted by ID.
        12: Members(after: Option<String>) -> Vec<(String, Listed)>,
    }
    close { 13 }
}

/// The way in which a client joins a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum How {
    /// Join until the session ends, with an ID that the group chooses.
    Temporary,
    /// Join with a fixed ID. When the session ends, the member is listed as dead until a client joins with
    /// that ID again.
    Persistent {
        /// The member's ID.
        id: String,
        /// How long the member can be dead before it is removed, in milliseconds. `None` keeps it
        /// indefinitely.
        forget_after_ms: Option<u64>,
    },
    /// Rejoin as the same member after the client recovered from a lost session.
    Again {
        /// The ID that the member had before.
        id: String,
        /// The `forget_after_ms` setting of a persistent member, or `None` if the member is temporary.
        persistence: Option<Option<u64>>,
        /// The resource instance that the client used in its previous session.
        before: InstanceId,
    },
}

/// What happens to a member's entry in the group when the member leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Leaving {
    /// The member is removed.
    Gone,
    /// A persistent member is listed as dead, as if its session had ended. A temporary member is removed.
    Stays,
    /// The join is undone. A persistent member that existed before the client joined is listed as dead, and
    /// any other member is removed.
    TakenBack,
}

/// The reason why a group rejected a client's attempt to join.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum JoinRefusal {
    /// The client is already a member under a different ID, which this variant contains.
    #[error("this client is already a member as {0}; leave the group first, or join through another client")]
    IsMember(String),
    /// The client tried to rejoin after recovering, but another client had taken over its ID.
    #[error("this client can't rejoin because another client took over its member ID")]
    Moved,
    /// The ID is empty or longer than 256 bytes.
    #[error("a member ID must be 1 to 256 bytes long")]
    BadId,
    /// The members' combined size, including their data, would exceed the group's limit of 1 MiB.
    #[error("the group is full: its members and their data can take up at most 1 MiB in total")]
    Full,
}

/// A member's data and status, as the group lists them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// The member's data, as encoded by the application.
    pub data: Bytes,
    /// Whether the member is alive or dead.
    pub status: Status,
}

/// Whether a group member is alive or dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Status {
    /// The member's session is still open.
    Alive,
    /// The member is persistent and its session has ended. It becomes alive again when a client joins with
    /// its ID.
    Dead,
}

/// A report of the handlers and tasks that are stuck on a group member.
///
/// Stalled work doesn't count toward the limit on how many tasks the member can have at the same time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stalls {
    /// The names of the task types whose handlers are stuck. The group sends the member no more tasks of
    /// these types.
    pub handlers: BTreeSet<String>,
    /// Individual tasks that the member has had for a long time.
    pub tasks: BTreeSet<Index>,
}

/// The outcome of a task that a member was asked to run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TaskEnd {
    /// The member ran the task, and this is its encoded output.
    Done(Bytes),
    /// The task was rejected. It didn't run and won't run later.
    Refused(TaskRefusal),
    /// The member went away or gave up on the task.
    Lost {
        /// Whether the member may have started running the task.
        may_have_run: bool,
    },
    /// The member ran the task but couldn't send its output. The string gives the reason.
    NoOutput(String),
}

/// The reason why a task was rejected without being run.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TaskRefusal {
    /// The group has no member with the requested ID.
    #[error("the group has no such member")]
    NoMember,
    /// The member is persistent and currently dead.
    #[error("the member is dead")]
    Dead,
    /// The member isn't serving tasks with this name.
    #[error("the member doesn't serve tasks with this name")]
    NotServed,
    /// Too many tasks are already waiting in the group.
    #[error("too many tasks are already waiting in the group")]
    Busy,
    /// The member couldn't decode the task. The string gives the reason.
    #[error("the member can't read the task: {}", atomix_resource::text::brief(.0))]
    Unreadable(String),
}

/// An event that a group sends to its clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupEvent {
    /// Tells watchers that the member with this ID joined or changed.
    Member(String, Listed),
    /// Tells watchers that the member with this ID is no longer in the group.
    Left(String),
    /// Delivers a task to the member that should run it.
    Task {
        /// The sequence number of the [`Serve`] command that the task is for.
        serve: Sequence,
        /// The entry number that identifies the task.
        task: Index,
        /// The name of the task's type.
        name: String,
        /// The encoded task.
        body: Bytes,
    },
    /// Tells a client that it is no longer a member, because it was removed or because another client joined
    /// with the same ID.
    Dismissed,
    /// Tells the caller of [`Execute`] the outcome of its task.
    ///
    /// A member that has sent a [`Report`] also receives this event. In that case, [`GrantEvent::Revoked`]
    /// identifies a single task whose caller is no longer waiting.
    Ended(GrantEvent<TaskEnd>),
    /// Tells members, watchers and clients that serve tasks that the group was deleted.
    Deleted,
}
