//! Tells other servers about this server's doubt, and tracks which of them have one (S13).
//!
//! A server announces its doubt as a record among its levels. A vote can travel over a connection that either
//! end opened, so the announcement precedes Raft's messages on both.

use atomix_protocol::feature::Record;
use atomix_protocol::{LinkId, ServerId, limits};

use crate::admission::default_quota;
use crate::node::Node;

/// Returns the level name with which a server announces its doubt.
pub(crate) fn announced() -> String {
    // Other versions match on this text, so never reword it.
    Record::Wait.name("owed")
}

/// Announces this server's levels, including its doubt, on a connection to a member.
pub(crate) fn announce(node: &mut Node, id: LinkId) {
    let (options, has_doubt) = (&node.options, node.doubt.is_some());
    let frame =
        node.levels.announcement(options.program, options.hold, default_quota::of(options), has_doubt);
    node.send(id, &frame);
}

/// Tells all connected members that this server has gained or dropped a doubt.
pub(crate) fn announce_change(node: &mut Node) {
    for id in node.links.ids() {
        if node.links.peer(id).is_some() {
            announce(node, id);
        }
    }
}

/// Records whether another server announced a doubt. Any process can claim an ID that isn't in the
/// configuration, so the number of such IDs is limited.
pub(crate) fn hear(node: &mut Node, from: ServerId, levels: &[(String, u16)]) {
    let doubt = announced();
    if !levels.iter().any(|(name, _)| *name == doubt) {
        node.levels.doubters.remove(&from);
    } else if node.record(from).is_some() || node.levels.doubters.len() < limits::MEMBERS {
        node.levels.doubters.insert(from);
    }
}

/// Returns whether another voter has a doubt, and the connected voters without one are no majority.
pub(crate) fn may_have_decided_election(node: &Node) -> bool {
    let Some(raft) = &node.raft else { return false };
    let has_doubt = |server| node.levels.doubters.contains(&server);
    let is_sure =
        |server| server == raft.server() || (node.levels.others.contains_key(&server) && !has_doubt(server));
    let configuration = raft.configuration();
    let mut voters = configuration.voters().chain(configuration.outgoing_voters.iter().flatten().copied());
    voters.any(has_doubt) && !raft.is_majority(is_sure)
}
