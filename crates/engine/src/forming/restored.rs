//! Keeps a server that was restored from a backup from running alongside another cluster (I2).
//!
//! Each restore creates a new cluster whose only member can elect itself. If an operator restores the backup
//! on several machines, each of them could become a leader. A restored server therefore becomes the leader
//! for the first time only after all listed servers have shown that they are empty. It can't skip an
//! unresponsive server, which may have been restored too.

use core::time::Duration;

use atomix_protocol::advice::AFTER_RESTORE;
use atomix_protocol::{Address, Index};

use super::Forming;
use crate::connections::refusal_texts::RESTORED_SEPARATELY;
use crate::disk::storage::Recovered;
use crate::node::Node;
use crate::output::{Notice, StopReason};

/// A delay long enough to postpone an election indefinitely.
const NEVER: Duration = Duration::from_hours(100 * 365 * 24);

/// Returns the index of the data directory's latest configuration, if a restore wrote that configuration.
/// Only a restore writes a configuration in which a member has no address.
pub(crate) fn index_of(recovered: &Recovered) -> Option<Index> {
    let configuration = recovered.configuration.as_ref()?;
    let lacks_address = configuration.members.iter().any(|member| member.peer_address.as_str().is_empty());
    lacks_address.then_some(configuration.index)
}

impl Forming {
    /// Returns whether this server's cluster was created by a restore and still has its original
    /// configuration, in which this server is the only member.
    pub(crate) fn is_restored_alone(&self, node: &Node) -> bool {
        node.configuration().is_some_and(|configuration| Some(configuration.index) == self.restored_at)
    }

    /// Suspends elections if this server hasn't been the leader since the restore. In that case the log still
    /// ends at the restored configuration, because every new leader appends an entry.
    pub(super) fn await_listed_if_restored(&mut self, node: &mut Node) {
        let Some(raft) = &mut node.raft else { return };
        self.awaits_listed = Some(raft.last().index) == self.restored_at;
        if self.awaits_listed {
            raft.campaign_at(node.now + NEVER);
        }
    }

    /// Starts the first election once all listed servers are connected and empty, and there are enough of
    /// them. If that takes too long, logs the reason once.
    pub(super) fn lead_if_listed_are_empty(&mut self, node: &mut Node) {
        // If an address resolves to several servers, a response from one says nothing about the others.
        let has_shared_address = !node.options.shared_addresses.is_empty();
        let are_all_empty = node.peers.not_connected(&node.options).next().is_none();
        if !has_shared_address && are_all_empty && lacking_servers(node) == 0 {
            self.awaits_listed = false;
            self.check_until = None;
            if let Some(raft) = &mut node.raft {
                raft.campaign_at(node.now);
            }
        } else if self.check_until.take_if(|until| *until <= node.now).is_some()
            && let Some(reason) = self.why_restored_waits(node)
        {
            node.notice(Notice::RestoredWaits(reason));
        }
    }

    /// Returns the rejection message for a server of another cluster while this restored server is waiting to
    /// lead.
    ///
    /// The usual `ForeignCluster` rejection would stop a restored server that is already serving clients.
    /// This server is no threat to that one, because it can't become the leader while that one responds.
    pub(crate) fn refusal_while_waiting(&self) -> Option<String> {
        self.awaits_listed.then(|| RESTORED_SEPARATELY.into())
    }

    /// Explains why this restored server isn't the leader yet and what to do about it. Returns `None` if the
    /// server isn't waiting.
    pub(crate) fn why_restored_waits(&self, node: &Node) -> Option<String> {
        if !self.awaits_listed {
            return None;
        }
        if let Some(shared) = node.options.shared_addresses.first() {
            return Some(format!(
                "this restored server won't become the leader, because {shared} resolves to several \
                 servers, and any of them may have been restored too. List each server by its own \
                 address. Don't list only this server in --bootstrap unless the original cluster is \
                 permanently lost, because clients would then have two clusters"
            ));
        }
        let missing: Vec<&Address> = node.peers.not_connected(&node.options).collect();
        let refusal = node.peers.refusals().find(|(address, _)| missing.contains(address));
        if let Some((address, refused)) = refusal {
            return Some(format!(
                "this restored server won't become the leader, because {address} rejected it: {refused}. \
                 {AFTER_RESTORE}"
            ));
        }
        if node.options.autopilot.is_some() {
            let missing = Vec::from_iter(missing.into_iter().map(Address::as_str)).join(", ");
            let missing =
                if missing.is_empty() { format!("{} more", lacking_servers(node)) } else { missing };
            return Some(format!(
                "this restored server won't become the leader until all seeds have confirmed that they are \
                 empty and there are enough servers for all voters; missing: {missing}. Start the missing \
                 servers, or correct --seeds and restart this server. {AFTER_RESTORE}"
            ));
        }
        let missing: Vec<&str> = missing.into_iter().map(Address::as_str).collect();
        Some(format!(
            "this restored server won't become the leader until all listed servers have confirmed that \
             they are empty; missing: {}. {AFTER_RESTORE}. If the original cluster is lost, you can also \
             list only this server in --bootstrap",
            missing.join(", ")
        ))
    }
}

/// Returns how many more servers must start. A cluster that starts from seeds needs one for each configured
/// voter (U1).
fn lacking_servers(node: &Node) -> usize {
    let voters = node.options.autopilot.as_ref().map_or(1, |settings| usize::from(settings.voters));
    voters.saturating_sub(1 + node.peers.connected(&node.options))
}

/// Stops this restored server because a listed server belongs to another cluster. Otherwise, both clusters
/// could grant the same lock.
pub(super) fn stop_for_other_cluster(node: &mut Node, address: &Address, may_have_served: bool) {
    let caution = if may_have_served {
        "This server may have accepted writes since the restore that no other server has, so don't delete its directory. "
    } else {
        ""
    };
    let detail = format!(
        "it was restored from a backup, but the listed server {address} belongs to another cluster. \
         {caution}{AFTER_RESTORE}"
    );
    node.stop(StopReason::ForeignCluster(detail));
}
