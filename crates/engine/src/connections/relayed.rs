//! Accepts clients that another member relays to this server (A8).
//!
//! The relay first *introduces* its client by sending the client's name, address and token. From then on, the
//! connection has that client's permissions and limits. Only a member may introduce a client, unless this
//! server has no cluster yet.

use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, MAGIC, RefusalReason, Role};
use atomix_protocol::relay::MOST_RELAYS;
use atomix_protocol::{LinkId, Member, ServerId};
use bytes::Bytes;

use super::{identity, old_peers};
use crate::admission::origin::{Origin, TransportIdentity};
use crate::admission::{access, limits};
use crate::node::Node;
use crate::node::links::{LinkStage, RelayStage, Relayed};

/// The maximum combined length of an introduced client's name and address. This is generous because a
/// server's certificate can contain many names.
const ORIGIN_BYTES: usize = 16 << 10;

/// Handles the handshake of a server that wants to relay a client to this one.
pub(super) fn on_hello(node: &mut Node, id: LinkId, hello: &Hello) {
    if hello.is_too_old() {
        return old_peers::refuse(node, id, hello);
    }
    // A server without a cluster accepts any server as a relay. It has nothing to protect yet, and closes the
    // connection when it joins a cluster.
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
    node.send(id, &Frame::RelayHello(identity::hello(node, Role::Peer)));
}

/// Returns whether a handshake comes from a server without a cluster.
pub(super) fn is_newcomer(hello: &Hello) -> bool {
    hello.magic == MAGIC && hello.role == Role::Peer && hello.cluster.is_none()
}

/// Handles a relay's introduction of its client, which the client's handshake will follow.
///
/// The client's details replace everything that was known about the other end of the connection, including
/// the relay's own token.
pub(super) fn on_introduction(node: &mut Node, id: LinkId, by: Option<ServerId>, bytes: &Bytes) {
    let Ok(Frame::RelayedClient(client)) = Frame::decode(bytes) else {
        return node.reject(id, "the relay did not identify its client".into());
    };
    let Some(link) = node.links.link_mut(id) else { return };
    // Without TLS, any process can claim to be a member. Accepting a name from it would bypass the need for a
    // token.
    let is_unproven = link.origin.transport_identity == TransportIdentity::Plain && client.peer.is_some();
    let length = client.remote.len() + client.peer.as_ref().map_or(0, String::len);
    if is_unproven || length > ORIGIN_BYTES || client.earlier_relays >= MOST_RELAYS {
        return node.refuse(id, RefusalReason::WrongRole, "the relay is not allowed to forward this client");
    }
    link.relayed = Some(Relayed { by, relays: client.earlier_relays + 1 });
    link.stage = LinkStage::Greeting;
    node.links.set_deadline(id, Some(node.now + node.options.handshake_timeout));
    limits::on_identified(node, id, Origin::new(client.peer.as_deref(), &client.remote));
    if let Some(token) = client.token {
        access::on_token(node, id, token);
    }
}

/// Closes a relayed connection unless its relay is a current member. Has no effect on other connections.
pub(super) fn check_link(node: &mut Node, id: LinkId) {
    let by = match node.links.relay(id) {
        Some(RelayStage::AwaitingIntroduction { by }) => Some(by),
        _ => node.links.link(id).and_then(|link| link.relayed).map(|relayed| relayed.by),
    };
    if by.is_some_and(|by| by.and_then(|by| member(node, by)).is_none()) {
        node.close(id);
    }
}

/// Identifies the member at the other end of a connection between a relay and its destination.
///
/// The other end must be the same process that this server exchanges Raft messages with. That connection's
/// handshake already decided which process is the member if two share an identity.
pub(super) fn member_at(node: &Node, id: LinkId, hello: &Hello) -> Result<ServerId, String> {
    let cluster = node.configuration().map(|configuration| configuration.cluster);
    let is_of_cluster = hello.magic == MAGIC && hello.role == Role::Peer && hello.cluster == cluster;
    let record = hello.server.and_then(|server| member(node, server));
    let Some(server) = record.filter(|record| is_of_cluster && record.incarnation == hello.incarnation)
    else {
        return Err("the two servers are not members of the same cluster".into());
    };
    let server = server.id;
    if let Some(detail) = access::certificate_mismatch(node, id, Role::Peer, Some(server), hello.incarnation)
    {
        return Err(detail);
    }
    let origin = node.links.link(id).map(|link| &link.origin).ok_or("the link has closed")?;
    let is_same_process = |known: LinkId| {
        // Names from a custom transport don't distinguish servers from clients, so the name must match the
        // one on the member's Raft connection.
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

/// Returns a member's record. A member counts as removed only once its removal is committed, because the
/// removal could be rolled back until then.
pub(super) fn member(node: &Node, server: ServerId) -> Option<&Member> {
    let mut configurations = node.configuration().into_iter().chain(&node.roster.committed);
    configurations.find_map(|configuration| configuration.member(server))
}
