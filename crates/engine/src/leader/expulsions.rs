//! Tells a client that its session is expelled, so that its program stops early and knows the reason.
//!
//! Safety does not depend on that. The session is given up, so the leader confirms none of its contacts, and
//! it expires after its timeout (L19).

use atomix_protocol::client::Attach;
use atomix_protocol::expulsion::Expelled;
use atomix_protocol::handshake::OPERATORS;
use atomix_protocol::{LinkId, SessionId};

use crate::node::Node;
use crate::output::Output;

/// Sends the reason and closes the link, if the session is expelled and the client understands that. Returns
/// whether it did. A client of an earlier version learns only of the expiry.
pub(super) fn tell(node: &mut Node, id: LinkId, session: SessionId) -> bool {
    let understands = node.links.link(id).is_some_and(|link| link.feature_level >= OPERATORS);
    let Some(reason) = node.machine.expulsion(session).filter(|_| understands) else { return false };
    node.push(Output::Send(id, Expelled::new(session, reason).encode()));
    node.close(id);
    true
}

/// As [`tell`], for a client that attaches a link. The session may have ended meanwhile.
pub(super) fn tell_late(node: &mut Node, id: LinkId, attach: &Attach) -> bool {
    let session = attach.session;
    let may_be_expelled =
        node.table.session(session).is_none_or(|info| info.given_up && info.key == attach.key);
    may_be_expelled && tell(node, id, session)
}
