//! Reports what operators do to sessions, for the log of each server.

use atomix_protocol::overview::ClientInfo;
use atomix_protocol::peer::AppendEntries;
use atomix_protocol::{EntryId, Index};
use atomix_raft::Role;
use atomix_session::Intervention;

use crate::node::Node;
use crate::output::Notice;
use crate::reports::audit::AuditRecord;

/// Maximum age in milliseconds at which an arriving entry counts as new. A log line has the time of its report.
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
    let is_replayed = index <= node.stats.recovered_index || has_arrived_late(node, index);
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

/// Notes the entries that are already old when they first reach this follower. The age at their arrival counts, so
/// that a command that is slow to commit keeps its records on all servers, even if its leader dies.
pub(crate) fn note_late_entries(node: &mut Node, append: &AppendEntries) {
    let is_stored =
        |id: EntryId| node.raft.as_ref().and_then(|raft| raft.entry_term(id.index)) == Some(id.term);
    let old =
        append.entries.iter().take_while(|entry| append.time.0.saturating_sub(entry.time.0) > MAX_AGE_MS);
    let late = old.map(|entry| entry.id).filter(|id| !is_stored(*id)).max();
    node.stats.last_late_entry = node.stats.last_late_entry.max(late.unwrap_or_default());
}

/// Returns whether this server got an entry by catching up. A leader reports such an entry all the same, because it
/// may be the first server to apply the entry.
fn has_arrived_late(node: &Node, index: Index) -> bool {
    let follower = node.raft.as_ref().filter(|raft| raft.role() != Role::Leader);
    let term = follower.and_then(|raft| raft.entry_term(index));
    term.is_some_and(|term| EntryId { term, index } <= node.stats.last_late_entry)
}
