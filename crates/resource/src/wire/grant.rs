//! Replies and events of resources that grant something.

use atomix_protocol::{Index, Sequence};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// How long a request waits for its grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wait {
    /// Does not wait.
    No,
    /// This many milliseconds of cluster time.
    Milliseconds(u64),
    /// Until it is granted.
    Forever,
}

/// The reply to a request. After `Waiting`, an event brings the final verdict.
///
/// A grant is named by the command that requested it. Its fencing token is the index of the entry that
/// granted it, which comes with every reply and event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict<G> {
    /// The request has its grant, with the data `G` of the resource.
    Granted(G),
    /// The request waits.
    Waiting,
    /// The request has ended without a grant.
    Refused(Refusal),
}

impl<G> Verdict<G> {
    /// Converts the data of a grant.
    pub fn map<T>(self, change: impl FnOnce(G) -> T) -> Verdict<T> {
        match self {
            Verdict::Granted(grant) => Verdict::Granted(change(grant)),
            Verdict::Waiting => Verdict::Waiting,
            Verdict::Refused(refusal) => Verdict::Refused(refusal),
        }
    }
}

/// Why a request got no grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// Other clients hold the grant, and the request does not wait.
    #[error("held by another client")]
    Held,
    /// The timeout passed while it waited.
    #[error("the timeout has passed")]
    TimedOut,
    /// Too many requests wait already ([`LOCK_WAITERS`](crate::limits::LOCK_WAITERS)).
    #[error("too many requests wait")]
    QueueFull,
    /// The resource is being deleted.
    #[error("the resource was deleted")]
    Deleted,
    /// The request exceeds the capacity of the resource.
    #[error("it wants more than there is in all")]
    TooMany,
    /// Another party of the round has left.
    #[error("another party has left")]
    Broken,
    /// The resource has taken back the grant of this request. See
    /// [`Granting::REVOKES_SINGLE_GRANTS`](crate::grant::Granting).
    #[error("the grant was taken back")]
    Revoked,
}

/// An event about a request or a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantEvent<G> {
    /// The final verdict on a request that waited.
    Decided {
        /// The request.
        request: Sequence,
        /// The verdict.
        verdict: Verdict<G>,
    },
    /// All grants up to this index have ended. Their holders must give them back.
    Revoked {
        /// The greatest index of a revoked grant.
        through: Index,
    },
}

impl<G> GrantEvent<G> {
    /// Converts the data of a grant.
    pub fn map<T>(self, change: impl FnOnce(G) -> T) -> GrantEvent<T> {
        match self {
            GrantEvent::Decided { request, verdict } => {
                GrantEvent::Decided { request, verdict: verdict.map(change) }
            }
            GrantEvent::Revoked { through } => GrantEvent::Revoked { through },
        }
    }
}
