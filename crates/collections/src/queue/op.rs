//! The operations and events of a queue. Wire format: a released operation never changes, and a new one gets the next number.

use atomix_resource::grant::{GrantEvent, Verdict, Wait};
use atomix_resource::{Index, Sequence, operations};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::settings::QueueSettings;

operations! {
    /// The operations of a queue.
    pub struct QueueOperations;
    commands {
        /// Adds an item at the end.
        1: Push(value: Bytes) -> Result<(), Full>,
        /// Adds an item at the end, and waits for its outcome.
        2: Submit(value: Bytes) -> Verdict<Given>,
        /// Removes the first item, and replies with it.
        3: Pop() -> Option<Bytes>,
        /// Hands out the first item, once there is one.
        4: Take(wait: Wait) -> Verdict<Given>,
        /// Removes the item of a [`Take`] made by the same instance. Replies whether it was still handed out.
        5: Done(request: Sequence) -> bool,
        /// Ends a [`Take`] or [`Submit`] made by the same instance. An item that was handed out returns to its place.
        6: Leave(request: Sequence, because: Returned) -> bool,
        /// Removes the first item with this value, unless it is handed out. Replies whether there was one.
        7: Remove(value: Bytes) -> bool,
        /// Removes all items that are neither handed out nor dead.
        8: Clear() -> (),
        /// Returns a dead item to its place. Replies whether there was one.
        9: Revive(item: Index) -> bool,
        /// Removes a dead item. Replies whether there was one.
        10: Discard(item: Index) -> bool,
        /// Registers the caller for later changes.
        11: Watch() -> (),
        /// Ends a [`Watch`] made by the same instance.
        12: Unwatch(watch: Sequence) -> (),
    }
    queries {
        /// Returns the first item.
        13: Peek() -> Option<Bytes>,
        /// Returns whether an item has this value, and is not handed out.
        14: Contains(value: Bytes) -> bool,
        /// Returns the settings, and how many items there are.
        15: Inspect() -> Inspection,
        /// Returns dead items behind the given one, as many as one reply holds. An empty list is the last one.
        16: Dead(after: Index) -> Vec<(Index, Item)>,
    }
    close { 17 }
}

impl From<Sequence> for Leave {
    fn from(request: Sequence) -> Self {
        Leave { request, because: Returned::GivenBack }
    }
}

/// The queue has as many items as it may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("the queue is full")]
pub struct Full;

/// An item of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// Its value.
    pub value: Bytes,
    /// How often it was handed out.
    pub attempts: u32,
    /// Why it returned the last time.
    pub returned: Option<Returned>,
}

/// Why an item that was handed out has returned to its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Returned {
    /// The program has dropped it.
    GivenBack,
    /// The worker has returned an error.
    Failed,
    /// The value does not decode as the type of the client.
    Unreadable,
    /// The session of the client has ended.
    SessionEnded,
    /// The patience of the queue was over.
    TooSlow,
    /// The program stopped waiting before it saw the item. That does not count as an attempt.
    Cancelled,
}

/// What a request gets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Given {
    /// A [`Take`]: an item.
    Item(Item),
    /// A [`Submit`]: the outcome of the item.
    Outcome(Outcome),
}

/// The outcome of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Outcome {
    /// A worker has done it.
    Done,
    /// It was handed out as often as the queue allows, and never done.
    Dead,
    /// A client has removed it.
    Removed,
}

/// How many items a queue has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// How it was configured.
    pub settings: QueueSettings,
    /// Number of items that can be taken.
    pub ready: u64,
    /// Number of items that are handed out.
    pub in_hand: u64,
    /// Number of dead items.
    pub dead: u64,
}

/// The events for the clients of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueEvent {
    /// A request that waited was decided.
    Grant(GrantEvent<Given>),
    /// An item was added.
    Added(Bytes),
    /// An item was removed.
    Removed(Bytes),
    /// The queue was deleted.
    Deleted,
}
