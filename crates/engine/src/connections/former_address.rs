//! A member that starts at a new address first asks its recorded address for a twin (I7).
//!
//! Its directory has either moved or been copied. Copies of most voters would elect a leader, and that leader can
//! overwrite the log of an original. So until the answer is in, this server dials no member, accepts no handshake
//! and does not lead. The question is a handshake, which servers of all releases answer.

use core::time::Duration;

use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, RefusalReason, Role};
use atomix_protocol::nameplate::Nameplate;
use atomix_protocol::{Address, LinkId};
use bytes::Bytes;

use super::{identity, naming};
use crate::admission::limits::OVERLOADED;
use crate::forming::{Forming, REPEAT};
use crate::node::Node;
use crate::node::links::LinkStage;
use crate::output::{Output, StopReason};

/// The refusal of all handshakes while the question is open.
pub(super) const ASKING: &str = "this server has a new address, and is checking that no server with the same \
    identity is still running at the old one";
/// An election timeout that outlasts the question.
const NEVER: Duration = Duration::from_hours(100 * 365 * 24);

/// What this server knows of the address that its record had at the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FormerAddress {
    /// It is this server's address, or another name of it.
    #[default]
    Own,
    /// The question is open on this link.
    Asking(LinkId),
    /// The server there was overloaded. This link is dialled at its deadline.
    Pausing(LinkId),
    /// Neither this server nor a twin answers there.
    Left,
}

/// Returns the address in this server's record, if the server runs at another one.
pub(crate) fn recorded(node: &Node) -> Option<&Address> {
    let record = node.own_record(node.configuration()?)?;
    Some(&record.peer_address).filter(|address| **address != node.options.address)
}

/// Returns whether this server may still turn out to be a clone.
pub(crate) fn is_asking(node: &Node) -> bool {
    matches!(node.roster.former_address, FormerAddress::Asking(_) | FormerAddress::Pausing(_))
}

/// Returns whether this server has left its recorded address, and no leader has logged the new one yet.
pub(crate) fn is_moving(node: &Node) -> bool {
    node.roster.former_address != FormerAddress::Own && recorded(node).is_some()
}

/// Begins the question at the start of a member. Returns whether the member has a new address.
pub(crate) fn ask(node: &mut Node) -> bool {
    let Some(address) = recorded(node).cloned() else { return false };
    let id = new_link(node, address);
    dial(node, id);
    // Any other server needs links for an election.
    if node.is_majority_alone()
        && let Some(raft) = &mut node.raft
    {
        raft.campaign_at(node.now + NEVER);
    }
    true
}

fn new_link(node: &mut Node, address: Address) -> LinkId {
    let id = node.links.next_id();
    node.links.insert(id, Some(address), LinkStage::CheckingFormerAddress);
    id
}

fn dial(node: &mut Node, id: LinkId) {
    if let Some(address) = node.links.link(id).and_then(|link| link.dialed.clone()) {
        node.roster.former_address = FormerAddress::Asking(id);
        node.push(Output::Dial(id, address));
    }
}

pub(super) fn on_dialed(node: &mut Node, id: LinkId) {
    node.links.set_deadline(id, Some(node.now + node.options.handshake_timeout));
    // Without cluster and server id, no other member takes this process for the original, and the certificate need
    // not name the former address.
    let hello = Hello { cluster: None, server: None, ..identity::hello(node, Role::Peer) };
    node.send(id, &Frame::Hello(hello));
}

pub(crate) fn on_deadline(node: &mut Node, id: LinkId) {
    if node.roster.former_address == FormerAddress::Pausing(id) {
        dial(node, id);
    } else {
        node.close(id);
    }
}

/// Takes a frame from the recorded address. Only a server's refusal shows a twin.
pub(crate) fn on_answer(node: &mut Node, forming: &mut Forming, id: LinkId, bytes: &Bytes) {
    let link = node.links.link(id).filter(|link| link.origin.fits(None, None));
    let Some(address) = link.and_then(|link| link.dialed.clone()) else { return node.close(id) };
    if Nameplate::decode(bytes).is_some_and(|theirs| !naming::differs(node, &theirs)) {
        let ours = Nameplate { name: node.options.cluster_name.clone(), ..Nameplate::default() };
        return node.push(Output::Send(id, ours.encode()));
    }
    match Frame::decode_first(bytes) {
        Ok(Frame::Refusal(refusal)) if refusal.detail.ends_with(identity::DUPLICATE_IDENTITY) => {
            return node.stop(StopReason::DuplicateIdentity(format!(
                "this data directory is a copy of the server that runs at {address}; leave that server as it is. To run a second cluster from this copy, use `atomix restore` with a new directory, or set a different `cluster-name` on each side"
            )));
        }
        Ok(Frame::Refusal(refusal)) if refusal.detail == identity::THIS_SERVER => {
            take_part(node, forming, FormerAddress::Own);
        }
        Ok(Frame::Refusal(refusal))
            if refusal.reason == RefusalReason::Busy && refusal.detail.starts_with(OVERLOADED) =>
        {
            let next = new_link(node, address);
            node.links.set_deadline(next, Some(node.now + REPEAT));
            node.roster.former_address = FormerAddress::Pausing(next);
        }
        _ => {}
    }
    node.close(id);
}

/// Ends the question if its link has closed without showing a twin.
pub(crate) fn on_closed(node: &mut Node, forming: &mut Forming, id: LinkId) {
    if let FormerAddress::Asking(link) | FormerAddress::Pausing(link) = node.roster.former_address
        && link == id
    {
        take_part(node, forming, FormerAddress::Left);
    }
}

fn take_part(node: &mut Node, forming: &mut Forming, finding: FormerAddress) {
    node.roster.former_address = finding;
    if node.is_majority_alone()
        && let Some(raft) = &mut node.raft
    {
        raft.campaign_at(node.now);
    }
    node.update_targets();
    forming.check_cluster(node);
}
