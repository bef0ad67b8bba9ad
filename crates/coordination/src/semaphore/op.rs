//! The operations that clients send to a semaphore.
//!
//! These types are part of the wire format. A released operation must never change, and a new operation gets
//! the next unused number.

use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{Sequence, SessionId, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The commands and queries that a semaphore supports.
    pub struct SemaphoreOperations;
    commands {
        /// Requests the given number of permits.
        1: Acquire(permits: u32, wait: Wait) -> Verdict<()> [without_data],
        /// Cancels a waiting request, or releases the permits that the request holds. Returns whether the
        /// request existed.
        2: Leave(request: Sequence) -> bool [for_readers, frees],
        /// Sets the total number of permits and returns the previous number. From then on, the semaphore is
        /// kept even when it is unused.
        5: SetPermits(permits: u32) -> u32,
    }
    queries {
        /// Returns the numbers of permits and waiting requests, and the sessions that hold permits.
        3: Inspect() -> Inspection,
        /// Returns whether [`SetPermits`] was ever applied to the semaphore.
        6: IsSet() -> bool,
    }
    close { 4 }
}

/// The permits of a semaphore, their holders, and the number of waiting requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The total number of permits.
    pub permits: u32,
    /// The number of permits that are available. If the total was lowered below the number of permits that
    /// are held, this is zero.
    pub available: u32,
    /// The number of requests that are waiting for permits.
    pub waiting: u64,
    /// The current holders, as pairs of a session and the number of permits that it holds. Each successful
    /// request has its own entry. The list is limited to 100 entries.
    pub holders: Vec<(SessionId, u32)>,
}
