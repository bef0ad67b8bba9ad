//! Opens connections, and detects those whose other end is dead.
//!
//! The server that dialed a connection sends pings on it, called *probes*, and expects responses. The server
//! that accepted the connection only checks that frames keep arriving.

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

/// The number of unanswered probes after which a dialed connection is considered dead.
const PROBES_UNANSWERED: u32 = 3;

/// How long an accepted connection must be silent before it can be considered dead. The server that dialed it
/// sends probes much more often.
const SILENCE: Duration = Duration::from_secs(10);

/// Dials the addresses whose backoff has elapsed.
pub(crate) fn dial_due(node: &mut Node) {
    let may_be_clone = former_address::is_asking(node);
    while let Some((address, target)) = node.peers.take_due(node.now) {
        if node.roster.standing.skips_seeds && !target.member {
            continue;
        }
        // Skipping an address is safe. All addresses become due again once the incarnation is durable, or
        // once the check of the former address finds no duplicate.
        if matches!(node.membership, Membership::Fresh) || may_be_clone {
            continue;
        }
        let link = node.links.next_id();
        target.link = Some(link);
        node.links.insert(link, Some(address.clone()), LinkStage::Dialing);
        node.push(Output::Dial(link, address));
    }
}

/// Handles a dialed connection that just opened. The dialing side sends the first frame.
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

/// Handles a new connection from a client or another server, which must send its handshake first.
pub(crate) fn on_accepted(node: &mut Node, id: LinkId) {
    if limits::is_full(node) {
        let refusal = Refusal { reason: RefusalReason::Busy, detail: limits::OVERLOADED.into() };
        node.send(id, &Frame::Refusal(refusal));
        node.push(Output::Close(id));
        return;
    }
    // This server must not talk to others until its incarnation is durable. The other end will redial.
    if matches!(node.membership, Membership::Fresh) {
        node.push(Output::Close(id));
        return;
    }
    node.links.insert(id, None, LinkStage::Greeting);
    node.links.set_deadline(id, Some(node.now + node.options.handshake_timeout));
}

/// Sends a probe on a dialed connection, or closes it after too many unanswered probes. Returns whether the
/// connection is still open.
///
/// Almost nothing else arrives on a dialed connection, so only a probe can reveal that it is dead.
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

/// Closes an accepted connection if no frame, not even a probe, arrived since the last check.
///
/// The check runs at a fixed interval, so that receiving a frame doesn't have to update a deadline.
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
