//! The operations and events of a value. Wire format: a released operation never changes, and a new one gets
//! the next number.

use atomix_resource::turns::{Turn, TurnRequest};
use atomix_resource::{Bytes, Index, Sequence, Ttl, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The operations of a value.
    pub struct ValueOperations;
    commands {
        /// Sets the value, or removes it. It is removed once `keep_ms` milliseconds have passed.
        1: Set(value: Option<Bytes>, when: When, keep_ms: Option<u64>) -> Written [in_transactions],
        /// Registers the caller for later values. Replies with the current one.
        2: Watch() -> Option<Bytes> [for_readers],
        /// Ends a [`Watch`] made by the same instance.
        3: Unwatch(watch: Sequence) -> () [for_readers, frees],
        /// As [`Set`], but a value that exists keeps its deadline. `keep_ms` is only for a new value.
        7: SetKeeping(value: Option<Bytes>, when: When, keep_ms: Option<u64>) -> Written [in_transactions],
        /// Replaces the deadline of the value, or ends it. Replies whether there is a value.
        8: Renew(keep_ms: Option<u64>) -> bool [frees],
        /// Replies how long the value will live. It is a command, because a query knows only the time of the
        /// last log entry.
        9: TimeLeft() -> Ttl [for_readers],
        /// Asks for a turn to update the value.
        10: TakeTurn(request: TurnRequest) -> Turn [without_data],
        /// Ends a [`TakeTurn`] made by the same instance.
        11: EndTurn(turn: Sequence) -> () [frees],
    }
    queries {
        /// Returns the value.
        4: Get() -> Option<Held> [in_transactions],
        /// Returns the value, and whether a caller has the turn to update it.
        12: GetToUpdate() -> (Option<Held>, bool),
    }
    fenced { 5: Set, 13: SetKeeping, 14: Renew }
    close { 6 }
}

/// A condition on the value before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum When {
    /// Any or none.
    Always,
    /// None.
    Absent,
    /// That of this version.
    Version(Index),
}

/// A value, and the command that has written it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The value.
    pub value: Bytes,
    /// Index of the command.
    pub version: Index,
}

/// How a [`Set`] went.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// Whether the condition held, so that the value was written.
    pub is_done: bool,
    /// What there was before.
    pub before: Option<Held>,
}

/// The events for clients that watch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValueEvent {
    /// The value is this one now.
    Value(Option<Bytes>),
    /// The resource was deleted.
    Deleted,
}
