//! The operations that clients send to a lock.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation gets
//! the next unused number.
//!
//! Other resources call this module `op`. For locks, that name was already released, and refers to the
//! operations of the legacy lock type.

use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{Index, Sequence, SessionId, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The commands and queries that a lock supports.
    pub struct LockOperations;
    commands {
        /// Requests exclusive access to the lock.
        1: Acquire(wait: Wait) -> Verdict<()> [without_data],
        /// Cancels a waiting request, or releases the lock if the request holds it. Returns whether the
        /// request existed.
        2: Leave(request: Sequence) -> bool [for_readers, frees],
        /// Requests shared (read) access to the lock, which several requests can hold at the same time.
        5: Share(wait: Wait) -> Verdict<()> [without_data],
    }
    queries {
        /// Returns the exclusive holder and the number of waiting requests.
        3: Inspect() -> Inspection,
        /// Returns the number of requests that hold the lock for reading.
        6: Shares() -> u32,
    }
    close { 4 }
}

/// The holder of a lock and the number of requests that are waiting for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The session that holds the lock exclusively and its fencing token, or `None` if there is no such
    /// holder.
    pub holder: Option<(SessionId, Index)>,
    /// The number of requests that are waiting for the lock.
    pub waiting: u64,
}
