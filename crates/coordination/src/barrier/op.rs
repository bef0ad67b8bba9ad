//! The operations of a barrier. Wire format: a released operation never changes, and a new one gets the next
//! number.

use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{Sequence, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The operations of a barrier.
    pub struct BarrierOperations;
    commands {
        /// A party arrives. It waits for the others, unless it is the last one: then the reply is a grant of
        /// `true`.
        1: Arrive(wait: Wait) -> Verdict<bool> [without_data],
        /// A party leaves, which breaks the round. Replies whether it waited.
        2: Leave(request: Sequence) -> bool [for_readers, frees],
    }
    queries {
        /// Returns how many parties there are, and how many have arrived.
        3: Inspect() -> Inspection,
    }
    close { 4 }
}

/// The parties of a barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// How many there are.
    pub parties: u32,
    /// How many have arrived, and wait.
    pub waiting: u32,
}
