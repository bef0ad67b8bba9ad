//! Writes to the log what operators do to sessions.

use atomix_engine::Intervention;
use atomix_protocol::Index;
use atomix_protocol::text::brief;
use tracing::warn;

/// Logs one step. The level is that of a warning, so that a quiet log has it too.
pub(crate) fn log(server: u64, term: u64, Index(index): Index, intervention: &Intervention, operator: &str) {
    match intervention {
        Intervention::Revoked { operator: by, session, path, token, grace } => warn!(
            server,
            term,
            index,
            operator,
            operator_session = by.0,
            path = brief(path),
            session = session.0,
            token = token.0,
            ?grace,
            "an operator has revoked a grant"
        ),
        Intervention::Ignored { session, path, token } => warn!(
            server,
            term,
            index,
            path = brief(path),
            session = session.0,
            token = token.0,
            "a holder has kept a revoked grant; its session ends after its timeout"
        ),
        Intervention::Ended { operator: by, session } => warn!(
            server,
            term,
            index,
            operator,
            operator_session = by.0,
            session = session.0,
            "an operator has ended a session; it keeps its grants until its timeout has passed"
        ),
        other => warn!(server, term, index, operator, "an operator has intervened: {other:?}"),
    }
}
