//! What a client is told when the cluster *expels* its session, which means ending the session by force.
//!
//! The leader stops confirming an expelled session's keep-alives. The session therefore expires after its
//! timeout, and keeps its locks and anything else that it holds until then.

use serde::{Deserialize, Serialize};

use crate::ids::SessionId;

/// The feature name that a server announces to show that it can revoke locks and other grants, and end
/// sessions by force.
pub const REVOCATIONS: &str = crate::feature::Feature::Revocations.name();

/// Why a session was expelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Expulsion {
    /// An operator ended the session.
    Ordered,
    /// The session didn't release a revoked lock or other grant within the grace period.
    RevocationIgnored,
}

/// The frame in which the leader tells a client that its session was expelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Expelled {
    /// The ID of the session.
    pub session: SessionId,
    /// The reason why the session was expelled.
    pub reason: Expulsion,
}

impl Expelled {
    /// Creates the frame.
    #[must_use]
    pub fn new(session: SessionId, reason: Expulsion) -> Self {
        Expelled { session, reason }
    }
}
