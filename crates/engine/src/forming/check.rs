//! Checks that a data directory in use belongs to the cluster of the listed servers. If they are another
//! cluster, the server stops.

use core::time::Duration;

use atomix_protocol::Address;

use super::{Forming, restored};
use crate::node::Node;
use crate::output::StopReason;

/// Maximum wait for the listed servers to report their cluster. It is well below the default session timeout,
/// so that a restart costs clients no locks.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

impl Forming {
    /// Starts the check, if the list names servers that the configuration does not. A server that is a
    /// majority by itself would lead at once, and serve the state of a wrong cluster. So it first waits for
    /// the answers (I2).
    pub(crate) fn check_cluster(&mut self, node: &mut Node) {
        let Some(configuration) = node.configuration() else { return };
        let known = |address: &Address| {
            *address == node.options.address
                || configuration.members.iter().any(|member| member.peer_address == *address)
        };
        // The name of the seeds may not have the other restored servers yet.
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

    /// Ends the check when the listed servers' cluster is known, or when the time is over.
    pub(crate) fn end_cluster_check(&mut self, node: &mut Node) {
        if self.awaits_listed {
            return self.lead_if_listed_are_empty(node);
        }
        let Some(until) = self.check_until else { return };
        let alone = node.is_majority_alone();
        // If other members are needed to elect a leader, an election shows that the cluster is right. They
        // get the whole time.
        let is_known = self.is_confirmed || (alone && node.peers.were_all_asked(&node.options));
        if node.now < until && !is_known {
            return;
        }
        self.check_until = None;
        self.stop_if_misplaced(node);
        // The check has delayed the election of a server that needs no other vote.
        if alone
            && let Some(raft) = &mut node.raft
            && raft.leader().is_none()
        {
            raft.campaign_at(node.now);
        }
    }

    /// Notes whether other members take part with this one. A server that is a majority by itself leads
    /// anywhere, which shows nothing.
    pub(crate) fn confirm_cluster(&mut self, node: &Node) {
        let is_led = node.raft.as_ref().is_some_and(|raft| raft.leader().is_some());
        if is_led && (!node.is_majority_alone() || node.peers.have_met_own()) {
            self.is_confirmed = true;
        }
    }

    /// The server at an address belongs to another cluster.
    pub(crate) fn met_foreign(&mut self, node: &mut Node, address: &Address) {
        node.peers.met_foreign(address);
        if self.is_restored_alone(node) {
            restored::stop_for_other_cluster(node, address, !self.awaits_listed);
        } else if self.check_until.is_none() {
            self.stop_if_misplaced(node);
        }
    }

    /// Stops this server if most of the other listed servers belong to another cluster, and none has ever
    /// belonged to this one. A single foreign server does not stop the others.
    fn stop_if_misplaced(&mut self, node: &mut Node) {
        self.confirm_cluster(node);
        // The other servers behind a shared address may be this one's. It can't lead without them, so it may
        // wait.
        let is_shared = |address| node.options.shared_addresses.contains(address);
        // While the other members are down, one stale address may be all that the seeds name.
        let may_be_stale = node.options.autopilot.is_some() && node.peers.foreign().count() == 1;
        let may_meet_own = !node.is_majority_alone() && (may_be_stale || node.peers.foreign().any(is_shared));
        if self.is_confirmed || may_meet_own || !node.peers.is_misplaced(&node.options) {
            return;
        }
        let (Some(configuration), Some(address)) = (node.configuration(), node.peers.foreign().next()) else {
            return;
        };
        let ours = configuration.cluster;
        let detail = format!("it belongs to cluster {ours}; the server at {address} belongs to another");
        node.stop(StopReason::ForeignCluster(detail));
    }
}
