//! Copies of a directory that has an identity and no data, as in a machine image (I1).
//!
//! Such a directory has never voted, so it may take a new identity. It does so only when it learns of a twin,
//! because a first configuration may name it already.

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

/// Returns whether a member at another address has the identity of this server with seeds.
pub(super) fn has_duplicate_identity_in(node: &Node, configuration: &Configuration) -> bool {
    let record = node.own_record(configuration);
    node.options.autopilot.is_some()
        && record.is_some_and(|record| record.peer_address != node.options.address)
}

impl Forming {
    /// Gives a directory without data a new identity, unless this process has drawn the current one. Returns
    /// whether it did. All links are then closed.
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
