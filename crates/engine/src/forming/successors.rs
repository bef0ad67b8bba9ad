//! The last voter invites the empty servers of its name while it waits for a successor (U3).
//!
//! A platform takes a server out of DNS when it asks it to stop, so the seeds of the new servers no longer name it.
//! Only a seed whose nameplate shows an empty server gets a handshake, because another one may be a copy (U5).

use atomix_protocol::autopilot::Message;
use atomix_protocol::nameplate::Nameplate;
use atomix_protocol::{Address, LinkId};

use crate::autopilot::departure;
use crate::node::Node;
use crate::node::links::LinkStage;
use crate::output::Output;

/// Returns whether this server looks for a successor. Without a name, an empty server may be another service's.
pub(crate) fn are_wanted(node: &Node) -> bool {
    node.options.cluster_name.is_some() && departure::awaits_successor(node)
}

/// Takes the nameplate of a seed. The first one of a possible successor opens a link, and later ones invite it.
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

/// Tells an empty server this one's address. It dials each server that has asked it, and joins the cluster there.
fn invite(node: &mut Node, id: LinkId, plate: &Nameplate) {
    if matches!(node.links.stage(id), Some(LinkStage::Forming(hello)) if Some(hello.boot_nonce) == plate.process)
    {
        node.send_autopilot(id, &Message::Discover(node.options.address.clone()));
    }
}
