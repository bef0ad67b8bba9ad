//! Tracks clients' spare connections, which may use only capacity that no active connection needs (S18).

use std::collections::BTreeSet;
use std::sync::Arc;

use atomix_protocol::LinkId;

use crate::admission::limits;
use crate::leader::Leader;
use crate::node::Node;

/// The connections that clients marked as spares.
#[derive(Debug, Default)]
pub(crate) struct Spares {
    /// The connections that were marked as spares, sorted by account. A session may have attached to one of
    /// them since it was marked.
    marked: BTreeSet<(Arc<str>, LinkId)>,
    /// The first link ID that was assigned after the TLS files last changed. Connections with lower IDs were
    /// accepted with older certificates or CAs.
    first_trusted: u64,
}

impl Spares {
    pub(crate) fn ids(&self) -> impl Iterator<Item = LinkId> {
        self.marked.iter().map(|(_, id)| *id)
    }

    pub(crate) fn forget(&mut self, account: Arc<str>, id: LinkId) {
        self.marked.remove(&(account, id));
    }
}

/// Handles the frame with which a client marks its connection as a spare.
pub(crate) fn on_mark(node: &mut Node, leader: Option<&mut Leader>, id: LinkId) {
    keep_or_close(node, id);
    if let Some(leader) = leader {
        leader.on_spare(id);
    }
}

/// Keeps a connection as a spare if there is capacity and it was accepted with the current TLS files.
/// Otherwise, closes it if it is idle.
pub(crate) fn keep_or_close(node: &mut Node, id: LinkId) {
    if id.0 >= node.links.spares.first_trusted && limits::has_capacity_for_spare(node, id) {
        let account = node.account_of(id);
        node.links.spares.marked.insert((account, id));
    } else if is_idle(node, id) {
        node.close(id);
    }
}

/// Closes one idle spare connection of `account`, or of any account if that is `None`. Returns whether it
/// found one.
pub(crate) fn close_one(node: &mut Node, account: Option<&Arc<str>>) -> bool {
    loop {
        let marked = &mut node.links.spares.marked;
        let next = match account {
            Some(account) => {
                marked.range((account.clone(), LinkId(0))..).next().filter(|(of, _)| of == account)
            }
            None => marked.first(),
        };
        let Some(spare) = next.cloned() else { return false };
        marked.remove(&spare);
        if is_idle(node, spare.1) {
            node.close(spare.1);
            return true;
        }
    }
}

/// Closes all spare connections after this server's TLS files changed, because it may no longer trust those
/// clients' certificates. Connections from before the change can't become spares either.
pub(crate) fn on_new_credentials(node: &mut Node) {
    node.links.spares.first_trusted = node.links.next_id().0;
    while close_one(node, None) {}
}

/// Returns whether a client connection is open and has neither a session nor a parked request.
pub(crate) fn is_idle(node: &Node, id: LinkId) -> bool {
    let client = node.links.client(id);
    client.is_some_and(|client| {
        client.session.is_none() && client.reads_as.is_none() && client.parked.is_none()
    })
}
