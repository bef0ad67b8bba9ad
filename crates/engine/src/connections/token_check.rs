//! Checks a client's access token on a reserve member (A8).
//!
//! A reserve member has no copy of the state, so it doesn't know any tokens. It starts a relay to a voter,
//! forwards the client's handshake, and admits the client only if the voter does.

use atomix_protocol::LinkId;
use atomix_protocol::client::ClientResponse;
use atomix_protocol::codec::Frame;
use bytes::Bytes;

use super::handshake;
use crate::admission::origin::TransportIdentity;
use crate::node::Node;
use crate::output::Output;

/// Returns whether this server must ask a voter before it can admit the client on connection `id`.
pub(super) fn is_needed(node: &Node, id: LinkId) -> bool {
    let Some(origin) = node.links.link(id).map(|link| &link.origin) else { return false };
    let depends_on_token = matches!(origin.token, Some((_, None)))
        && !matches!(origin.transport_identity, TransportIdentity::Server(_));
    depends_on_token && node.is_reserve() && node.rules().is_none()
}

/// Handles the voter's response to the client's handshake. `call` is the connection to the voter.
pub(super) fn on_verdict(node: &mut Node, call: LinkId, client: LinkId, bytes: &Bytes) {
    match (Frame::decode(bytes), node.links.link_mut(client)) {
        (Ok(Frame::Hello(_)), Some(link)) => {
            // The voter doesn't reveal the client's name. Use the host as a placeholder, which no ACL rule
            // can match.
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
