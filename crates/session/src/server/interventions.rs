//! What a state machine does to sessions on behalf of an operator, or of a resource.

use std::time::Duration;

use atomix_protocol::{Index, SessionId};

/// A step of a revocation, or of the end of a session. The state machine reports it with
/// [`Context::intervene`](crate::Context::intervene), and servers write it to their log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Intervention {
    /// An operator has revoked the grants of a session at one resource.
    Revoked {
        /// The operator's session.
        operator: SessionId,
        /// The holder.
        session: SessionId,
        /// Path of the resource.
        path: String,
        /// Greatest token of these grants.
        token: Index,
        /// Time for the holder to give them back.
        grace: Duration,
    },
    /// A session has kept a revoked grant beyond the grace period. The table gives the session up.
    Ignored {
        /// The holder.
        session: SessionId,
        /// Path of the resource.
        path: String,
        /// Greatest token of the revoked grants.
        token: Index,
    },
    /// An operator has ended a session. The table gives the session up.
    Ended {
        /// The operator's session.
        operator: SessionId,
        /// The ended session.
        session: SessionId,
    },
    /// A session has missed the deadline of a hand-over, so the resource has revoked its grants.
    Overdue {
        /// The holder.
        session: SessionId,
        /// Path of the resource.
        path: String,
        /// Greatest token of the revoked grants.
        token: Index,
    },
    /// A command that belongs in the audit log, whatever its result is.
    #[doc(hidden)]
    Audited {
        /// The session of the command.
        operator: SessionId,
        /// What the command does, such as `delete`.
        act: &'static str,
        /// What it concerns. It has no secrets and no values.
        object: String,
        /// Its result.
        result: String,
    },
}

impl Intervention {
    /// Returns the session that loses something by this step.
    #[must_use]
    pub fn session(&self) -> SessionId {
        let (Intervention::Revoked { session, .. }
        | Intervention::Ignored { session, .. }
        | Intervention::Overdue { session, .. }
        | Intervention::Ended { session, .. }
        | Intervention::Audited { operator: session, .. }) = self;
        *session
    }

    /// Returns the session that this step expels.
    #[must_use]
    pub fn expelled(&self) -> Option<SessionId> {
        match self {
            Intervention::Revoked { .. } | Intervention::Overdue { .. } | Intervention::Audited { .. } => {
                None
            }
            Intervention::Ignored { session, .. } | Intervention::Ended { session, .. } => Some(*session),
        }
    }

    /// Returns the session of the operator, if this step is the operator's command itself.
    #[must_use]
    pub fn operator(&self) -> Option<SessionId> {
        match self {
            Intervention::Revoked { operator, .. }
            | Intervention::Ended { operator, .. }
            | Intervention::Audited { operator, .. } => Some(*operator),
            Intervention::Ignored { .. } | Intervention::Overdue { .. } => None,
        }
    }
}
