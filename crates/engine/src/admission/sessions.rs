//! What any server checks and sends when a client attaches a link to its session.
//!
//! A client may have seen more than the cluster has. That shows that all servers were restored from an older
//! copy.

use core::time::Duration;

use atomix_protocol::client::{Attach, Attached, ClientResponse, EndReason, History};
use atomix_protocol::{LinkId, Sequence, SessionId, limits};
use atomix_session::Action;
use atomix_session::table::{Lookup, SessionInfo};

use crate::admission::access;
use crate::node::Node;

/// Returns the session that a client asks for, if it may use it. Otherwise the client learns the reason.
pub(crate) fn find(
    node: &mut Node,
    id: LinkId,
    &Attach { session, key, .. }: &Attach,
) -> Option<SessionInfo> {
    let reason = match node.table.session(session) {
        Some(info) if info.key == key => return may_attach(node, id, session, &info).then_some(info),
        Some(_) => EndReason::WrongKey,
        None => match node.table.lookup(session, Sequence::ZERO) {
            Lookup::NoSession(reason) => reason,
            Lookup::New | Lookup::Kept(..) => EndReason::Unknown,
        },
    };
    node.respond(id, ClientResponse::Ended { session, reason });
    None
}

/// Returns whether the client at a link may use a session and get its events. Otherwise the link is closed (A2).
pub(crate) fn may_attach(node: &mut Node, id: LinkId, session: SessionId, info: &SessionInfo) -> bool {
    let allowed = access::authorize_owner(node, id, info.client, true)
        .and_then(|()| access::authorize(node, id, Action::Events(session)));
    if let Err(denial) = allowed {
        access::deny(node, id, denial);
        return false;
    }
    true
}

/// Returns the answer to a client whose link is attached.
pub(crate) fn attached(session: SessionId, info: &SessionInfo) -> ClientResponse {
    let timeout_ms = millis(info.timeout);
    let last_sequence = info.last_sequence;
    ClientResponse::Attached(Attached { session, timeout_ms, last_sequence })
}

/// Returns whether the client of a link has seen entries that are not applied here.
pub(crate) fn is_ahead(node: &Node, id: LinkId) -> bool {
    node.links.client(id).and_then(|client| client.seen).is_some_and(|seen| !node.table.has_seen(&seen))
}

/// Sends a client the latest leadership in the log, if the client has sent what it has seen.
pub(crate) fn tell_history(node: &mut Node, id: LinkId) {
    let leadership = node.table.leadership();
    let settled_in_ms = millis(settled_in(node));
    // A client of an earlier version does not send that, and could not decode this frame.
    let knows_history = node.links.client(id).is_some_and(|client| client.seen.is_some());
    if knows_history && (leadership.is_some() || settled_in_ms > 0) {
        node.respond(id, ClientResponse::History(History { leadership, settled_in_ms }));
    }
}

/// Returns how long clients of a lost history may still count on their sessions. Only a leader knows that;
/// others return zero (S13).
///
/// The time runs from the start of this process. It is the maximum session timeout that servers grant, if an
/// operator has limited that. Otherwise it is the longest one in the copy, and at least the default.
fn settled_in(node: &mut Node) -> Duration {
    if !node.is_established() {
        return Duration::ZERO;
    }
    let Some(restored) = &mut node.disk.restored else { return Duration::ZERO };
    let settled_at = *restored.settled_at.get_or_insert_with(|| {
        let of_copy = node.table.sessions().take_while(|(session, _)| session.0 <= restored.last.0);
        let longest = of_copy.map(|(_, timeout)| timeout).max().unwrap_or_default();
        let limit =
            Some(node.options.session_timeouts.1).filter(|limit| *limit < limits::SESSION_TIMEOUT_MAX);
        let longest = limit.unwrap_or(limits::SESSION_TIMEOUT).max(longest);
        // Clients receive whole milliseconds, so the time is rounded up.
        restored.began + longest + Duration::from_millis(1)
    });
    settled_at.since(node.now)
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
