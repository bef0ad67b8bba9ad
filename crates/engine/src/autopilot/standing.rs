//! Decides when a member may rely on addresses outside its configuration (U5).
//!
//! A clone of a cluster, made by copying its data directories, has the same cluster ID and the same server
//! identities. Unless the clusters have names, a handshake can't tell the clone from the original. With a few
//! exceptions, a member therefore dials its seeds, and acts on a rejection, only after it has failed to find
//! a leader among the members that it knows. A member that has had no leader for long enough is called
//! *stranded*.

use atomix_protocol::{Address, LocalTime};

use crate::connections::former_address;
use crate::forming::Forming;
use crate::node::Node;
use crate::node::membership::Membership;

/// How long a member that can reach a majority of the voters waits for a leader, as a multiple of the maximum
/// election timeout.
const ELECTIONS: u32 = 5;

/// Tracks the search for a leader on a server that started from seeds.
#[derive(Debug, Default)]
pub(crate) struct Standing {
    /// The time when this member lost its leader or its outgoing connection to the leader. `None` while it
    /// has both.
    searching_since: Option<LocalTime>,
    /// Whether this server currently skips its seeds and dials only members' addresses.
    pub(crate) skips_seeds: bool,
}

/// Records whether this server can reach a leader, and decides whether it should dial its seeds.
pub(crate) fn observe(node: &mut Node, forming: &Forming) {
    if node.options.autopilot.is_none() {
        return;
    }
    let is_member = matches!(node.membership, Membership::Member { .. });
    let is_leaderless = is_member && !has_leader(node);
    // Keep searching until this server has its own connection to the leader. If all servers changed
    // addresses, the leader may connect to this server first, and this server can then find the leader's new
    // address only through the seeds.
    let is_unreached = |leader| Some(leader) != node.server() && !node.peers.reaches(leader);
    let is_searching = is_member && node.known_leader().is_none_or(is_unreached);
    let since = &mut node.roster.standing.searching_since;
    *since = is_searching.then_some(since.unwrap_or(node.now));
    // A server that can elect itself must ask its seeds whether another cluster is already running (I2).
    let checks_cluster = (is_leaderless && node.is_majority_alone()) || forming.is_restored_alone(node);
    let skips_seeds = !checks_cluster && !needs_seeds(node);
    if core::mem::replace(&mut node.roster.standing.skips_seeds, skips_seeds) && !skips_seeds {
        node.update_targets();
    }
}

/// Returns whether this server is a member and knows a leader, which may be itself.
pub(super) fn has_leader(node: &Node) -> bool {
    matches!(node.membership, Membership::Member { .. }) && node.known_leader().is_some()
}

/// Returns whether this server and the voters that accepted its connections form a majority.
pub(super) fn reaches_majority(node: &Node) -> bool {
    let Some(raft) = &node.raft else { return false };
    raft.is_majority(|server| server == raft.server() || node.peers.reaches(server))
}

/// Returns whether this server has had no leader for too long. A non-member always counts as stranded.
pub(super) fn is_stranded(node: &Node) -> bool {
    !has_leader(node) && needs_seeds(node)
}

/// Returns whether this server isn't a member, or has been unable for too long to reach a leader at the
/// addresses in its configuration.
fn needs_seeds(node: &Node) -> bool {
    if !matches!(node.membership, Membership::Member { .. }) {
        return true;
    }
    let Some(since) = node.roster.standing.searching_since else { return false };
    let elections = if reaches_majority(node) { ELECTIONS } else { 1 };
    node.now.since(since) >= node.options.raft.election_timeout.1 * elections
}

/// Returns whether `address` belongs to a member in this server's configuration.
pub(super) fn is_members_address(node: &Node, address: &Address) -> bool {
    let mut members = node.configuration().into_iter().flat_map(|configuration| &configuration.members);
    members.any(|member| member.peer_address == *address)
}

/// Returns whether this server must stop after being rejected as a duplicate of another process.
///
/// `dialed` is the address that the rejection came from, or `None` if the other server opened the connection.
pub(crate) fn is_duplicate(node: &Node, dialed: Option<&Address>) -> bool {
    // A clone of a cluster's only voter elects itself, so waiting until it has no leader wouldn't work.
    // Unless another member has already accepted this server, it must stop immediately, or it would grant the
    // same locks as the original.
    if node.configuration().is_none() || (node.is_majority_alone() && !node.peers.have_met_own()) {
        return true;
    }
    // A clone's startup check (I7) can miss the original server if that server moved or is behind a firewall.
    // If a known member reports the duplicate, don't wait out the usual period without a leader, because the
    // clones could elect one in the meantime.
    let is_told_by_member = dialed.is_some_and(|address| is_members_address(node, address));
    if node.options.autopilot.is_none() || (former_address::recorded(node).is_some() && is_told_by_member) {
        return !has_leader(node);
    }
    // A clone made from old data may not know any current member, so it can't insist that the rejection come
    // from one. A clone runs at a different address than the original, though, so a server whose address
    // changed accepts the rejection from any address.
    let has_moved = !is_members_address(node, &node.options.address);
    is_stranded(node) && (has_moved || dialed.is_none_or(|address| is_members_address(node, address)))
}
