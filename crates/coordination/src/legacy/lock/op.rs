//! The operations and events of a lock created by Atomix 0.1.0.

pub use atomix_resource::grant::Wait;
use atomix_resource::{Index, Sequence, operations};
use serde::{Deserialize, Serialize};

// The legacy and current lock types share this response. Golden-byte tests pin its encoding.
pub use crate::lock::operations::Inspection;

/// A query that returns the lock's holder and the number of waiting requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspect;

operations! {
    /// The commands and queries that a lock created by Atomix 0.1.0 supports.
    pub struct LockOperations;
    commands {
        /// Requests the lock. If the request has to wait, its result arrives later as a [`LockEvent`].
        1: Acquire(wait: Wait) -> Acquired [without_data],
        /// Releases the lock if it is held with the given token. Returns whether it was.
        2: Release(token: Index) -> bool [for_readers, frees],
        /// Cancels a waiting request, or releases the lock if the request holds it. `contender` is the
        /// sequence number of an [`Acquire`] that the same resource instance sent.
        3: Cancel(contender: Sequence) -> () [for_readers, frees],
    }
    queries {
        32: Inspect -> Inspection,
    }
}

impl Copy for Acquire {}
impl Copy for Release {}
impl Copy for Cancel {}

/// The response to an [`Acquire`] command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Acquired {
    /// The request acquired the lock.
    Granted {
        /// The fencing token, which is the entry number of the [`Acquire`].
        token: Index,
    },
    /// The request is waiting for the lock.
    Waiting,
    /// The request was rejected because the lock is held and the request asked not to wait.
    Held,
    /// The request was rejected because too many requests are already waiting.
    QueueFull,
    /// The request was rejected because the lock is being deleted.
    Deleting,
}

/// An event that tells a client what happened to one of its lock requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockEvent {
    /// The request acquired the lock.
    Granted {
        /// The sequence number of the [`Acquire`].
        contender: Sequence,
        /// The fencing token, which is the entry number of this event.
        token: Index,
    },
    /// The request timed out while it was waiting.
    TimedOut {
        /// The sequence number of the [`Acquire`].
        contender: Sequence,
    },
    /// The request was canceled because the lock is being deleted.
    Deleted {
        /// The sequence number of the [`Acquire`].
        contender: Sequence,
    },
    /// The holder lost the lock, because the lock is being deleted or an operator revoked it. The holder must
    /// still release it.
    Revoked {
        /// The fencing token with which the lock was held.
        token: Index,
    },
}
