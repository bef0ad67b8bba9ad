//! Reports operators' interventions, such as revoking a lock or ending a session, on every server that
//! applies them.

use atomix_protocol::overview::ClientInfo;
use atomix_protocol::peer::AppendEntries;
use atomix_protocol::{EntryId, Index};
use atomix_raft::Role;
use atomix_session::Intervention;

use crate::node::Node;
use crate::node::lending::HasState;
use crate::output::Notice;
use crate::reports::audit::AuditRecord;

/// An entry counts as new if it is at most this many milliseconds old when it reaches a follower. Reports are
/// timestamped when the entry is applied, which would be misleading for an older entry.
const MAX_AGE_MS: u64 = 2_000;

/// One step of an operator's intervention, and the clients involved.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InterventionReport {
    /// The index of the log entry that caused the step.
    pub index: Index,
    /// Whether the entry is old, because it was already in the log when this server started or because the
    /// server is catching up.
    pub is_replayed: bool,
    /// What was done.
    pub intervention: Intervention,
    /// The operator's client. `None` unless this step is the operator's command itself.
    pub operator: Option<ClientInfo>,
    /// The client affected by the intervention. `None` if its session had already ended.
    pub client: Option<ClientInfo>,
}

/// Reports the interventions of the entry that was just applied.
pub(crate) fn report(node: &mut Node, state: HasState, index: Index) {
    let is_replayed = index <= node.stats.recovered_index || has_arrived_late(node, index);
    for intervention in node.table.get(state).interventions().to_vec() {
        let operator = intervention.operator().and_then(|session| node.table.get(state).client(session));
        if let Intervention::Audited { act, object, result, .. } = intervention {
            // Skip old entries. Otherwise, every restart and every new member would repeat the audit record
            // with the wrong time.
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
        let client = node.table.get(state).client(intervention.session());
        let report = InterventionReport { index, is_replayed, intervention, operator, client };
        node.notice(Notice::Intervention(Box::new(report)));
    }
}

/// Records which entries were already old when they first reached this follower.
///
/// The age is measured on arrival rather than when the entry is applied. A command that is slow to commit is
/// therefore still audited on every server, even if its leader dies.
pub(crate) fn note_late_entries(node: &mut Node, append: &AppendEntries) {
    let is_stored =
        |id: EntryId| node.raft.as_ref().and_then(|raft| raft.entry_term(id.index)) == Some(id.term);
    let old =
        append.entries.iter().take_while(|entry| append.time.0.saturating_sub(entry.time.0) > MAX_AGE_MS);
    let late = old.map(|entry| entry.id).filter(|id| !is_stored(*id)).max();
    node.stats.last_late_entry = node.stats.last_late_entry.max(late.unwrap_or_default());
}

/// Returns whether this follower received an entry while catching up. Always returns `false` on the leader,
/// which may be the first server to apply the entry and must therefore report it.
fn has_arrived_late(node: &Node, index: Index) -> bool {
    let follower = node.raft.as_ref().filter(|raft| raft.role() != Role::Leader);
    let term = follower.and_then(|raft| raft.entry_term(index));
    term.is_some_and(|term| EntryId { term, index } <= node.stats.last_late_entry)
}
