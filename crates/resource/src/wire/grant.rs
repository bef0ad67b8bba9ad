//! The responses and events of resources that grant locks, permits and the like.

use std::time::Duration;

use atomix_protocol::{Index, Sequence};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// How long a request for a lock, permit or other grant may wait in the resource's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wait {
    /// The request is rejected if it can't be granted immediately.
    No,
    /// The request waits for up to this many milliseconds of cluster time.
    Milliseconds(u64),
    /// The request waits until it is granted, with no time limit.
    Forever,
}

/// Rounds the time up to whole milliseconds.
impl From<Duration> for Wait {
    fn from(limit: Duration) -> Self {
        Wait::Milliseconds(limit.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX))
    }
}

/// A resource's decision on a request for a lock, permit or other grant.
///
/// If the reply to the request is `Waiting`, the final verdict arrives later in an event.
///
/// A grant is identified by the command that requested it. Its fencing token is the index of the log entry
/// that granted it. The verdict doesn't include that index, because every reply and event already comes with
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict<G> {
    /// The request was granted. `G` is the data that the resource returns with a grant.
    Granted(G),
    /// The request is waiting in the resource's queue.
    Waiting,
    /// The request ended without being granted.
    Refused(Refusal),
}

impl<G> Verdict<G> {
    /// Applies `change` to the data of a granted request. Other verdicts are returned unchanged.
    pub fn map<T>(self, change: impl FnOnce(G) -> T) -> Verdict<T> {
        match self {
            Verdict::Granted(grant) => Verdict::Granted(change(grant)),
            Verdict::Waiting => Verdict::Waiting,
            Verdict::Refused(refusal) => Verdict::Refused(refusal),
        }
    }
}

/// The reason why a resource rejected a request for a lock, permit or other grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// Other clients hold what was requested, and the request asked not to wait.
    #[error("held by another client")]
    Held,
    /// The request timed out while it was waiting.
    #[error("timed out while waiting")]
    TimedOut,
    /// Too many requests are already waiting. The limit is [`LOCK_WAITERS`](crate::limits::LOCK_WAITERS).
    #[error("too many requests are already waiting")]
    QueueFull,
    /// The resource is being deleted.
    #[error("the resource was deleted")]
    Deleted,
    /// The request asks for more than the resource's total capacity, such as more permits than a semaphore
    /// has.
    #[error("the request asks for more than the resource's total capacity")]
    TooMany,
    /// The barrier's current round can't complete, because another party left.
    #[error("another party left the barrier")]
    Broken,
    /// The resource revoked the grant that this request had received. See
    /// [`Granting::REVOKES_SINGLE_GRANTS`](crate::grant::Granting).
    #[error("the lock or permit was revoked")]
    Revoked,
}

/// An event that tells a client that a waiting request was decided, or that its grants were revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantEvent<G> {
    /// The resource reached its final verdict on a request that was waiting.
    Decided {
        /// The sequence number of the command that made the request.
        request: Sequence,
        /// The resource's decision on the request.
        verdict: Verdict<G>,
    },
    /// All grants up to and including an entry number were revoked. Their holders must release them.
    Revoked {
        /// The entry number of the newest revoked grant.
        through: Index,
    },
}

impl<G> GrantEvent<G> {
    /// Applies `change` to the data of a granted request. Other events are returned unchanged.
    pub fn map<T>(self, change: impl FnOnce(G) -> T) -> GrantEvent<T> {
        match self {
            GrantEvent::Decided { request, verdict } => {
                GrantEvent::Decided { request, verdict: verdict.map(change) }
            }
            GrantEvent::Revoked { through } => GrantEvent::Revoked { through },
        }
    }
}
