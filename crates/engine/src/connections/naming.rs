//! Keeps servers with different cluster names apart (U6).
//!
//! Servers learn each other's cluster name from a frame called the *nameplate*. The names are compared before
//! any other check. A clone of a cluster has the same cluster ID and server identities, so any other response
//! to its handshake could make one of the two servers stop.

use atomix_protocol::LinkId;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, RefusalReason, Role};
use atomix_protocol::nameplate::Nameplate;

use crate::forming::Forming;
use crate::node::Node;
use crate::output::Notice;

/// The first feature level with nameplates. Even a server that is too old for us is asked for its name if it
/// has this level, because the name decides whether its cluster keeps us from forming one (U1).
const FIRST_LEVEL: u32 = 7;

/// Tracks the exchange of cluster names on one connection.
#[derive(Debug, Default)]
pub(crate) struct Naming {
    pub(crate) has_sent: bool,
    /// Whether the other end reported the same cluster name as this server.
    pub(super) is_same: bool,
    /// A handshake that is on hold until the other end sends its cluster name.
    waiting: Option<Box<Hello>>,
}

/// Returns whether both servers have a cluster name and the names differ.
pub(crate) fn differs(node: &Node, theirs: &Nameplate) -> bool {
    let names = node.options.cluster_name.as_ref().zip(theirs.name.as_ref());
    names.is_some_and(|(ours, theirs)| ours != theirs)
}

pub(crate) fn send_nameplate(node: &mut Node, id: LinkId) {
    let plate = Nameplate {
        name: node.options.cluster_name.clone(),
        cluster: node.configuration().map(|configuration| configuration.cluster),
        process: Some(node.options.boot_nonce),
        outnumbered_by: node.survey.outnumbered_by(),
    };
    node.send(id, &Frame::Nameplate(plate));
}

/// Asks a server that dialed this one for its cluster name, if this server has a name and the other supports
/// the request. Returns whether the handshake must wait for the response.
pub(super) fn ask_first(node: &mut Node, id: LinkId, hello: &Hello) -> bool {
    let Some(link) = node.links.link_mut(id) else { return false };
    let can_answer = link.dialed.is_none() && hello.role == Role::Peer && hello.feature_level >= FIRST_LEVEL;
    if node.options.cluster_name.is_none() || !can_answer {
        return false;
    }
    link.naming.waiting = Some(Box::new(hello.clone()));
    if !core::mem::replace(&mut link.naming.has_sent, true) {
        send_nameplate(node, id);
    }
    true
}

/// Handles a nameplate, the frame that carries the other end's cluster name, before the handshake is
/// complete. Returns the handshake that was on hold, if it may now proceed.
pub(super) fn on_nameplate(
    node: &mut Node,
    forming: &mut Forming,
    id: LinkId,
    theirs: &Nameplate,
) -> Option<Hello> {
    let is_apart = differs(node, theirs);
    let link = node.links.link_mut(id)?;
    link.naming.is_same = theirs.name == node.options.cluster_name;
    let dialed = link.dialed.clone();
    let waiting = link.naming.waiting.take();
    if !core::mem::replace(&mut link.naming.has_sent, true) {
        send_nameplate(node, id);
    }
    if !is_apart {
        forming.note_caller(node, id, theirs.cluster);
        return waiting.map(|hello| *hello);
    }
    let Some(address) = dialed else {
        node.close(id);
        return None;
    };
    let problem = format!(
        "{address} belongs to another cluster, which is named `{}` rather than `{}`. Correct the address \
         or the `cluster-name` setting",
        theirs.name.as_deref().unwrap_or_default(),
        node.options.cluster_name.as_deref().unwrap_or_default()
    );
    report(node, id, problem);
    node.peers.slow_down(&address);
    node.close(id);
    node.peers.met_other_name(&address);
    forming.discover(node);
    None
}

/// On an empty server that has a cluster name, rejects a server that has none. Servers of the cluster that
/// this one is joining are exempt. Returns whether the other server was rejected.
pub(super) fn refuse_unnamed(node: &mut Node, forming: &mut Forming, id: LinkId, hello: &Hello) -> bool {
    let (Some(name), Some(link)) = (node.options.cluster_name.clone(), node.links.link(id)) else {
        return false;
    };
    // If this server is already a member, it doesn't need the other server's cluster name. It compares
    // cluster IDs later in the handshake, and it allows an empty server without a name to join.
    let is_told_by_id = node.configuration().is_some()
        || hello.cluster.is_some_and(|theirs| forming.is_bound_for(node, theirs));
    if hello.role != Role::Peer || link.naming.is_same || is_told_by_id || hello.is_too_old() {
        return false;
    }
    if let Some(address) = &link.dialed {
        let problem = format!(
            "the server at {address} has no cluster name. If it belongs to `{name}`, restart it with that \
             `cluster-name` and its existing data directory, or let this server join without a name first"
        );
        report(node, id, problem);
    }
    forming.note_caller(node, id, hello.cluster);
    let detail =
        format!("its cluster is named `{name}`. Set `cluster-name` to that name, or correct the address");
    // Use `Version` because servers of all releases log that reason, and none treats it as a sign that its
    // own data directory is wrong.
    node.refuse(id, RefusalReason::Version, &detail);
    true
}

/// Stores a dialed address's naming problem for the status. Every redial hits the same problem, so it is
/// logged only when it changes.
fn report(node: &mut Node, id: LinkId, problem: String) {
    let address = node.links.link(id).and_then(|link| link.dialed.as_ref());
    let Some(target) = address.and_then(|address| node.peers.targets.get_mut(address)) else { return };
    if target.name_problem.as_ref() != Some(&problem) {
        target.name_problem = Some(problem.clone());
        node.notice(Notice::OtherCluster(problem));
    }
}

/// Returns a problem with cluster names if it may explain why this server has no leader.
pub(crate) fn notice(node: &Node) -> Option<&str> {
    let problem = node.peers.targets.values().find_map(|target| target.name_problem.as_deref());
    problem.filter(|_| node.known_leader().is_none())
}
