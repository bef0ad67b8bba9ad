//! Chooses rejections that clients from older releases can decode.
//!
//! Each function returns the current form of a rejection if the client supports it, and the closest older
//! form otherwise. A frame that has no older form needs no function here, because its sender checks the
//! connection's feature level and simply doesn't send it.

use atomix_protocol::LinkId;
use atomix_protocol::access::{Denial, Limit};
use atomix_protocol::client::{NotAnswered, NotLogged};
use atomix_protocol::handshake::{ACCESS, NON_MEMBERS, OPERATORS};

use crate::node::Node;

/// Returns the denial to send, or `None` if the client doesn't support denials (0.1.0). Clients up to 0.1.1
/// don't know [`Denial::NotAMember`], so they get `Denial::Forbidden` instead.
pub(crate) fn denial(node: &Node, id: LinkId, denial: Denial) -> Option<Denial> {
    if !has_feature_level(node, id, ACCESS) {
        None
    } else if denial == Denial::NotAMember && !has_feature_level(node, id, NON_MEMBERS) {
        Some(Denial::Forbidden)
    } else {
        Some(denial)
    }
}

/// Returns the rejection for a query that the client has no permission for. A 0.1.0 client gets `Busy`.
pub(crate) fn forbidden_query(node: &Node, id: LinkId) -> NotAnswered {
    if has_feature_level(node, id, ACCESS) { NotAnswered::Forbidden } else { NotAnswered::Busy }
}

/// Returns the rejection for a command that exceeds a per-client limit. A 0.1.0 client gets `Busy`.
pub(crate) fn exceeded_limit(node: &Node, id: LinkId, limit: Limit) -> NotLogged {
    if has_feature_level(node, id, ACCESS) { NotLogged::Limit(limit) } else { NotLogged::Busy }
}

/// Returns the rejection for a command when the state has reached a quota. Clients up to 0.1.1 get `Full`.
pub(crate) fn reached_quota(node: &Node, id: LinkId) -> NotLogged {
    // Both quotas are reported as `StateBytes`, because clients don't need to tell them apart.
    if has_feature_level(node, id, OPERATORS) { NotLogged::Limit(Limit::StateBytes) } else { NotLogged::Full }
}

fn has_feature_level(node: &Node, id: LinkId, level: u32) -> bool {
    node.links.link(id).is_some_and(|link| link.feature_level >= level)
}
