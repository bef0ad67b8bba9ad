//! Opening links, and finding those whose other end is dead.

use core::time::Duration;

use atomix_protocol::LinkId;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Refusal, RefusalReason, Role};

use super::{address_checks, former_address, identity, relay, survey};
use crate::admission::limits;
use crate::node::Node;
use crate::node::links::{LinkStage, RelayStage};
use crate::node::membership::Membership;
use crate::output::{Notice, Output};

/// Number of unanswered probes after which a link counts as dead.
const PROBES_UNANSWERED: u32 = 3;

/// Time of silence after which an accepted link counts as dead. The server that dialled it sends probes more
/// often.
const SILENCE: Duration = Duration::from_secs(10);

/// Dials the addresses whose pause is over.
pub(crate) fn dial_due(node: &mut Node) {
    let may_be_clone = former_address::is_asking(node);
    while let Some((address, target)) = node.peers.take_due(node.now) {
        if node.roster.standing.skips_seeds && !target.member {
            continue;
        }
        // All addresses are due again when the incarnation is durable, or the former address has shown no twin.
        if matches!(node.membership, Membership::Fresh) || may_be_clone {
            continue;
        }
        let link = node.links.next_id();
        target.link = Some(link);
        node.links.insert(link, Some(address.clone()), LinkStage::Dialing);
        node.push(Output::Dial(link, address));
    }
}

/// A dialled link is open. This end sends its handshake first.
pub(crate) fn on_dialed(node: &mut Node, id: LinkId) {
    let Some(link) = node.links.link_mut(id) else { return };
    match link.stage {
        LinkStage::Dialing => {}
        LinkStage::Surveying => return survey::on_dialed(node, id),
        LinkStage::CheckingAddress => return address_checks::on_dialed(node, id),
        LinkStage::CheckingFormerAddress => return former_address::on_dialed(node, id),
        LinkStage::Relay(RelayStage::Connecting { .. }) => return relay::on_dialed(node, id),
        _ => return,
    }
    link.stage = LinkStage::Greeting;
    node.links.set_deadline(id, Some(node.now + node.options.handshake_timeout));
    let hello = identity::hello(node, Role::Peer);
    node.send(id, &Frame::Hello(hello));
}

/// A client or another server has connected. The other end sends its handshake first.
pub(crate) fn on_accepted(node: &mut Node, id: LinkId) {
    if limits::is_full(node) {
        let refusal = Refusal { reason: RefusalReason::Busy, detail: limits::OVERLOADED.into() };
        node.send(id, &Frame::Refusal(refusal));
        node.push(Output::Close(id));
        return;
    }
    // Before its incarnation is durable, this server talks to no other one. The other end dials again.
    if matches!(node.membership, Membership::Fresh) {
        node.push(Output::Close(id));
        return;
    }
    node.links.insert(id, None, LinkStage::Greeting);
    node.links.set_deadline(id, Some(node.now + node.options.handshake_timeout));
}

/// Probes a dialled link, or closes it after too many unanswered probes. Hardly anything else comes back on
/// such a link, so only a probe shows that it is dead. Returns whether the link stays.
pub(crate) fn probe(node: &mut Node, id: LinkId) -> bool {
    let Some(link) = node.links.link_mut(id) else { return false };
    link.unanswered += 1;
    if link.unanswered > PROBES_UNANSWERED {
        give_up(node, id);
        return false;
    }
    let probe = node.peers.next_probe();
    node.send(id, &Frame::Ping(probe));
    true
}

/// Closes an accepted link if no frame has come since the last look. The other end sends probes. The look has
/// a fixed interval, so that a frame does not have to move a deadline.
pub(crate) fn watch(node: &mut Node, id: LinkId) {
    let Some(link) = node.links.link_mut(id) else { return };
    link.unanswered += 1;
    if link.unanswered > 1 {
        give_up(node, id);
    } else {
        node.links.set_deadline(id, Some(node.now + SILENCE));
    }
}

fn give_up(node: &mut Node, id: LinkId) {
    node.notice(Notice::Refused { link: id, detail: "the other end is silent".into() });
    node.close(id);
}
