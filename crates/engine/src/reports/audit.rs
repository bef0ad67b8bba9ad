//! Records for the audit log: which operator has done what, and with which result.
//!
//! Each server reports the commands that it applies. A request without a session is reported by the server that
//! decides on it.

use atomix_protocol::change::Change;
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::{Index, LinkId};

use crate::node::Node;
use crate::output::Notice;

/// One act. It has no secrets, and no values of resources.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditRecord {
    /// What was requested, such as `delete`.
    pub act: &'static str,
    /// What it concerns.
    pub object: String,
    /// What came of it.
    pub result: String,
    /// The client that has requested it. Its session is zero if the request needs none.
    pub operator: ClientInfo,
    /// The entry of a command. All servers report the same.
    pub index: Option<Index>,
}

/// Reports a request of the client at a link.
pub(crate) fn report(node: &mut Node, link: LinkId, act: &'static str, object: String, result: String) {
    let operator = node.client_at(link).unwrap_or_default();
    node.notice(Notice::Audit(Box::new(AuditRecord { act, object, result, operator, index: None })));
}

/// Returns the result of a request that goes on after its decision.
pub(crate) fn begun_or_refused<T>(decision: &Result<T, impl ToString>) -> String {
    decision.as_ref().map_or_else(|reason| format!("refused: {}", reason.to_string()), |_| "begun".into())
}

pub(crate) fn change_in_words(change: &Change) -> String {
    let added = change.add.iter().map(|new| format!("add {}", new.peer_address));
    let kinds = change
        .set_kind
        .iter()
        .map(|(server, kind)| format!("make server {server} a {kind:?}").to_lowercase());
    let priorities = change
        .set_priority
        .iter()
        .map(|(server, priority)| format!("give server {server} priority {priority}"));
    let removed = change.remove.iter().map(|server| format!("remove server {server}"));
    Vec::from_iter(added.chain(kinds).chain(priorities).chain(removed)).join(", ")
}
