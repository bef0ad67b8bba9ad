//! [`Invariant::MajorityKept`]: the leader doesn't start an operator's membership change if the new majority
//! needs a server that has been down since before the request.

use atomix_protocol::change::Change;
use atomix_protocol::{Configuration, Member};
use atomix_raft::Role;

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::faults::Class;
use crate::sim::operator::console::{is_better, is_first_step};
use crate::sim::run::world::World;
use crate::sim::trace::Actor;
use crate::sim::trace::wording::list;

/// The console's requests for changes of the latest configuration.
#[derive(Clone, Debug, Default)]
pub(crate) struct MajorityKept {
    /// Each change with the servers that were down at its first request, and their last processes.
    requests: Vec<(Change, Vec<(Node, u32)>)>,
}

impl World {
    /// The console sends a request for a change.
    pub(crate) fn note_servers_down(&mut self, change: &Change) {
        let down = self.servers.iter().filter(|server| server.process.is_none());
        let down = down.map(|server| (server.number, server.epoch)).collect();
        let requests = &mut self.checkers.majority_kept.requests;
        requests.retain(|(earlier, _)| earlier.expected >= change.expected);
        if requests.iter().all(|(earlier, _)| earlier != change) {
            requests.push((change.clone(), down));
        }
    }

    /// Checks the change that a server has begun, if one is in progress.
    pub(crate) fn check_majority_kept(&self, server: Node) -> Check {
        let Some(raft) = self.servers[server].raft().filter(|raft| raft.role() == Role::Leader) else {
            return Ok(());
        };
        let (before, joint) = (raft.committed_configuration(), raft.configuration());
        // A process that pretends to be a stopped member may answer in its place.
        let has_impostors =
            self.faults.has(Class::InvalidMessages) || self.faults.has(Class::DuplicateIdentity);
        if joint.outgoing_voters.is_none()
            || raft.entry_term(joint.index) != Some(raft.term())
            || has_impostors
        {
            return Ok(());
        }
        // A joining server may have asked for the same change earlier.
        let is_begun =
            |(change, _): &&(Change, _)| !is_better(before, change) && is_first_step(before, change, joint);
        let Some((change, down)) = self.checkers.majority_kept.requests.iter().find(is_begun) else {
            return Ok(());
        };
        let is_still_down = |member: &Member| {
            down.iter().any(|(node, epoch)| {
                let at = &self.servers[*node];
                at.id == Some(member.id) && at.process.is_none() && at.epoch == *epoch
            })
        };
        check!(
            Invariant::MajorityKept,
            has_new_majority(joint, |member| !is_still_down(member)),
            "begins {change:?}, although these have been down since before the request: {}",
            list(down.iter().map(|(node, _)| Actor::Server(*node)))
        )
    }
}

fn has_new_majority(joint: &Configuration, runs: impl Fn(&Member) -> bool) -> bool {
    let running = joint.voters().filter_map(|id| joint.member(id)).filter(|member| runs(member)).count();
    running > joint.voters().count() / 2
}
