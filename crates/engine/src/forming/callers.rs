//! An empty server that a member has dialled forms no cluster (U1). Its own seeds may lag, and name only empty servers.

use core::time::Duration;

use atomix_protocol::{ClusterId, LinkId};

use super::Forming;
use crate::node::Node;
use crate::node::links::LinkStage;
use crate::node::membership::Membership;

/// Time for which a call counts. The caller repeats it much sooner.
const CALL_TIME: Duration = Duration::from_secs(10);

impl Forming {
    /// Notes the cluster of a server whose handshake this one has accepted. A name rules a neighbour out.
    pub(crate) fn note_handshake(&mut self, node: &Node, id: LinkId, cluster: Option<ClusterId>) {
        if node.options.cluster_name.is_some() {
            self.met_cluster = self.met_cluster.or(cluster);
        } else {
            self.note_caller(node, id, cluster);
        }
    }

    /// Notes the cluster of a server that has dialled this one. It may be a neighbour with a stale address, so it
    /// counts only while it goes on dialling.
    pub(crate) fn note_caller(&mut self, node: &Node, id: LinkId, cluster: Option<ClusterId>) {
        let is_from_server =
            node.links.link(id).is_some_and(|link| link.dialed.is_none() && link.origin.fits(None, None));
        if let (Some(cluster), Membership::Empty { .. }) = (cluster, &node.membership)
            && is_from_server
            && node.options.autopilot.is_some()
        {
            self.caller = Some((cluster, node.now + CALL_TIME));
        }
    }

    pub(crate) fn forget_caller(&mut self, node: &mut Node) {
        let is_over = self.caller.take_if(|(_, until)| *until <= node.now).is_some();
        if !is_over || !matches!(node.membership, Membership::Empty { outside_of: None }) {
            return;
        }
        // A member keeps a link that it no longer needs. If it still knows this address, it dials again.
        for id in node.links.ids() {
            if let Some(link) = node.links.link(id).filter(|link| link.dialed.is_none())
                && let LinkStage::Forming(hello) = &link.stage
                && let Some(cluster) = hello.cluster
            {
                self.caller = Some((cluster, node.now + CALL_TIME));
                node.close(id);
            }
        }
        self.discover(node);
    }

    /// Returns the cluster whose member has dialled this server.
    pub(super) fn called_by(&self) -> Option<ClusterId> {
        self.met_cluster.or(self.caller.map(|(cluster, _)| cluster))
    }
}
