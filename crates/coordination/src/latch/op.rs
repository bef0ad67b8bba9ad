//! The operations that clients send to a latch.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation gets
//! the next unused number.

use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{Sequence, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The commands and queries that a latch supports.
    pub struct LatchOperations;
    commands {
        /// Decreases the count, stopping at zero. Returns the remaining count.
        1: CountDown(by: u64) -> u64 [frees],
        /// Waits until the count reaches zero.
        2: Await(wait: Wait) -> Verdict<()> [for_readers],
        /// Cancels an earlier [`Await`] from the same resource instance. Returns whether that request was
        /// still waiting.
        3: Leave(request: Sequence) -> bool [for_readers, frees],
    }
    queries {
        /// Returns the initial count, the remaining count and the number of waiting requests.
        4: Inspect() -> Inspection,
    }
    close { 5 }
}

/// The status of a latch: its initial count, its remaining count, and how many requests are waiting for it to
/// open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The count that the latch was created with.
    pub count: u64,
    /// The remaining count. The latch is open when this is zero.
    pub left: u64,
    /// The number of requests that are waiting for the latch to open.
    pub waiting: u64,
}
