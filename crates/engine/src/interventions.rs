//! Reports what operators do to sessions, for the log of each server.

use atomix_protocol::Index;
use atomix_protocol::overview::ClientInfo;
use atomix_session::Intervention;

use crate::audit::AuditRecord;
use crate::node::Node;
use crate::output::Notice;

/// A step of an operator's command, with the clients that it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InterventionReport {
    /// The entry.
    pub index: Index,
    /// Whether the entry was in the log when this server started. An earlier process may have reported it.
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
    let is_replayed = index <= node.stats.recovered_index;
    for intervention in node.table.interventions().to_vec() {
        let operator = intervention.operator().and_then(|session| node.table.client(session));
        if let Intervention::Audited { act, object, result, .. } = intervention {
            // Each restart would repeat the record, with a wrong time.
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
