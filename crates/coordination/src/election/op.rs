//! The operations that clients send to an election, and the events that they receive from it.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation gets
//! the next unused number.

use atomix_resource::grant::{GrantEvent, Verdict};
use atomix_resource::{Bytes, Sequence, SessionId, operations};
use serde::{Deserialize, Serialize};

use crate::token::Token;

operations! {
    /// The commands and queries that an election supports.
    pub struct ElectionOperations;
    commands {
        /// Registers a candidate, which waits until it is elected.
        1: Stand() -> Verdict<()> [without_data],
        /// Withdraws the candidate that the caller registered with [`Stand`], even if it is already the
        /// leader. Returns whether the candidate existed.
        ///
        /// The `Stand` must have been sent through the same resource instance.
        2: Leave(candidate: Sequence) -> bool [for_readers, frees],
        /// Evicts the current leader if it has the given epoch. Returns whether it did.
        3: Evict(epoch: Token) -> bool [frees],
        /// Moves a session's first candidate to the front of the queue. Returns whether the session has a
        /// waiting candidate.
        4: Promote(session: SessionId) -> bool [without_data],
        /// Subscribes the caller to leader changes, and returns the current leader.
        5: Watch() -> Option<Leader> [for_readers],
        /// Cancels an earlier [`Watch`] from the same resource instance.
        6: Unwatch(watch: Sequence) -> () [for_readers, frees],
        /// Registers a candidate with encoded data, and otherwise works like [`Stand`]. Data that is too
        /// large is rejected with `TooMany`.
        10: StandWith(data: Bytes) -> Verdict<()> [without_data],
    }
    queries {
        /// Returns whether the calling session is the leader and has the given epoch.
        7: IsLeader(epoch: Token) -> bool,
        /// Returns the leader and the waiting candidates.
        8: Inspect() -> Inspection,
        /// Returns the leader, together with its data if it has any.
        11: ReadLeader() -> Option<(Leader, Option<Bytes>)>,
    }
    close { 9 }
}

/// The elected leader of an election, identified by its session and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// The leader's session.
    pub session: SessionId,
    /// The leader's epoch, which is its fencing token. Every later leader gets a higher epoch.
    pub epoch: Token,
}

/// The leader of an election and the candidates that are waiting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The current leader, or `None` if there is no leader.
    pub leader: Option<Leader>,
    /// The sessions of the waiting candidates, in the order in which they will be elected.
    pub candidates: Vec<SessionId>,
}

/// An event that an election sends to its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ElectionEvent {
    /// Reports a change to the receiver's own candidacy or leadership.
    Grant(GrantEvent<()>),
    /// Tells watchers who the leader is now. `None` means that there is no leader.
    Leader(Option<Leader>),
    /// Tells watchers that the election is being deleted.
    Deleted,
}

impl From<GrantEvent<()>> for ElectionEvent {
    fn from(event: GrantEvent<()>) -> Self {
        ElectionEvent::Grant(event)
    }
}
