//! Keeps an empty server from forming a cluster after a member of an existing cluster dialed it (U1).
//!
//! The empty server's own seeds may be out of date and lead only to other empty servers. The member that
//! dialed it is called the *caller*.

use core::time::Duration;

use atomix_protocol::{ClusterId, LinkId};

use super::Forming;
use crate::node::Node;
use crate::node::links::LinkStage;
use crate::node::membership::Membership;

/// How long a member's connection attempt prevents a new cluster. The member redials much sooner than this.
const CALL_TIME: Duration = Duration::from_secs(10);

impl Forming {
    /// Records which cluster another server belongs to, after accepting its handshake. If this server has a
    /// cluster name, the other server can't be from an unrelated cluster, so the record doesn't expire.
    pub(crate) fn note_handshake(&mut self, node: &Node, id: LinkId, cluster: Option<ClusterId>) {
        if node.options.cluster_name.is_some() {
            self.note_cluster(cluster);
        } else {
            self.note_caller(node, id, cluster);
        }
    }

    /// Records that a cluster exists, which permanently keeps this process from forming a new one.
    pub(crate) fn note_cluster(&mut self, cluster: Option<ClusterId>) {
        self.met_cluster = self.met_cluster.or(cluster);
    }

    /// Records the cluster of a seed that was rejected as too old. The record doesn't expire, because a
    /// server that isn't ready can disappear from the seeds' DNS name.
    pub(crate) fn note_old_seed(&mut self, cluster: Option<ClusterId>) {
        self.old_cluster = self.old_cluster.or(cluster);
    }

    /// Records the cluster of a server that dialed this one. The caller may belong to an unrelated cluster
    /// and be using a stale address, so the record expires unless the caller keeps dialing.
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

    /// Forgets the cluster that dialed this server once that record has expired, and tries again to form a
    /// cluster.
    pub(crate) fn forget_caller(&mut self, node: &mut Node) {
        let is_over = self.caller.take_if(|(_, until)| *until <= node.now).is_some();
        if !is_over || !matches!(node.membership, Membership::Empty { outside_of: None }) {
            return;
        }
        // An open connection doesn't prove that the member still wants this server, because members keep
        // connections that they no longer need. Close the connection and wait once more. If the member still
        // knows this address, it will redial.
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

    /// Returns the existing cluster that keeps this server from forming a new one, usually because a member
    /// dialed it.
    pub(super) fn called_by(&self) -> Option<ClusterId> {
        self.met_cluster.or(self.old_cluster).or(self.caller.map(|(cluster, _)| cluster))
    }
}
