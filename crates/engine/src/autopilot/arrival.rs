//! Keeps a new server from reporting that it is ready while the leader is about to replace a missing voter
//! (U2).
//!
//! A rolling deployment stops the next instance as soon as the new one is ready. If one voter is still
//! missing, that could take down a second. The new server therefore waits, no matter which standby will get
//! the vote. The wait never applies to a server that has already been ready.

use core::time::Duration;

use atomix_protocol::autopilot::Intent;
use atomix_protocol::{LocalTime, Member, ServerId};

use super::{policy, wanted_voters};
use crate::node::Node;
use crate::node::membership::Membership;
use crate::reports::readiness;

/// The longest that a new server waits under one leader, as a multiple of the sum of `replace_after` and the
/// maximum election timeout. If the leader hasn't replaced the missing voter by then, it can probably still
/// reach that voter.
const MAX_WAIT_FACTOR: u32 = 3;

/// Tracks a server that started from seeds until it first becomes ready.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// The server hasn't yet caught up with a leader that assigns roles automatically.
    #[default]
    Behind,
    /// The server has been waiting for the voters to change since this time.
    Waiting(LocalTime),
    /// The server became ready as a reserve member, which has no copy of the data. If it is promoted, it
    /// remains ready while it copies the data.
    WithoutCopy,
    Complete,
}

impl Arrival {
    pub(crate) fn has_been_ready(self) -> bool {
        matches!(self, Arrival::WithoutCopy | Arrival::Complete)
    }
}

/// Updates this server's `Arrival` state.
pub(crate) fn observe(node: &mut Node) {
    let Some(settings) = &node.options.autopilot else { return };
    let since = match node.roster.arrival {
        Arrival::Behind => node.now,
        Arrival::Waiting(_) if missing_persistent_voter(node).is_some() => node.now,
        Arrival::Waiting(since) => since,
        Arrival::WithoutCopy | Arrival::Complete => return observe_copy(node),
    };
    let replacement = settings.replace_after.saturating_add(node.options.raft.election_timeout.1);
    let is_overdue = node.now.since(since) >= replacement.saturating_mul(MAX_WAIT_FACTOR);
    let keeps_up = node.is_managed_reserve() || node.lag.is_caught_up;
    let awaits_own_vote = readiness::is_being_promoted(node) || readiness::replaces_voter(node);
    node.roster.arrival = if node.known_leader().is_none() || node.has_fixed_leader() || !keeps_up {
        Arrival::Behind
    } else if awaits_own_vote || (!is_overdue && obstacle(node).is_some()) {
        Arrival::Waiting(since)
    } else {
        Arrival::Complete
    };
}

/// Tracks whether a server that has already been ready has a copy of the data.
fn observe_copy(node: &mut Node) {
    if node.is_managed_reserve() {
        node.roster.arrival = Arrival::WithoutCopy;
    } else if node.lag.is_caught_up {
        node.roster.arrival = Arrival::Complete;
    }
}

/// Returns an unreachable voter that this server may not be allowed to replace. This happens if this server's
/// disk is ephemeral, and replacing the voter would cost persistent disks their majority (U9).
///
/// The wait for such a voter has no time limit. Otherwise, a deployment that replaces persistent disks with
/// ephemeral ones would continue, and the cluster would permanently lose its quorum.
fn missing_persistent_voter(node: &Node) -> Option<&Member> {
    let own = node.server().filter(|_| node.has_ephemeral_disk())?;
    let configuration = node.configuration().filter(|latest| !latest.is_voter(own))?;
    let margin = node.margin(configuration);
    let mut needed = configuration.voters().filter(|voter| margin.needs(node.disk_of(*voter)));
    configuration.member(needed.find(|voter| !node.peers.reaches(*voter))?)
}

/// Describes the change of voters that this new server is waiting for, if there is one.
pub(crate) fn obstacle(node: &Node) -> Option<String> {
    let waited = match node.roster.arrival {
        Arrival::Behind => Duration::ZERO,
        Arrival::Waiting(since) => node.now.since(since),
        Arrival::WithoutCopy | Arrival::Complete => return None,
    };
    let wanted = wanted_voters(node)?;
    let raft = node.raft.as_ref()?;
    let own = raft.server();
    let latest = raft.configuration();
    let committed = raft.committed_configuration();
    if !matches!(node.membership, Membership::Member { recovered: false }) || node.has_fixed_leader() {
        return None;
    }
    let is_reached = |server: ServerId| server == own || node.peers.reaches(server);
    let stays = |server: ServerId| node.intent_of(server) == Intent::Stay;

    if let Some(voter) = missing_persistent_voter(node) {
        let Member { id, peer_address, .. } = voter;
        return Some(format!(
            "the voter at {peer_address} is not responding, and the voters with persistent disks need its \
             vote to keep their majority. This new server will be ready once that voter is back or \
             replaced. If the voter is permanently gone, run `atomix member remove {id}`"
        ));
    }

    // Until a membership change is committed, the previous voters are needed too.
    for configuration in [latest, committed] {
        let outgoing = configuration.outgoing_voters.iter().flatten().copied();
        let missing = configuration.voters().chain(outgoing).find(|id| !is_reached(*id) || !stays(*id));
        if !latest.is_voter(own)
            && let Some(voter) = missing.and_then(|id| configuration.member(id))
        {
            let address = &voter.peer_address;
            return Some(format!(
                "the voter at {address} is stopping or not responding. This new server will be ready once \
                 that voter is back, removed or replaced. The leader waits for `replace-after` before it \
                 replaces an unresponsive voter"
            ));
        }
    }

    let voters = committed.outgoing_voters.clone().unwrap_or_else(|| committed.voters().collect());
    let is_still_dialling = waited < node.options.raft.election_timeout.1;
    let is_candidate = |member: &&Member| {
        let has_fixed_role = matches!(node.roster.profiles.get(&member.id), Some(None));
        let runs = stays(member.id) && (is_still_dialling || is_reached(member.id));
        !voters.contains(&member.id) && !has_fixed_role && runs
    };
    let candidates = latest.members.iter().filter(is_candidate).count();
    let voters = voters.len();
    policy::grows(voters, candidates, wanted).then(|| {
        format!(
            "the cluster has {voters} of {wanted} voters. This new server will be ready once the leader \
            has added more"
        )
    })
}
