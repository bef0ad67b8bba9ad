//! The operations of a semaphore. Wire format: a released operation never changes, and a new one gets the
//! next number.

use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::{Sequence, SessionId, operations};
use serde::{Deserialize, Serialize};

operations! {
    /// The operations of a semaphore.
    pub struct SemaphoreOperations;
    commands {
        /// Requests permits.
        1: Acquire(permits: u32, wait: Wait) -> Verdict<()> [without_data],
        /// Ends a request: takes it out of the queue, or takes its permits back. Replies whether there was
        /// one.
        2: Leave(request: Sequence) -> bool [for_readers, frees],
        /// Sets the number of permits, and keeps the semaphore from then on. Replies with the former number.
        5: SetPermits(permits: u32) -> u32,
    }
    queries {
        /// Returns the permits, and which sessions hold them.
        3: Inspect() -> Inspection,
        /// Returns whether the number of permits was ever set.
        6: IsSet() -> bool,
    }
    close { 4 }
}

/// The permits of a semaphore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// How many there are.
    pub permits: u32,
    /// How many are free. Zero while more are held than there are, after the number was lowered.
    pub available: u32,
    /// Number of requests that wait.
    pub waiting: u64,
    /// The sessions that hold permits, with the number of each grant: at most 100 grants.
    pub holders: Vec<(SessionId, u32)>,
}
