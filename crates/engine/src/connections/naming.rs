//! Keeps servers apart whose clusters have different names (U6).
//!
//! The check comes before all others. A copy of a cluster has the same id and identities, so any other answer to its
//! handshake could make one of the two servers stop.

use atomix_protocol::LinkId;
use atomix_protocol::handshake::{Hello, NAMES, RefusalReason, Role};
use atomix_protocol::nameplate::Nameplate;

use crate::forming::Forming;
use crate::node::Node;
use crate::output::{Notice, Output};

/// How far the two ends of a link are with their names.
#[derive(Debug, Default)]
pub(crate) struct Naming {
    pub(crate) has_sent: bool,
    /// Whether the other end has shown the same name as this server.
    is_same: bool,
    /// A handshake that waits for the name of its sender.
    waiting: Option<Box<Hello>>,
}

/// Returns whether both ends have a name, and not the same one.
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
    node.push(Output::Send(id, plate.encode()));
}

/// Asks a server that has dialled for its name, if that matters. Returns whether its handshake must wait.
pub(super) fn ask_first(node: &mut Node, id: LinkId, hello: &Hello) -> bool {
    let Some(link) = node.links.link_mut(id) else { return false };
    let can_answer = link.dialed.is_none() && hello.role == Role::Peer && hello.feature_level >= NAMES;
    if node.options.cluster_name.is_none() || !can_answer {
        return false;
    }
    link.naming.waiting = Some(Box::new(hello.clone()));
    if !core::mem::replace(&mut link.naming.has_sent, true) {
        send_nameplate(node, id);
    }
    true
}

/// Takes a nameplate that comes before the end of the handshake. Returns the handshake that may now go on.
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
        "{address} belongs to another cluster, named `{}` and not `{}`: correct the address or the \
         `cluster-name` setting",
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

/// Keeps this empty server from one without a name, unless the cluster id vouches for it. Returns whether it refused.
pub(super) fn refuse_unnamed(node: &mut Node, forming: &mut Forming, id: LinkId, hello: &Hello) -> bool {
    let (Some(name), Some(link)) = (node.options.cluster_name.clone(), node.links.link(id)) else {
        return false;
    };
    // A member compares the ids in the rest of the handshake, and lets an empty server without a name join.
    let is_told_by_id = node.configuration().is_some()
        || hello.cluster.is_some_and(|theirs| forming.is_bound_for(node, theirs));
    if hello.role != Role::Peer || link.naming.is_same || is_told_by_id {
        return false;
    }
    if let Some(address) = &link.dialed {
        let problem = format!(
            "{address} has no cluster name: if it belongs to `{name}`, restart it with that `cluster-name` \
             and its existing data directory, or let this server join without a name first"
        );
        report(node, id, problem);
    }
    forming.note_caller(node, id, hello.cluster);
    let detail = format!("its cluster is named `{name}`: set that as `cluster-name`, or correct the address");
    // Servers of all releases log this reason, and take it as no evidence against themselves.
    node.refuse(id, RefusalReason::Version, &detail);
    true
}

/// Keeps the problem of a dialled address for the status. Each dial meets it again, so only a new one is logged.
fn report(node: &mut Node, id: LinkId, problem: String) {
    let address = node.links.link(id).and_then(|link| link.dialed.as_ref());
    let Some(target) = address.and_then(|address| node.peers.targets.get_mut(address)) else { return };
    if target.name_problem.as_ref() != Some(&problem) {
        target.name_problem = Some(problem.clone());
        node.notice(Notice::OtherCluster(problem));
    }
}

/// Returns a problem with names, if it may be the reason why this server has no leader.
pub(crate) fn notice(node: &Node) -> Option<&str> {
    let problem = node.peers.targets.values().find_map(|target| target.name_problem.as_deref());
    problem.filter(|_| node.known_leader().is_none())
}
