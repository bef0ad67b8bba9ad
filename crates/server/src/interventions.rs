//! Logs interventions in sessions, such as an operator revoking a lock or ending a session.

use atomix_engine::{Intervention, InterventionReport};
use atomix_protocol::text::brief;
use tracing::warn;

/// Logs one step of an intervention. Uses the warning level so that the message appears even if informational
/// messages are filtered out.
pub(crate) fn log(server: u64, term: u64, report: &InterventionReport) {
    let index = report.index.0;
    let replayed = report.is_replayed.then_some(true);
    let session = report.intervention.session().0;
    let client = report.client.as_ref().map(ToString::to_string);
    let operator_session = report.intervention.operator().map(|operator| operator.0);
    let operator = report.operator.as_ref().map(ToString::to_string);
    match &report.intervention {
        Intervention::Revoked { path, token, grace, .. } => warn!(
            server,
            term,
            index,
            replayed,
            path = brief(path),
            token = token.0,
            ?grace,
            session,
            client,
            operator_session,
            operator,
            "an operator revoked a lock, permit, leadership or shard"
        ),
        Intervention::Ignored { path, token, .. } => warn!(
            server,
            term,
            index,
            replayed,
            path = brief(path),
            token = token.0,
            session,
            client,
            "a client didn't release a revoked lock, permit, leadership or shard, so the client's session \
             will end once the session timeout elapses"
        ),
        Intervention::Overdue { path, token, .. } => warn!(
            server,
            term,
            index,
            replayed,
            path = brief(path),
            token = token.0,
            session,
            client,
            "a client missed the deadline for a handoff, so the lock, permit, leadership or shard that it \
             held was revoked"
        ),
        Intervention::Ended { .. } => warn!(
            server,
            term,
            index,
            replayed,
            session,
            client,
            operator_session,
            operator,
            "an operator ended a session; any locks and other items that the session holds will be released \
             once the session timeout elapses"
        ),
        other => {
            warn!(
                server,
                term, index, replayed, session, client, operator, "an operator intervened: {other:?}"
            )
        }
    }
}
