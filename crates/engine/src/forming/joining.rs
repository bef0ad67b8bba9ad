//! Joins an existing cluster. The server repeats its join request until it has the role that it was started
//! with.

use core::time::Duration;

use atomix_protocol::bootstrap::BootstrapMessage;
use atomix_protocol::codec::{self, Frame};
use atomix_protocol::{
    Address, ClusterId, Configuration, EntryKind, Index, LinkId, Member, MemberKind, ServerId, limits,
};

use super::{Forming, REPEAT};
use crate::disk::storage::Recovered;
use crate::node::Node;
use crate::node::membership::Membership;
use crate::output::Notice;

/// How long a joining server waits to be admitted through a listed address before it redials that address.
/// This is also how long a configuration that a seed reported counts as recent.
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the leader's rejection of a join request remains valid. This is long enough to span an election.
pub(crate) const FULL_LIST_TIME: Duration = Duration::from_secs(3);
/// Why a server with an ephemeral disk can't join.
const ALL_PERSISTENT: &str = "this server has an ephemeral disk, and won't join a cluster whose members all \
    have persistent disks, because replacing them in an ordinary rollout would lose the majority. If the \
    existing servers are meant to remain, set `mixed-disks` on this server. To replace them, follow \
    \"Switch to ephemeral disks\" in the manual's page on membership";

impl Forming {
    /// Returns whether this server, which has no configuration yet, is joining `cluster` or used to be a
    /// member of it.
    pub(crate) fn is_bound_for(&self, node: &Node, cluster: ClusterId) -> bool {
        let chosen = match &node.membership {
            Membership::Empty { outside_of } => *outside_of,
            Membership::Adopting(adoption) => Some(adoption.configuration.cluster),
            _ => None,
        };
        [chosen, self.former_cluster].contains(&Some(cluster))
    }

    pub(crate) fn on_full_list(&mut self, node: &Node, leader: ServerId) {
        self.full_list = Some((leader, node.now));
    }

    /// Records that the leader rejected this server's ephemeral disk, and logs that the first time.
    pub(crate) fn on_all_persistent(&mut self, node: &mut Node) {
        if self.all_persistent_at.replace(node.now).is_none() {
            node.notice(Notice::AllPersistent(ALL_PERSISTENT));
        }
    }

    /// Returns the explanation if the leader recently rejected this server's ephemeral disk.
    pub(crate) fn disk_rejection(&self, node: &Node) -> Option<&'static str> {
        self.all_persistent_at.filter(|at| node.now.since(*at) < FULL_LIST_TIME).map(|_| ALL_PERSISTENT)
    }

    /// Returns the leader's ID if this server can't join only because the cluster's member list is full.
    pub(crate) fn leader_of_full_list(&self, node: &Node) -> Option<ServerId> {
        let (leader, heard) = self.full_list?;
        let is_outside = matches!(node.membership, Membership::Empty { outside_of: Some(_) });
        (is_outside && node.now.since(heard) < FULL_LIST_TIME).then_some(leader)
    }

    /// If this server can't join because the member list is full, returns that cluster's newest known
    /// configuration. This server's clients use that cluster in the meantime.
    pub(crate) fn full_configuration<'a>(&self, node: &'a Node) -> Option<&'a Configuration> {
        self.leader_of_full_list(node)?;
        let Membership::Empty { outside_of } = node.membership else { return None };
        let targets = node.roster.join_addresses.iter().filter_map(|address| node.peers.targets.get(address));
        let reports = targets.filter_map(|target| target.report.as_ref()).map(|(report, _)| report);
        reports.filter(|report| Some(report.cluster) == outside_of).max_by_key(|report| report.index)
    }

    /// Records the configuration that the server at `address` reported, if this server is empty and started
    /// from seeds.
    pub(super) fn note_report(&mut self, node: &mut Node, address: &Address, configuration: &Configuration) {
        let is_searching =
            node.options.autopilot.is_some() && matches!(node.membership, Membership::Empty { .. });
        if !is_searching || configuration.members.len() > limits::MEMBERS {
            return;
        }
        if let Some(target) = node.peers.targets.get_mut(address) {
            target.report = Some((configuration.clone(), node.now));
        }
        // The seeds may lead to both a cluster and its clone, whose log indexes aren't comparable.
        if agreements(node, configuration).any(|agrees| !agrees) {
            self.absent_from = Index::ZERO;
        }
    }

    /// Resumes sending join requests if a restart interrupted them. Otherwise, if this server has a lower
    /// role than its settings ask for, logs that it won't request a promotion.
    pub(crate) fn resume_joining(&mut self, node: &mut Node, interrupted: bool) {
        self.next_join = interrupted.then_some(node.now);
        if !interrupted && lacks_wanted_role(node) {
            node.notice(Notice::PromotionNotRequested);
        }
    }

    /// Stops the join requests once this server has the role that it wanted. It doesn't ask again if it is
    /// demoted later.
    pub(crate) fn end_joining(&mut self, node: &Node) {
        if !lacks_wanted_role(node) {
            self.next_join = None;
        }
    }

    /// Resends the join request when it is due, until this member has the role that it wants.
    pub(crate) fn repeat_join(&mut self, node: &mut Node) {
        let is_due = self.next_join.take_if(|at| *at <= node.now).is_some();
        if !is_due || !lacks_wanted_role(node) {
            return;
        }
        self.next_join = Some(node.now + REPEAT);
        // Don't ask until the latest configuration is known to be committed. That configuration may already
        // give this server the role that it wants. An earlier one may also show that the server had the role
        // and was then demoted.
        let used = node.configuration().map(|configuration| configuration.index);
        if used != node.roster.committed.as_ref().map(|committed| committed.index) {
            return;
        }
        let leader = node.raft.as_ref().and_then(atomix_raft::Raft::leader);
        let known = leader.and_then(|leader| node.peers.outgoing.get(&leader));
        let links: Vec<LinkId> = match known {
            Some(link) => vec![*link],
            // A reserve member doesn't know the leader, so ask every member.
            None => node.peers.outgoing.values().copied().collect(),
        };
        for link in links {
            node.send(link, &Frame::Bootstrap(BootstrapMessage::Join(node.join_request())));
        }
    }
}

