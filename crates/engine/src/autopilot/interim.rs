//! Lets a server that started from seeds keep passing readiness probes during a brief leader change.
//!
//! If readiness checks failed during every election, a load balancer would drop all instances of a service
//! simultaneously, even though their requests are only delayed. A server that is missing nothing but the next
//! leader therefore says so in its status. This period is called the *interim*.

use atomix_protocol::status::Status;

use super::arrival::Arrival;
use crate::node::Node;

/// The longest that a server keeps passing readiness probes during a leader change, as a multiple of the
/// maximum election timeout.
const ELECTIONS: u32 = 5;

/// Records the current term and time if this server has been ready and is keeping up with a leader.
pub(crate) fn observe(node: &mut Node) {
    if node.roster.arrival.has_been_ready() && keeps_up(node) {
        node.roster.kept_up = node.raft.as_ref().map(|raft| (raft.term(), node.now));
    }
}

fn keeps_up(node: &Node) -> bool {
    node.known_leader().is_some() && (node.lag.is_caught_up || node.roster.arrival == Arrival::WithoutCopy)
}

/// Returns the status notice that says a leader change is in progress, if this server recently lost its
/// leader and can reach enough voters to elect another.
pub(crate) fn notice(node: &Node) -> Option<String> {
    let (term, at) = node.roster.kept_up.filter(|_| !keeps_up(node))?;
    let raft = node.raft.as_ref()?;
    let has_lost_leader = node.known_leader().is_none() || raft.term() != term;
    let is_recent = node.now.since(at) < node.options.raft.election_timeout.1 * ELECTIONS;
    let can_elect = raft.is_majority(|server| server == raft.server() || node.peers.reaches(server));
    (has_lost_leader && is_recent && can_elect).then(|| Status::LEADER_CHANGES.into())
}
