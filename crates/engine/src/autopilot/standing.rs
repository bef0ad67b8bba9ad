//! Whether this server's own cluster still works with it, and so how far it relies on other addresses (U5).
//!
//! A cluster that was made from copies of the data directories has the same cluster id and the same identities. Without
//! names, no handshake tells it from this server's own cluster. So a member turns to its seeds, and believes a refusal,
//! only after its own members have failed it.

use atomix_protocol::{Address, LocalTime};

use crate::connections::former_address;
use crate::forming::Forming;
use crate::node::Node;
use crate::node::membership::Membership;

/// Wait for a leader while a majority of the voters is reached: a multiple of the maximum election timeout.
const ELECTIONS: u32 = 5;

/// What a server that has started from seeds remembers of its leader.
#[derive(Debug, Default)]
pub(crate) struct Standing {
    /// Since when this member has had no leader, or no link of its own to the leader.
    searching_since: Option<LocalTime>,
    /// Whether this server dials only the addresses of members.
    pub(crate) skips_seeds: bool,
}

/// Notes whether this server has a leader, and decides whether it dials its seeds.
pub(crate) fn observe(node: &mut Node, forming: &Forming) {
    if node.options.autopilot.is_none() {
        return;
    }
    let is_member = matches!(node.membership, Membership::Member { .. });
    let is_leaderless = is_member && !has_leader(node);
    // After all servers have moved, the leader may find this one first. Only the seeds have the leader's address.
    let is_unreached = |leader| Some(leader) != node.server() && !node.peers.reaches(leader);
    let is_searching = is_member && node.known_leader().is_none_or(is_unreached);
    let since = &mut node.roster.standing.searching_since;
    *since = is_searching.then_some(since.unwrap_or(node.now));
    // A server that needs no other vote must find out whether it has started beside another cluster.
    let checks_cluster = (is_leaderless && node.is_majority_alone()) || forming.is_restored_alone(node);
    let skips_seeds = !checks_cluster && !needs_seeds(node);
    if core::mem::replace(&mut node.roster.standing.skips_seeds, skips_seeds) && !skips_seeds {
        node.update_targets();
    }
}

/// Returns whether this member leads, or follows a leader.
pub(super) fn has_leader(node: &Node) -> bool {
    matches!(node.membership, Membership::Member { .. }) && node.known_leader().is_some()
}

/// Returns whether the voters that accept this server are a majority, together with its own vote.
pub(super) fn reaches_majority(node: &Node) -> bool {
    let Some(raft) = &node.raft else { return false };
    raft.is_majority(|server| server == raft.server() || node.peers.reaches(server))
}

/// Returns whether this server is no member, or its own members have had their time to give it a leader.
pub(super) fn is_stranded(node: &Node) -> bool {
    !has_leader(node) && needs_seeds(node)
}

/// Returns whether this server is no member, or the addresses of its members have not led it to a leader in time.
fn needs_seeds(node: &Node) -> bool {
    if !matches!(node.membership, Membership::Member { .. }) {
        return true;
    }
    let Some(since) = node.roster.standing.searching_since else { return false };
    let elections = if reaches_majority(node) { ELECTIONS } else { 1 };
    node.now.since(since) >= node.options.raft.election_timeout.1 * elections
}

/// Returns whether this server's configuration names an address.
pub(super) fn is_members_address(node: &Node, address: &Address) -> bool {
    let mut members = node.configuration().into_iter().flat_map(|configuration| &configuration.members);
    members.any(|member| member.peer_address == *address)
}

/// Returns whether this server must stop, after a refusal that reports another process with its identity. `dialed`
/// is `None` if a member has opened the link.
pub(crate) fn is_duplicate(node: &Node, dialed: Option<&Address>) -> bool {
    // The copy of an only voter elects itself, and would grant the same locks as its original.
    if node.configuration().is_none() || (node.is_majority_alone() && !node.peers.have_met_own()) {
        return true;
    }
    // A clone may miss its original, which has moved or is behind a firewall. It must not wait for other clones then.
    let is_told_by_member = dialed.is_some_and(|address| is_members_address(node, address));
    if node.options.autopilot.is_none() || (former_address::recorded(node).is_some() && is_told_by_member) {
        return !has_leader(node);
    }
    // An old copy may know none of the current members, but it does not run at the address of its original.
    let has_moved = !is_members_address(node, &node.options.address);
    is_stranded(node) && (has_moved || dialed.is_none_or(|address| is_members_address(node, address)))
}
