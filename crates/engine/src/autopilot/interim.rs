//! The time between two leaders, at a server that has started from seeds.
//!
//! A load balancer would drop all instances of a service at once if their probes failed in each election. Calls
//! only wait meanwhile, so the status marks a server that lacks nothing but the next leader.

use atomix_protocol::status::Status;

use super::arrival::Arrival;
use crate::node::Node;

/// Maximum length of an interim: a multiple of the maximum election timeout.
const ELECTIONS: u32 = 5;

/// Notes the term and the time while this server keeps up with a leader.
pub(crate) fn observe(node: &mut Node) {
    if node.roster.arrival.has_been_ready() && keeps_up(node) {
        node.roster.kept_up = node.raft.as_ref().map(|raft| (raft.term(), node.now));
    }
}

fn keeps_up(node: &Node) -> bool {
    node.known_leader().is_some() && (node.lag.is_caught_up || node.roster.arrival == Arrival::WithoutCopy)
}

/// Returns a notice if this server has just lost its leader, and reaches enough voters for another one.
pub(crate) fn notice(node: &Node) -> Option<String> {
    let (term, at) = node.roster.kept_up.filter(|_| !keeps_up(node))?;
    let raft = node.raft.as_ref()?;
    let has_lost_leader = node.known_leader().is_none() || raft.term() != term;
    let is_recent = node.now.since(at) < node.options.raft.election_timeout.1 * ELECTIONS;
    let can_elect = raft.is_majority(|server| server == raft.server() || node.peers.reaches(server));
    (has_lost_leader && is_recent && can_elect).then(|| Status::LEADER_CHANGES.into())
}
