//! Creates the audit log's records of who did what, and with what result.
//!
//! Every server reports the audited commands that it applies. A request without a session is reported only by
//! the server that handles it.
//!
//! A server doesn't report a command that was already in its log when it started, that it received as part of
//! a snapshot, or that reached it more than two seconds late. The other servers have those records. Records
//! aren't rate limited, so an application that clears a map very often should remove its keys instead.

use atomix_protocol::change::Change;
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::{Index, LinkId};

use crate::node::Node;
use crate::output::Notice;

/// One action in the audit log. A record never contains secrets or values stored in resources.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditRecord {
    /// The action that was requested, such as `delete`.
    pub act: &'static str,
    /// The target of the action.
    pub object: String,
    /// The outcome of the action.
    pub result: String,
    /// The client that made the request. Its session ID is zero if the request doesn't use a session.
    pub operator: ClientInfo,
    /// The log index, if the action was a command. All servers report the same index.
    pub index: Option<Index>,
}

/// Adds an audit record for a request from the client on `link`.
pub(crate) fn report(node: &mut Node, link: LinkId, act: &'static str, object: String, result: String) {
    let operator = node.client_at(link).unwrap_or_default();
    node.notice(Notice::Audit(Box::new(AuditRecord { act, object, result, operator, index: None })));
}

/// Formats the audit result of a request that, once accepted, completes in the background.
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
