//! The operations of a lock. Wire format: a released operation never changes, and a new one gets the next
//! number.
//!
//! Other resources call this file `op`. Here that name is released, and stands for the frozen kind.

use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{Index, Sequence, SessionId, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The operations of a lock.
    pub struct LockOperations;
    commands {
        /// Requests the lock.
        1: Acquire(wait: Wait) -> Verdict<()> [without_data],
        /// Ends a request: takes it out of the queue, or takes its grant back. Replies whether there was one.
        2: Leave(request: Sequence) -> bool [for_readers, frees],
        /// Requests a share of the lock. Other requests can have shares at the same time.
        5: Share(wait: Wait) -> Verdict<()> [without_data],
    }
    queries {
        /// Returns the holder and the length of the queue.
        3: Inspect() -> Inspection,
        /// Returns the number of shares that are held.
        6: Shares() -> u32,
    }
    close { 4 }
}

/// The holder of a lock, and the length of its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The session that holds the lock, and its token.
    pub holder: Option<(SessionId, Index)>,
    /// Number of waiting requests.
    pub waiting: u64,
}
