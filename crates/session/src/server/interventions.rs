//! Interventions, which are the actions that a state machine takes against sessions on behalf of an operator
//! or a resource.

use std::time::Duration;

use atomix_protocol::{Index, SessionId};

/// A step in revoking something that a session holds, or in forcibly ending a session.
///
/// The state machine reports each step with [`Context::intervene`](crate::Context::intervene), and the
/// servers record it in their log output.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Intervention {
    /// An operator revoked something that a session holds, such as a lock.
    Revoked {
        /// The operator's session.
        operator: SessionId,
        /// The holder's session.
        session: SessionId,
        /// The path of the resource.
        path: String,
        /// The highest fencing token that was revoked.
        token: Index,
        /// How long the holder has to release what was revoked.
        grace: Duration,
    },
    /// A session didn't release a revoked lock or other grant within the grace period. The session table
    /// abandons the session, which then expires.
    Ignored {
        /// The holder's session.
        session: SessionId,
        /// The path of the resource.
        path: String,
        /// The highest fencing token that was revoked.
        token: Index,
    },
    /// An operator ended a session. The session table abandons the session, which then expires.
    Ended {
        /// The operator's session.
        operator: SessionId,
        /// The session that was ended.
        session: SessionId,
    },
    /// A session missed the deadline for a handoff, so the resource revoked what the session holds.
    Overdue {
        /// The holder's session.
        session: SessionId,
        /// The path of the resource.
        path: String,
        /// The highest fencing token that was revoked.
        token: Index,
    },
    /// A command that must be recorded in the audit log, whether or not it succeeded.
    #[doc(hidden)]
    Audited {
        /// The session that sent the command.
        operator: SessionId,
        /// What the command does, such as `delete`.
        act: &'static str,
        /// What the command applies to, such as a path. This never includes secrets or stored values.
        object: String,
        /// A description of the command's result.
        result: String,
    },
}

impl Intervention {
    /// Returns the session that loses something in this step.
    #[must_use]
    pub fn session(&self) -> SessionId {
        let (Intervention::Revoked { session, .. }
        | Intervention::Ignored { session, .. }
        | Intervention::Overdue { session, .. }
        | Intervention::Ended { session, .. }
        | Intervention::Audited { operator: session, .. }) = self;
        *session
    }

    /// Returns the session that this step forcibly ends, if any.
    #[must_use]
    pub fn expelled(&self) -> Option<SessionId> {
        match self {
            Intervention::Revoked { .. } | Intervention::Overdue { .. } | Intervention::Audited { .. } => {
                None
            }
            Intervention::Ignored { session, .. } | Intervention::Ended { session, .. } => Some(*session),
        }
    }

    /// Returns the operator's session if this step is the operator's command itself, and `None` otherwise.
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
