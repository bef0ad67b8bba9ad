//! Checks that an existing data directory belongs to the same cluster as the listed servers, and stops this
//! server if it doesn't (I2).

use core::time::Duration;

use atomix_protocol::Address;

use super::{Forming, restored};
use crate::node::Node;
use crate::output::StopReason;

/// How long to wait for the listed servers to report their cluster. This is well below the default session
/// timeout, so that clients don't lose their locks during a restart.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

impl Forming {
    /// Starts the check if the list includes servers that aren't in the configuration (I2).
    ///
    /// A server that can elect itself would otherwise become the leader immediately and might serve another
    /// cluster's state, so its election is delayed until the responses arrive.
    pub(crate) fn check_cluster(&mut self, node: &mut Node) {
        let Some(configuration) = node.configuration() else { return };
        let known = |address: &Address| {
            *address == node.options.address
                || configuration.members.iter().any(|member| member.peer_address == *address)
        };
        // The seeds' DNS name may not resolve to other restored servers yet, so a restored server that
        // started from seeds always runs the check.
        let may_lack_seeds = node.options.autopilot.is_some() && self.is_restored_alone(node);
        if !may_lack_seeds && node.options.bootstrap.iter().chain(&node.options.join).all(known) {
            return;
        }
        self.check_until = Some(node.now + CHECK_TIMEOUT);
        if node.is_majority_alone()
            && let Some(raft) = &mut node.raft
        {
            raft.campaign_at(node.now + CHECK_TIMEOUT);
        }
        self.await_listed_if_restored(node);
    }

    /// Finishes the check once its result is known or it times out.
    pub(crate) fn end_cluster_check(&mut self, node: &mut Node) {
        if self.awaits_listed {
            return self.lead_if_listed_are_empty(node);
        }
        let Some(until) = self.check_until else { return };
        let alone = node.is_majority_alone();
        // A server that can't elect itself waits for the full timeout, unless a successful election first
        // proves that it is in the right cluster.
        let is_known = self.is_confirmed || (alone && node.peers.were_all_asked(&node.options));
        if node.now < until && !is_known {
            return;
        }
        self.check_until = None;
        self.stop_if_misplaced(node);
        // Start the election that `check_cluster` delayed.
        if alone
            && let Some(raft) = &mut node.raft
            && raft.leader().is_none()
        {
            raft.campaign_at(node.now);
        }
    }

    /// Records that this server's data directory is in the right cluster, once the server knows of a leader.
    ///
    /// A server that can elect itself has a leader even in the wrong cluster, so it must also have received a
    /// response from another member of its own cluster.
    pub(crate) fn confirm_cluster(&mut self, node: &Node) {
        let is_led = node.raft.as_ref().is_some_and(|raft| raft.leader().is_some());
        if is_led && (!node.is_majority_alone() || node.peers.have_met_own()) {
            self.is_confirmed = true;
        }
    }

    /// Handles the discovery that the server at `address` belongs to another cluster.
    pub(crate) fn met_foreign(&mut self, node: &mut Node, address: &Address) {
        node.peers.met_foreign(address);
        if self.is_restored_alone(node) {
            restored::stop_for_other_cluster(node, address, !self.awaits_listed);
        } else if self.check_until.is_none() {
            self.stop_if_misplaced(node);
        }
    }

    /// Stops this server if most of the other listed servers belong to another cluster and none was ever seen
    /// in this one. A single server from another cluster therefore can't stop the rest.
    fn stop_if_misplaced(&mut self, node: &mut Node) {
        self.confirm_cluster(node);
        // If an address resolves to several servers, the others may belong to this server's cluster. Waiting
        // for them is safe as long as this server can't elect itself.
        let is_shared = |address| node.options.shared_addresses.contains(address);
        // While the other members are down, the seeds may resolve only to a single stale address that now
        // belongs to another cluster.
        let may_be_stale = node.options.autopilot.is_some() && node.peers.foreign().count() == 1;
        let may_meet_own = !node.is_majority_alone() && (may_be_stale || node.peers.foreign().any(is_shared));
        if self.is_confirmed || may_meet_own || !node.peers.is_misplaced(&node.options) {
            return;
        }
        let (Some(configuration), Some(address)) = (node.configuration(), node.peers.foreign().next()) else {
            return;
        };
        let ours = configuration.cluster;
        let detail =
            format!("it belongs to cluster {ours}, but the server at {address} belongs to another cluster");
        node.stop(StopReason::ForeignCluster(detail));
    }
}
