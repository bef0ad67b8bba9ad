//! A reserve member has no state, and so knows no tokens. It asks a voter before it admits a client with one
//! (A8): it begins a relay, and shows the client's handshake to the voter.

use atomix_protocol::LinkId;
use atomix_protocol::client::ClientResponse;
use atomix_protocol::codec::Frame;
use bytes::Bytes;

use super::{handshake, relay};
use crate::admission::origin::TransportIdentity;
use crate::node::Node;
use crate::output::Output;

/// Returns whether only a voter can decide about the client at a link.
pub(super) fn is_needed(node: &Node, id: LinkId) -> bool {
    let Some(origin) = node.links.link(id).map(|link| &link.origin) else { return false };
    let depends_on_token = matches!(origin.token, Some((_, None)))
        && !matches!(origin.transport_identity, TransportIdentity::Server(_));
    depends_on_token && relay::is_reserve(node) && node.rules().is_none()
}

/// Takes the voter's answer to the client's handshake.
pub(super) fn on_verdict(node: &mut Node, call: LinkId, client: LinkId, bytes: &Bytes) {
    match (Frame::decode(bytes), node.links.link_mut(client)) {
        (Ok(Frame::Hello(_)), Some(link)) => {
            // The voter does not tell the name. No rule has the name of a host.
            if let Some((_, name)) = &mut link.origin.token {
                *name = Some(link.origin.host.clone());
            }
            handshake::admit_client(node, client);
        }
        (Ok(Frame::Refusal(_) | Frame::Response(ClientResponse::Denied(_))), Some(_)) => {
            node.push(Output::Send(client, bytes.clone()));
            node.close(client);
        }
        _ => {}
    }
    node.close(call);
}
