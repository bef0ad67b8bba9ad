//! The operations and events of an election. Wire format: a released operation never changes, and a new one
//! gets the next number.

use atomix_resource::grant::{GrantEvent, Verdict};
use atomix_resource::{Bytes, Sequence, SessionId, operations};
use serde::{Deserialize, Serialize};

use crate::token::Token;

operations! {
    /// The operations of an election.
    pub struct ElectionOperations;
    commands {
        /// Registers a candidate. It waits until it is elected.
        1: Stand() -> Verdict<()> [without_data],
        /// Ends a candidacy or a leadership: the [`Stand`] made by the same instance. Replies whether there
        /// was one.
        2: Leave(candidate: Sequence) -> bool [for_readers, frees],
        /// Takes the leadership from the present leader. Replies whether it led with this epoch.
        3: Evict(epoch: Token) -> bool [frees],
        /// Moves the first candidate of a session to the head of the queue. Replies whether there is one.
        4: Promote(session: SessionId) -> bool [without_data],
        /// Registers the caller for changes of the leader. Replies the present one.
        5: Watch() -> Option<Leader> [for_readers],
        /// Ends a [`Watch`] made by the same instance.
        6: Unwatch(watch: Sequence) -> () [for_readers, frees],
        /// As [`Stand`], with the encoded data of the candidate. Too much data is refused as `TooMany`.
        10: StandWith(data: Bytes) -> Verdict<()> [without_data],
    }
    queries {
        /// Returns whether the calling session leads with this epoch.
        7: IsLeader(epoch: Token) -> bool,
        /// Returns the leader and the candidates.
        8: Inspect() -> Inspection,
        /// Returns the leader, with its data if it has some.
        11: ReadLeader() -> Option<(Leader, Option<Bytes>)>,
    }
    close { 9 }
}

/// The client that leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// Its session.
    pub session: SessionId,
    /// The epoch of its leadership, which is its fencing token. A later leader has a greater one.
    pub epoch: Token,
}

/// The leader of an election, and the candidates that wait.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The leader. `None` if there is none.
    pub leader: Option<Leader>,
    /// Sessions of the candidates, in the order in which they will lead.
    pub candidates: Vec<SessionId>,
}

/// The events for the clients of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ElectionEvent {
    /// About the receiver's own candidacy or leadership.
    Grant(GrantEvent<()>),
    /// To watchers: the present leader. `None` if there is none.
    Leader(Option<Leader>),
    /// To watchers: the election is being deleted.
    Deleted,
}

impl From<GrantEvent<()>> for ElectionEvent {
    fn from(event: GrantEvent<()>) -> Self {
        ElectionEvent::Grant(event)
    }
}
