//! What holds for all commands and queries that a link has sent together.

use atomix_protocol::{Index, LinkId, Sequence};

use crate::admission::limits;
use crate::disk;
use crate::node::Node;

/// The checks that the requests of one link need. Valid until the next entry is applied, or the next input is
/// taken.
pub(crate) struct Conditions {
    pub(crate) link: LinkId,
    /// Without rules, a client that may connect may do everything.
    pub(crate) has_rules: bool,
    /// Whether a limit applies to the client.
    pub(crate) has_limits: bool,
    /// See [`disk::refuses_for_full_disk`].
    pub(crate) is_disk_full: bool,
    /// The events and replies that the last command has acknowledged.
    pub(crate) acknowledged: Option<(Index, Sequence)>,
}

impl Conditions {
    pub(crate) fn of(node: &Node, link: LinkId) -> Self {
        Conditions {
            link,
            has_rules: node.rules().is_some(),
            has_limits: limits::has_limits(node, link),
            is_disk_full: disk::refuses_for_full_disk(node),
            acknowledged: None,
        }
    }
}
