//! The operations that clients send to a barrier.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation gets
//! the next unused number.

use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{Sequence, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The commands and queries that a barrier supports.
    pub struct BarrierOperations;
    commands {
        /// Records the arrival of a party, which then waits for the others. The last party to arrive doesn't
        /// wait, and immediately receives `Granted(true)`.
        1: Arrive(wait: Wait) -> Verdict<bool> [without_data],
        /// Withdraws a waiting party, which breaks the round. Returns whether the party was waiting.
        2: Leave(request: Sequence) -> bool [for_readers, frees],
    }
    queries {
        /// Returns the total number of parties and the number that have arrived.
        3: Inspect() -> Inspection,
    }
    close { 4 }
}

/// The number of parties that a barrier needs, and how many of them have arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The number of parties that must arrive to complete a round.
    pub parties: u32,
    /// The number of parties that have arrived in the current round and are waiting.
    pub waiting: u32,
}
