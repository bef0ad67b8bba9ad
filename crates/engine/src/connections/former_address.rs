//! Checks whether a member that starts at a new address is a clone (I7).
//!
//! The member's data directory was either moved or copied. Copies of a majority of the voters could elect a
//! leader, which could then overwrite an original's log. The member therefore first contacts its recorded
//! address to see whether a process with the same identity is still running there. Until the check finishes,
//! it doesn't dial other members, accept handshakes or become the leader.
//!
//! The check uses a handshake, because servers of all releases respond to one.
//!
//! A clone passes the check if the original is unreachable, if the clone advertises the original's address,
//! or if a restored original has no recorded address yet. Only different names for both clusters keep them
//! apart then. One name isn't enough, because a server without a name is accepted, so that operators can add
//! a name in a rolling restart.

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

/// The rejection message for otherwise valid handshakes that arrive during the check.
pub(super) const ASKING: &str = "this server has a new address, and is checking that no server with the same \
    identity is still running at the old one";
/// A delay long enough to postpone an election until the check finishes.
const NEVER: Duration = Duration::from_hours(100 * 365 * 24);

/// What this server knows about the address that the configuration recorded for it at startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FormerAddress {
    /// The recorded address is this server's current address, or an alias for it.
    #[default]
    Own,
    /// The check is in progress on this connection.
    Asking(LinkId),
    /// The server at the recorded address was overloaded. The check is retried on this connection once the
    /// connection's deadline passes.
    Pausing(LinkId),
    /// Neither this server nor a duplicate of it responded at the recorded address.
    Left,
}

/// Returns this server's recorded address if it differs from the one that the server now uses.
pub(crate) fn recorded(node: &Node) -> Option<&Address> {
    let record = node.own_record(node.configuration()?)?;
    Some(&record.peer_address).filter(|address| **address != node.options.address)
}

/// Returns whether the check is still in progress, so that this server may yet turn out to be a clone.
pub(crate) fn is_asking(node: &Node) -> bool {
    matches!(node.roster.former_address, FormerAddress::Asking(_) | FormerAddress::Pausing(_))
}

/// Returns whether this server has left its recorded address and no leader has recorded the new one yet.
pub(crate) fn is_moving(node: &Node) -> bool {
    node.roster.former_address != FormerAddress::Own && recorded(node).is_some()
}

/// Starts the check if this member started at a new address. Returns whether it did.
pub(crate) fn ask(node: &mut Node) -> bool {
    let Some(address) = recorded(node).cloned() else { return false };
    let id = new_link(node, address);
    dial(node, id);
    // Postpone the election until the check finishes. This is needed only on a server that can elect itself,
    // because any other server can't win an election without connections.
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
    // Omit the cluster ID and the server ID. Another member may be using our former address by now, and it
    // could mistake us for the original server if we sent them. Sending them would also require our
    // certificate to be valid for the former address.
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

/// Handles a frame from the recorded address. Only a server's rejection of this identity as a duplicate
/// proves that this server is a clone.
pub(crate) fn on_answer(node: &mut Node, forming: &mut Forming, id: LinkId, bytes: &Bytes) {
    let link = node.links.link(id).filter(|link| link.origin.fits(None, None));
    let Some(address) = link.and_then(|link| link.dialed.clone()) else { return node.close(id) };
    match Frame::decode_first(bytes) {
        Ok(Frame::Nameplate(theirs)) if !naming::differs(node, &theirs) => {
            let ours = Nameplate { name: node.options.cluster_name.clone(), ..Nameplate::default() };
            return node.send(id, &Frame::Nameplate(ours));
        }
        Ok(Frame::Refusal(refusal)) if refusal.detail.ends_with(identity::DUPLICATE_IDENTITY) => {
            return node.stop(StopReason::DuplicateIdentity(format!(
                "this data directory is a copy of the server that is running at {address}. Leave that \
                 server alone. To run a second cluster from this copy, use `atomix restore` with a new \
                 directory, or set a different `cluster-name` on each side"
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

/// Finishes the check if its connection closed without finding a duplicate.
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
