//! When the last voter is stopping, finds a successor for it by inviting empty servers that have the same
//! cluster name (U3).
//!
//! A platform removes a server from DNS when it asks that server to stop, so new servers can't find it
//! through their seeds. The stopping server contacts them instead. It sends a handshake only to a seed whose
//! nameplate shows an empty server, because any other seed may belong to a clone of the cluster (U5).
//!
//! If enough new servers start before the stopping voter's next DNS lookup, they form a new, empty cluster.
//! The `expect-cluster` setting prevents this.

use atomix_protocol::autopilot::Message;
use atomix_protocol::nameplate::Nameplate;
use atomix_protocol::{Address, LinkId};

use crate::autopilot::departure;
use crate::node::Node;
use crate::node::links::LinkStage;
use crate::output::Output;

/// Returns whether this server should look for a successor. This requires a cluster name, because an empty
/// server could otherwise belong to an unrelated service.
pub(crate) fn are_wanted(node: &Node) -> bool {
    node.options.cluster_name.is_some() && departure::awaits_successor(node)
}

/// Handles a seed's nameplate. If the seed is a possible successor, connects to it, or invites it if there is
/// already a connection.
pub(crate) fn on_nameplate(node: &mut Node, seed: &Address, plate: &Nameplate) {
    let is_successor = plate.cluster.is_none() && plate.name == node.options.cluster_name;
    if !is_successor || !are_wanted(node) {
        return;
    }
    let Some(target) = node.peers.targets.get_mut(seed) else { return };
    let is_dialled_anyway = target.member || !node.roster.standing.skips_seeds;
    if let Some(link) = target.link {
        invite(node, link, plate);
    } else if !is_dialled_anyway {
        let link = node.links.next_id();
        target.link = Some(link);
        node.links.insert(link, Some(seed.clone()), LinkStage::Dialing);
        node.push(Output::Dial(link, seed.clone()));
    }
}

/// Sends this server's address to an empty server as a discovery request. An empty server dials every server
/// that queries it, so it will find this cluster and join.
fn invite(node: &mut Node, id: LinkId, plate: &Nameplate) {
    if matches!(node.links.stage(id), Some(LinkStage::Forming(hello)) if Some(hello.boot_nonce) == plate.process)
    {
        node.send_autopilot(id, Message::Discover(node.options.address.clone()));
    }
}
