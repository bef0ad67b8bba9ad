//! Keeps a server whose data directory is in memory from helping to form a cluster, because a reboot would
//! erase the writes that the cluster acknowledges.
//!
//! Such a server may still join a cluster, so it can't just refuse to start. It neither forms a cluster nor
//! gives other empty servers the confirmation that they need to form one. Once it is clear that there is no
//! cluster to join, it stops.

use atomix_protocol::Index;

use super::{Forming, discovery};
use crate::node::Node;
use crate::node::links::LinkStage;
use crate::node::membership::Membership;
use crate::output::StopReason;

/// Returns why this server doesn't help to form a cluster, and what to do about it.
pub(crate) fn refusal(node: &Node) -> Option<String> {
    let directory = node.options.directory_in_memory.as_ref().filter(|_| !node.has_ephemeral_disk())?;
    Some(format!(
        "{directory}, so a reboot would erase acknowledged writes, and this server won't form a new cluster. \
         Move `data-dir` to a persistent disk. If the directory is meant to be temporary, start the server with \
         `seeds` and `ephemeral-disk`"
    ))
}

/// Stops this server if it was restored at index `restored_at` and hasn't led since, because its first
/// election would create a new cluster.
pub(super) fn stop_if_restored(node: &mut Node, restored_at: Option<Index>) {
    if node.raft.as_ref().is_some_and(|raft| Some(raft.last().index) == restored_at)
        && let Some(reason) = refusal(node)
    {
        node.stop(StopReason::InMemory(reason));
    }
}

/// Stops this server if its data directory is all that keeps a new cluster from forming.
pub(crate) fn stop_if_founding(node: &mut Node, forming: &Forming) {
    if !matches!(node.membership, Membership::Empty { outside_of: None }) || forming.called_by().is_some() {
        return;
    }
    let Some(reason) = refusal(node) else { return };
    let needed = match &node.options.autopilot {
        Some(_) if discovery::expects_cluster(node) || node.options.join.is_empty() => return,
        Some(settings) => usize::from(settings.voters),
        None if node.joins() => return,
        None => 1,
    };
    let others = node.peers.targets.values().filter(|it| !it.is_this_server && !it.has_other_name);
    let mut found = 1;
    for target in others {
        let stage = target.link.and_then(|link| node.links.stage(link));
        let is_empty = matches!(stage, Some(LinkStage::Forming(hello)) if hello.cluster.is_none());
        if !is_empty || target.discovered.as_ref().is_some_and(|(_, answer)| answer.expects_cluster) {
            return;
        }
        found += 1;
    }
    if found >= needed {
        node.stop(StopReason::InMemory(reason));
    }
}
