//! Refusals for clients of earlier releases, which can't decode the present ones.
//!
//! Each function returns the present refusal if the client knows it, and otherwise the closest earlier one. A
//! frame without an earlier form needs nothing here: its sender checks the link's feature level, and omits it.

use atomix_protocol::LinkId;
use atomix_protocol::access::{Denial, Limit};
use atomix_protocol::client::{NotAnswered, NotLogged};
use atomix_protocol::handshake::{ACCESS, NON_MEMBERS, OPERATORS};

use crate::node::Node;

/// Returns the denial to send, if the client knows any. The last release without denials is 0.1.0, and the last
/// one without [`Denial::NotAMember`] is 0.1.1.
pub(crate) fn denial(node: &Node, id: LinkId, denial: Denial) -> Option<Denial> {
    if !has_feature_level(node, id, ACCESS) {
        None
    } else if denial == Denial::NotAMember && !has_feature_level(node, id, NON_MEMBERS) {
        Some(Denial::Forbidden)
    } else {
        Some(denial)
    }
}

/// Returns the refusal of a query for which the client has no right. The last release without it is 0.1.0.
pub(crate) fn forbidden_query(node: &Node, id: LinkId) -> NotAnswered {
    if has_feature_level(node, id, ACCESS) { NotAnswered::Forbidden } else { NotAnswered::Busy }
}

/// Returns the refusal of a command that exceeds a client's limit. The last release without it is 0.1.0.
pub(crate) fn exceeded_limit(node: &Node, id: LinkId, limit: Limit) -> NotLogged {
    if has_feature_level(node, id, ACCESS) { NotLogged::Limit(limit) } else { NotLogged::Busy }
}

/// Returns the refusal of a command at a quota of the state. The last release without it is 0.1.1.
pub(crate) fn reached_quota(node: &Node, id: LinkId) -> NotLogged {
    // No client needs to know which quota it is.
    if has_feature_level(node, id, OPERATORS) { NotLogged::Limit(Limit::StateBytes) } else { NotLogged::Full }
}

fn has_feature_level(node: &Node, id: LinkId, level: u32) -> bool {
    node.links.link(id).is_some_and(|link| link.feature_level >= level)
}
