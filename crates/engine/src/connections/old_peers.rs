//! Rejects servers and clients whose version is too old, and tells this server's operator about them (I5).
//!
//! The oldest versions don't show why they were rejected, so this server's log and status may be the only
//! places where the operator can find out.

use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::handshake::{Hello, RefusalReason, Role};
use atomix_protocol::text::brief;
use atomix_protocol::{LinkId, LocalTime, too_old};

use crate::forming::Forming;
use crate::node::Node;
use crate::output::Notice;

/// How long the status mentions a server after its last rejection. Servers redial much sooner than this.
const IN_STATUS: Duration = Duration::from_secs(3);
/// How long a peer must stay away before its next rejection is logged again.
const REMEMBERED: Duration = Duration::from_hours(1);
/// The maximum number of servers, and of outsiders, to remember. Further ones are rejected without a warning.
const MAX_REMEMBERED: usize = 256;

/// The recent rejections. Each maps the message for the operator to the time of its last occurrence.
#[derive(Debug, Default)]
pub(crate) struct OldPeers {
    servers: BTreeMap<String, LocalTime>,
    /// Clients, and empty servers that tried to join this server's cluster. They appear only in the log.
    outsiders: BTreeMap<String, LocalTime>,
}

impl OldPeers {
    /// Returns the status notice, if a server was rejected just now.
    pub(crate) fn notice(&self, now: LocalTime) -> Option<&str> {
        self.servers.iter().find(|(_, at)| now.since(**at) < IN_STATUS).map(|(message, _)| message.as_str())
    }
}

/// Rejects a server that passed all other checks. If it belongs to a cluster, an empty server remembers that,
/// just as if it had accepted the handshake. Otherwise, empty servers could form a second cluster (U1).
pub(super) fn refuse_server(node: &mut Node, forming: &mut Forming, id: LinkId, hello: &Hello) {
    let Some(link) = node.links.link(id) else { return };
    let is_related = link.naming.is_same || node.options.cluster_name.is_none();
    match (&link.dialed, is_related) {
        (Some(_), _) => forming.note_old_seed(hello.cluster),
        (None, true) => forming.note_handshake(node, id, hello.cluster),
        (None, false) => forming.note_caller(node, id, hello.cluster),
    }
    refuse(node, id, hello);
}

/// Rejects a server or client, and logs a warning the first time that this happens for its address.
pub(super) fn refuse(node: &mut Node, id: LinkId, hello: &Hello) {
    let address = address_of(node, id, hello);
    let (peer, reason) = match hello.role {
        Role::Client => ("a client", too_old::client(hello)),
        Role::Peer | Role::Server => ("the server", too_old::server(hello)),
    };
    // A member's status must not suggest upgrading the cluster just because an empty old server wants to join.
    let is_outsider = hello.role == Role::Client || node.raft.is_some() && hello.cluster.is_none();
    let known = if is_outsider { &mut node.old_peers.outsiders } else { &mut node.old_peers.servers };
    let message = format!("{peer} at {address} was rejected: {reason}");
    let now = node.now;
    known.retain(|_, at| now.since(*at) < REMEMBERED);
    let has_space = known.len() < MAX_REMEMBERED || known.contains_key(&message);
    if has_space && known.insert(message.clone(), now).is_none() {
        node.notice(Notice::TooOld(message));
    }
    node.refuse(id, RefusalReason::Version, &reason);
}

/// Returns the address of a server if it is known, and otherwise the host that the connection came from.
fn address_of(node: &Node, id: LinkId, hello: &Hello) -> String {
    let Some(link) = node.links.link(id) else { return String::new() };
    let member = node.configuration().and_then(|ours| ours.member_by_incarnation(hello.incarnation));
    match link.dialed.as_ref().or(member.map(|member| &member.peer_address)) {
        Some(address) => brief(address),
        None => brief(link.origin.host.trim_start_matches('@')),
    }
}
