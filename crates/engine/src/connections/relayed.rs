//! Accepts clients that another member relays (A8). Only a member may speak for a client, and the link then
//! has that client's rights and limits.

use atomix_protocol::handshake::{Hello, MAGIC, RefusalReason, Role};
use atomix_protocol::relay::{MOST_RELAYS, RelayFrame};
use atomix_protocol::{LinkId, Member, ServerId};
use bytes::Bytes;

use super::{identity, relay};
use crate::admission::origin::{Origin, TransportIdentity};
use crate::admission::{access, limits};
use crate::node::Node;
use crate::node::links::{LinkStage, RelayStage, Relayed};

/// Maximum length of name and address of an introduced client, together. A server's certificate may have
/// many names.
const ORIGIN_BYTES: usize = 16 << 10;

/// Takes the first frame of a server that wants to relay a client.
pub(super) fn on_hello(node: &mut Node, id: LinkId, hello: &Hello) {
    // A server without a cluster has nothing to protect, and closes the link when it gets a cluster.
    let is_server = node.links.link(id).is_some_and(|link| link.origin.fits(None, None));
    let by = match member_at(node, id, hello) {
        Ok(by) => Some(by),
        Err(_) if is_server && is_newcomer(&identity::hello(node, Role::Peer)) => None,
        Err(detail) => return node.refuse(id, RefusalReason::NotAMember, &detail),
    };
    if by.is_some() {
        node.release_connection(id);
    }
    node.links.set_stage(id, LinkStage::Relay(RelayStage::AwaitingIntroduction { by }));
    relay::send(node, id, &RelayFrame::Hello(identity::hello(node, Role::Peer)));
}

/// Returns whether a handshake is that of a server without a cluster.
pub(super) fn is_newcomer(hello: &Hello) -> bool {
    hello.magic == MAGIC && hello.role == Role::Peer && hello.cluster.is_none()
}

/// Replaces all that is known about the other end of a link, also the relay's own token, by what the relay
/// knows about its client. The client's handshake follows.
pub(super) fn on_introduction(node: &mut Node, id: LinkId, by: Option<ServerId>, bytes: &Bytes) {
    let Some(RelayFrame::Client(client)) = RelayFrame::decode(bytes) else {
        return node.reject(id, "the relay has not introduced its client".into());
    };
    let Some(link) = node.links.link_mut(id) else { return };
    // Any process can claim to be a member here, so a name would replace a token.
    let is_unproven = link.origin.transport_identity == TransportIdentity::Plain && client.peer.is_some();
    let length = client.remote.len() + client.peer.as_ref().map_or(0, String::len);
    if is_unproven || length > ORIGIN_BYTES || client.earlier_relays >= MOST_RELAYS {
        return node.refuse(id, RefusalReason::WrongRole, "the relay can't introduce such a client");
    }
    link.relayed = Some(Relayed { by, relays: client.earlier_relays + 1 });
    link.stage = LinkStage::Greeting;
    node.links.set_deadline(id, Some(node.now + node.options.handshake_timeout));
    limits::on_identified(node, id, Origin::new(client.peer.as_deref(), &client.remote));
    if let Some(token) = client.token {
        access::on_token(node, id, token);
    }
}

/// Closes a link unless a member has spoken for its client, and still is one.
pub(super) fn check_link(node: &mut Node, id: LinkId) {
    let by = match node.links.relay(id) {
        Some(RelayStage::AwaitingIntroduction { by }) => Some(by),
        _ => node.links.link(id).and_then(|link| link.relayed).map(|relayed| relayed.by),
    };
    if by.is_some_and(|by| by.and_then(|by| member(node, by)).is_none()) {
        node.close(id);
    }
}

/// Returns the member at the other end of a link between a relay and its destination.
///
/// It must be the process with which this server has a link for consensus. That link has settled which of two
/// processes with one identity counts.
pub(super) fn member_at(node: &Node, id: LinkId, hello: &Hello) -> Result<ServerId, String> {
    let cluster = node.configuration().map(|configuration| configuration.cluster);
    let is_of_cluster = hello.magic == MAGIC && hello.role == Role::Peer && hello.cluster == cluster;
    let record = hello.server.and_then(|server| member(node, server));
    let Some(server) = record.filter(|record| is_of_cluster && record.incarnation == hello.incarnation)
    else {
        return Err("the two servers are not members of one cluster".into());
    };
    let server = server.id;
    if let Some(detail) = access::certificate_mismatch(node, id, Role::Peer, Some(server), hello.incarnation)
    {
        return Err(detail);
    }
    let origin = node.links.link(id).map(|link| &link.origin).ok_or("the link has closed")?;
    let is_same_process = |known: LinkId| {
        // The names of a program's own transport have no roles, so only the member's own name counts.
        let has_same_name = node
            .links
            .link(known)
            .is_some_and(|known| known.origin.transport_identity == origin.transport_identity);
        let has_same_start = node.links.peer(known).is_some_and(|peer| peer.boot_nonce == hello.boot_nonce);
        has_same_start && (origin.has_role() || has_same_name)
    };
    if !node.peers.links_of(server).into_iter().any(is_same_process) {
        return Err(format!("that process is not connected as server {server}"));
    }
    Ok(server)
}

/// Returns the record of a member. A removal counts once it is committed, because it may be undone until
/// then.
pub(super) fn member(node: &Node, server: ServerId) -> Option<&Member> {
    let mut configurations = node.configuration().into_iter().chain(&node.roster.committed);
    configurations.find_map(|configuration| configuration.member(server))
}
