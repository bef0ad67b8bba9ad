//! Tells a client that an operator expelled its session, so that the application can stop early and report
//! why.
//!
//! Safety doesn't depend on this message. An expelled session is abandoned, so the leader confirms none of
//! its keep-alives, and it expires after its timeout (L19).

use atomix_protocol::client::Attach;
use atomix_protocol::client::ClientResponse;
use atomix_protocol::expulsion::Expelled;
use atomix_protocol::{LinkId, SessionId};

use crate::node::Node;
use crate::node::lending::HasState;

/// If the session was expelled, sends its client the reason, closes the connection and returns `true`.
pub(super) fn tell(node: &mut Node, state: HasState, id: LinkId, session: SessionId) -> bool {
    let Some(reason) = node.machine.get(state).expulsion(session) else { return false };
    node.respond(id, ClientResponse::Expelled(Expelled::new(session, reason)));
    node.close(id);
    true
}

/// Like [`tell`], but for a client that is trying to attach to the session, which may already have ended.
pub(super) fn tell_late(node: &mut Node, state: HasState, id: LinkId, attach: &Attach) -> bool {
    let session = attach.session;
    let may_be_expelled =
        node.table.get(state).session(session).is_none_or(|info| info.given_up && info.key == attach.key);
    may_be_expelled && tell(node, state, id, session)
}
