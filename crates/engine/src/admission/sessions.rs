//! The checks and responses that leaders and followers share when a client attaches to its session.
//!
//! This module also helps detect lost history. If a client has seen log entries that the cluster doesn't
//! have, all servers must have been restored from an older copy of their data (S12).

use core::time::Duration;

use atomix_protocol::client::{Attach, Attached, ClientResponse, EndReason, History};
use atomix_protocol::{LinkId, Sequence, SessionId};
use atomix_session::Action;
use atomix_session::table::{Lookup, SessionInfo};

use crate::admission::{access, waiting_period};
use crate::node::Node;
use crate::node::lending::HasState;

/// Returns the session that a client wants to attach to. If the session doesn't exist or the client may not
/// use it, tells the client why and returns `None`.
pub(crate) fn find(
    node: &mut Node,
    state: HasState,
    id: LinkId,
    &Attach { session, key, .. }: &Attach,
) -> Option<SessionInfo> {
    let reason = match node.table.get(state).session(session) {
        Some(info) if info.key == key => return may_attach(node, state, id, session, &info).then_some(info),
        Some(_) => EndReason::WrongKey,
        None => match node.table.get(state).lookup(session, Sequence::ZERO) {
            Lookup::NoSession(reason) => reason,
            Lookup::New | Lookup::Kept(..) => EndReason::Unknown,
        },
    };
    node.respond(id, ClientResponse::Ended { session, reason });
    None
}

/// Returns whether the client on a connection may use a session and receive its events. If not, closes the
/// connection (A2).
pub(crate) fn may_attach(
    node: &mut Node,
    state: HasState,
    id: LinkId,
    session: SessionId,
    info: &SessionInfo,
) -> bool {
    let allowed = access::authorize_owner(node, state, id, info.client, true)
        .and_then(|()| access::authorize(node, id, Action::Events(session)));
    if let Err(denial) = allowed {
        access::deny(node, id, denial);
        return false;
    }
    true
}

/// Returns the response that confirms a successful `Attach`.
pub(crate) fn attached(session: SessionId, info: &SessionInfo) -> ClientResponse {
    let timeout_ms = millis(info.timeout);
    let last_sequence = info.last_sequence;
    ClientResponse::Attached(Attached { session, timeout_ms, last_sequence })
}

/// Returns whether the client on a connection has seen entries that this server hasn't applied.
pub(crate) fn is_ahead(node: &Node, state: HasState, id: LinkId) -> bool {
    node.links
        .client(id)
        .and_then(|client| client.seen)
        .is_some_and(|seen| !node.table.get(state).has_seen(&seen))
}

/// Tells a client which leader most recently appears in the applied log, so that the client can later detect
/// if the cluster loses entries (S12). Also reports the time left in the waiting period that follows a
/// restore (S13).
pub(crate) fn tell_history(node: &mut Node, state: HasState, id: LinkId) {
    let leadership = node.table.get(state).leadership();
    let settled_in_ms = millis(waiting_period::time_left(node));
    // A client that didn't send `Seen` doesn't track the history.
    let knows_history = node.links.client(id).is_some_and(|client| client.seen.is_some());
    if knows_history && (leadership.is_some() || settled_in_ms > 0) {
        node.respond(id, ClientResponse::History(History { leadership, settled_in_ms }));
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
