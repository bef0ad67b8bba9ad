//! Facts that are computed once for a whole batch of commands and queries from one connection.

use atomix_protocol::{EntryNumber, LinkId, Sequence};

use crate::admission::limits;
use crate::disk;
use crate::node::Node;

/// Determines which checks a connection's requests need. The values are valid only until the engine applies
/// another entry or handles another input.
pub(crate) struct Conditions {
    pub(crate) link: LinkId,
    /// Whether there are any ACL rules. Without rules, a client that may connect may do everything.
    pub(crate) has_rules: bool,
    /// Whether any per-client limit applies to this client.
    pub(crate) has_limits: bool,
    /// See [`disk::refuses_for_full_disk`].
    pub(crate) is_disk_full: bool,
    /// The event and response acknowledgments from the previous command's header. If the next command repeats
    /// them, the leader doesn't process them again.
    pub(crate) acknowledged: Option<(EntryNumber, Sequence)>,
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
