//! [`Invariant::LeaderCompleteness`]: a new leader has every committed entry.

use atomix_raft::Raft;

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::history::History;

/// A server was elected. It has the last entry that was committed in an earlier term, and so all before.
pub(crate) fn check_elected(history: &History, server: Node, raft: &Raft) -> Check {
    let term = raft.term();
    let Some(last) = history.ledger.last_before(term) else { return Ok(()) };
    let id = last.entry.id;
    let held = history.id_at(server, raft, id.index);
    let has_entry = raft.snapshot_index() >= id.index || held == Some(id);
    check!(
        Invariant::LeaderCompleteness,
        has_entry,
        "leads term {term} with {held:?} where {id} is committed"
    )
}