/// Returns whether this empty server may join through `address` (U5).
///
/// A cluster and its clone share a cluster ID, but have no member at the same address. If the seeds lead to
/// both, this rules out the one that fewer seeds lead to.
pub(super) fn may_join_at(node: &Node, address: &Address) -> bool {
    if node.options.autopilot.is_none() {
        return true;
    }
    let report = node.peers.targets.get(address).and_then(|target| target.report.as_ref());
    let Some((configuration, _)) = report else { return false };
    let margin: i32 = agreements(node, configuration).map(|agrees| if agrees { 1 } else { -1 }).sum();
    margin >= 0
}

/// Compares `configuration` with the configurations that the seeds recently reported for the same cluster ID.
/// For each one, yields whether the two configurations list a common member at the same address.
fn agreements<'a>(node: &'a Node, configuration: &'a Configuration) -> impl Iterator<Item = bool> + 'a {
    let is_common = move |member: &Member| {
        let record = configuration.member_by_incarnation(member.incarnation);
        record.is_some_and(|record| record.peer_address == member.peer_address)
    };
    let reports = node.peers.listed(&node.options).filter_map(|target| target.report.as_ref());
    reports
        .filter(move |(report, at)| {
            report.cluster == configuration.cluster && node.now.since(*at) < JOIN_TIMEOUT
        })
        .map(move |(report, _)| report.members.iter().any(is_common))
}

/// Connects to every member of the cluster that this server wants to join, because any of them may be the
/// leader.
pub(crate) fn ask_members(node: &mut Node, configuration: &Configuration) {
    let asked: Vec<_> = configuration.members.iter().map(|member| member.peer_address.clone()).collect();
    if node.joins() && asked != node.roster.join_addresses {
        node.roster.join_addresses = asked;
        node.update_targets();
    }
}

/// Returns whether a connection to a listed address has been open for too long without this server being
/// admitted to the cluster.
///
/// The address may resolve to several servers. If the one that responded is also empty, or is frozen,
/// redialing can reach a different one.
pub(crate) fn has_join_stalled(node: &Node, id: LinkId) -> bool {
    let Some(address) = node.links.link(id).and_then(|link| link.dialed.as_ref()) else { return false };
    let is_waiting = node.joins() && matches!(node.membership, Membership::Empty { .. });
    let is_old = node.peers.open_since(address).is_some_and(|since| node.now.since(since) >= JOIN_TIMEOUT);
    is_waiting && is_old && !node.roster.join_addresses.contains(address)
}

/// Returns whether the data directory proves that this server never had the role that it was started with,
/// which means that it was interrupted while joining.
///
/// If the server once had that role, an operator has changed it since, and the server must not ask for it
/// again. To be safe, this also returns `false` if a snapshot or corruption hides the older configurations.
pub(crate) fn was_interrupted(node: &Node, recovered: &Recovered) -> bool {
    let below = |configuration: &Configuration| {
        node.own_record(configuration).is_none_or(|record| wants_more_than(node, record.kind))
    };
    let forgotten = recovered.snapshot.as_ref().map(|meta| &meta.configuration);
    let entries = recovered.older.configurations().iter().chain(&recovered.entries);
    let entries = entries.filter(|entry| entry.kind == EntryKind::Configuration);
    let mut logged = entries.filter_map(|entry| codec::from_bytes::<Configuration>(&entry.payload).ok());
    let is_corrupt = recovered.repair_until.is_some() || !recovered.damage.is_empty();
    let snapshot_names_this = forgotten.is_some_and(|configuration| node.own_record(configuration).is_some());
    node.joins()
        && !is_corrupt
        && !snapshot_names_this
        && recovered.configuration.as_ref().is_some_and(below)
        && logged.all(|configuration| below(&configuration))
}

/// Returns whether this member was started to join a cluster and has a lower role than it asked for.
pub(crate) fn lacks_wanted_role(node: &Node) -> bool {
    let (Some(raft), Some(committed)) = (&node.raft, &node.roster.committed) else { return false };
    let below = committed.member(raft.server()).is_some_and(|record| wants_more_than(node, record.kind));
    below && node.joins() && matches!(node.membership, Membership::Member { .. })
}

fn wants_more_than(node: &Node, kind: MemberKind) -> bool {
    use MemberKind::{Learner, Reserve, Voter};
    let is_lower = matches!((kind, node.options.kind), (Learner | Reserve, Voter) | (Reserve, Learner));
    // A server that started from seeds never asks for a promotion, because the leader assigns its role.
    is_lower && node.options.autopilot.is_none()
}
