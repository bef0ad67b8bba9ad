//! Reports what operators do to sessions, for the log of each server.

use atomix_protocol::Index;
use atomix_protocol::overview::ClientInfo;
use atomix_session::Intervention;

use crate::node::Node;
use crate::output::Notice;
use crate::reports::audit::AuditRecord;

/// Maximum age in milliseconds of an entry that a follower reports as new. A log line has the time of its report.
const MAX_AGE_MS: u64 = 2_000;

/// A step of an operator's command, with the clients that it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InterventionReport {
    /// The entry.
    pub index: Index,
    /// Whether the entry is old: it was in the log when this server started, or the server is catching up.
    pub is_replayed: bool,
    /// What was done.
    pub intervention: Intervention,
    /// The operator. `None` if the step is not the operator's command itself.
    pub operator: Option<ClientInfo>,
    /// The client that loses something. `None` if its session had ended before.
    pub client: Option<ClientInfo>,
}

/// Reports the interventions of the entry that was just applied.
pub(crate) fn report(node: &mut Node, index: Index) {
    let is_replayed = index <= node.stats.recovered_index || is_applied_late(node);
    for intervention in node.table.interventions().to_vec() {
        let operator = intervention.operator().and_then(|session| node.table.client(session));
        if let Intervention::Audited { act, object, result, .. } = intervention {
            // Each restart and each new member would repeat the record, with a wrong time.
            if !is_replayed {
                let operator = operator.unwrap_or_default();
                node.notice(Notice::Audit(Box::new(AuditRecord {
                    act,
                    object,
                    result,
                    operator,
                    index: Some(index),
                })));
            }
            continue;
        }
        let client = node.table.client(intervention.session());
        let report = InterventionReport { index, is_replayed, intervention, operator, client };
        node.notice(Notice::Intervention(Box::new(report)));
    }
}

/// Returns whether this follower has applied its last entry long after the leader wrote it. A leader is never late,
/// because it receives no time in its own term. So a command that was slow to commit still gets a record.
fn is_applied_late(node: &Node) -> bool {
    let (term, leaders_time) = node.stats.leaders_clock;
    let (_, entry_time) = node.applied();
    let is_follower = node.raft.as_ref().is_some_and(|raft| raft.term() == term);
    is_follower && leaders_time.0.saturating_sub(entry_time.0) > MAX_AGE_MS
}
