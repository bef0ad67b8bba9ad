//! Reports what operators do to sessions, for the log of each server.

use atomix_protocol::access::ANONYMOUS;
use atomix_protocol::{Index, SessionId};

use crate::node::Node;
use crate::output::Notice;

/// Reports the interventions of the entry that was just applied.
pub(crate) fn report(node: &mut Node, index: Index) {
    for intervention in node.table.interventions().to_vec() {
        let operator = intervention.operator().map(|session| name_of(node, session));
        node.notice(Notice::Intervention { index, intervention, operator: operator.unwrap_or_default() });
    }
}

/// Returns the name under which the rules know the client of a session.
fn name_of(node: &Node, session: SessionId) -> String {
    match node.table.session(session).and_then(|info| node.table.principal(info.client)) {
        None | Some("") => ANONYMOUS.into(),
        Some(host) if host.starts_with('@') => format!("{ANONYMOUS}{host}"),
        Some(name) => name.into(),
    }
}
