//! The operations and events of a lock of the first release.

pub use atomix_resource::grant::Wait;
use atomix_resource::{Index, Sequence, operations};
use serde::{Deserialize, Serialize};

// Both kinds use it. Golden bytes keep its form.
pub use crate::lock::operations::Inspection;

/// Returns the holder and the length of the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspect;

operations! {
    /// The operations of a lock.
    pub struct LockOperations;
    commands {
        /// Requests the lock. If the request has to wait, a [`LockEvent`] brings the verdict.
        1: Acquire(wait: Wait) -> Acquired [without_data],
        /// Gives the grant with this token back. Replies whether there was such a grant.
        2: Release(token: Index) -> bool [for_readers, frees],
        /// Ends a request: takes it out of the queue, or takes its grant back. `contender` is the sequence
        /// number of the [`Acquire`], which the same instance sent.
        3: Cancel(contender: Sequence) -> () [for_readers, frees],
    }
    queries {
        32: Inspect -> Inspection,
    }
}

impl Copy for Acquire {}
impl Copy for Release {}
impl Copy for Cancel {}

/// The reply to [`Acquire`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Acquired {
    /// The request has the lock.
    Granted {
        /// Index of the [`Acquire`].
        token: Index,
    },
    /// The request waits.
    Waiting,
    /// Refused: another request has the lock, and this one does not wait.
    Held,
    /// Refused: too many requests wait.
    QueueFull,
    /// Refused: the lock is being deleted.
    Deleting,
}

/// What a client learns about its requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockEvent {
    /// The request has the lock.
    Granted {
        /// The [`Acquire`].
        contender: Sequence,
        /// Index of the event.
        token: Index,
    },
    /// The timeout passed while the request waited.
    TimedOut {
        /// The [`Acquire`].
        contender: Sequence,
    },
    /// The lock is being deleted. The request has ended.
    Deleted {
        /// The [`Acquire`].
        contender: Sequence,
    },
    /// The lock is being deleted, or an operator has revoked it. The grant is no longer valid, and its holder
    /// must give it back.
    Revoked {
        /// Token of the grant.
        token: Index,
    },
}
