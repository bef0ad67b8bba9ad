//! The operations of a latch. Wire format: a released operation never changes, and a new one gets the next
//! number.

use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{Sequence, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The operations of a latch.
    pub struct LatchOperations;
    commands {
        /// Counts down. Replies with what is left.
        1: CountDown(by: u64) -> u64 [frees],
        /// Waits until the latch is open.
        2: Await(wait: Wait) -> Verdict<()> [for_readers],
        /// Ends an [`Await`] made by the same instance. Replies whether it waited.
        3: Leave(request: Sequence) -> bool [for_readers, frees],
    }
    queries {
        /// Returns the count, and how many requests wait.
        4: Inspect() -> Inspection,
    }
    close { 5 }
}

/// The count of a latch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The count with which it was created.
    pub count: u64,
    /// What is left of it. Zero: the latch is open.
    pub left: u64,
    /// Number of requests that wait.
    pub waiting: u64,
}
