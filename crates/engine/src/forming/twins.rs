//! Handles servers that start from copies of the same empty data directory, for example from a machine image,
//! and therefore have the same identity (I1).
//!
//! Servers that started from such copies are *twins*. An empty directory has never voted, so it can safely
//! take a new identity. It does so only after it learns of a twin, because the cluster's first configuration
//! may already list its current identity.

use atomix_protocol::handshake::{Hello, Role};
use atomix_protocol::{Configuration, Identity, WriteBatch};

use super::Forming;
use crate::node::Node;
use crate::node::membership::Membership;
use crate::output::Notice;

/// Returns whether a handshake comes from another process with this server's identity.
pub(crate) fn shares_our_identity(node: &Node, hello: &Hello) -> bool {
    hello.role == Role::Peer
        && hello.incarnation == node.identity.incarnation
        && hello.boot_nonce != node.options.boot_nonce
}

/// Returns whether this server started from seeds and `configuration` lists its identity at a different
/// address.
pub(super) fn has_duplicate_identity_in(node: &Node, configuration: &Configuration) -> bool {
    let record = node.own_record(configuration);
    node.options.autopilot.is_some()
        && record.is_some_and(|record| record.peer_address != node.options.address)
}

impl Forming {
    /// Gives an empty data directory a new identity and closes all connections. Returns `false` and does
    /// nothing if the directory isn't empty, or if this process chose the current identity itself.
    pub(crate) fn renew_identity(&mut self, node: &mut Node) -> bool {
        let Membership::Empty { outside_of } = node.membership else { return false };
        if node.identity.incarnation == node.options.fresh_incarnation {
            return false;
        }
        self.met_cluster = self.met_cluster.or(outside_of);
        for id in node.links.ids() {
            node.close(id);
        }
        node.membership = Membership::Fresh;
        node.notice(Notice::NewIdentity);
        write_identity(node);
        true
    }
}

pub(super) fn write_identity(node: &mut Node) {
    node.identity = Identity { incarnation: node.options.fresh_incarnation };
    let batch = WriteBatch { identity: Some(node.identity), ..WriteBatch::default() };
    node.write_own(batch);
}
