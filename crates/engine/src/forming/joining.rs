//! Joining a cluster that exists. The server sends join requests until it has the role that it was started to
//! have.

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

/// Time after which a server that has not joined dials a listed address anew.
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a leader's word counts that the list of members is full. It covers an election.
pub(crate) const FULL_LIST_TIME: Duration = Duration::from_secs(3);

impl Forming {
    /// Returns whether this server without a configuration has chosen a cluster, or has been its member.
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

    /// Returns the leader, if this server stays outside only because the list of members is full.
    pub(crate) fn leader_of_full_list(&self, node: &Node) -> Option<ServerId> {
        let (leader, heard) = self.full_list?;
        let is_outside = matches!(node.membership, Membership::Empty { outside_of: Some(_) });
        (is_outside && node.now.since(heard) < FULL_LIST_TIME).then_some(leader)
    }

    /// Returns the configuration of the cluster whose list is too full for this server. Its clients use that cluster.
    pub(crate) fn full_configuration<'a>(&self, node: &'a Node) -> Option<&'a Configuration> {
        self.leader_of_full_list(node)?;
        let Membership::Empty { outside_of } = node.membership else { return None };
        let targets = node.roster.join_addresses.iter().filter_map(|address| node.peers.targets.get(address));
        let reports = targets.filter_map(|target| target.report.as_ref()).map(|(report, _)| report);
        reports.filter(|report| Some(report.cluster) == outside_of).max_by_key(|report| report.index)
    }

    /// Notes the configuration that the server at an address has reported, if this one is empty and has seeds.
    pub(super) fn note_report(&mut self, node: &mut Node, address: &Address, configuration: &Configuration) {
        let is_searching =
            node.options.autopilot.is_some() && matches!(node.membership, Membership::Empty { .. });
        if !is_searching || configuration.members.len() > limits::MEMBERS {
            return;
        }
        if let Some(target) = node.peers.targets.get_mut(address) {
            target.report = Some((configuration.clone(), node.now));
        }
        // The indexes of a cluster and of its copy can't be compared.
        if agreements(node, configuration).any(|agrees| !agrees) {
            self.absent_from = Index::ZERO;
        }
    }

    /// Continues an interrupted join after a restart. If the join was not interrupted, a server with a lower
    /// role reports that it does not ask.
    pub(crate) fn resume_joining(&mut self, node: &mut Node, interrupted: bool) {
        self.next_join = interrupted.then_some(node.now);
        if !interrupted && lacks_wanted_role(node) {
            node.notice(Notice::PromotionNotRequested);
        }
    }

    /// Ends the join requests once this server has the role that it wanted. From then on only an operator
    /// changes its role.
    pub(crate) fn end_joining(&mut self, node: &Node) {
        if !lacks_wanted_role(node) {
            self.next_join = None;
        }
    }

    /// Sends a join request again, until this member has had the role that it wants.
    pub(crate) fn repeat_join(&mut self, node: &mut Node) {
        let is_due = self.next_join.take_if(|at| *at <= node.now).is_some();
        if !is_due || !lacks_wanted_role(node) {
            return;
        }
        self.next_join = Some(node.now + REPEAT);
        // An uncommitted configuration in the log may give this server the role, or an applied one may have
        // given it before.
        let used = node.configuration().map(|configuration| configuration.index);
        if used != node.roster.committed.as_ref().map(|committed| committed.index) {
            return;
        }
        let leader = node.raft.as_ref().and_then(atomix_raft::Raft::leader);
        let known = leader.and_then(|leader| node.peers.outgoing.get(&leader));
        let links: Vec<LinkId> = match known {
            Some(link) => vec![*link],
            // A reserve member does not know the leader.
            None => node.peers.outgoing.values().copied().collect(),
        };
        for link in links {
            node.send(link, &Frame::Bootstrap(BootstrapMessage::Join(node.join_request())));
        }
    }
}

/// Returns whether this empty server may join through an address. A cluster and its copy have one id, but no member
/// at the same address. If the seeds name both, the one with fewer seeds is left out (U5).
pub(super) fn may_join_at(node: &Node, address: &Address) -> bool {
    if node.options.autopilot.is_none() {
        return true;
    }
    let report = node.peers.targets.get(address).and_then(|target| target.report.as_ref());
    let Some((configuration, _)) = report else { return false };
    let margin: i32 = agreements(node, configuration).map(|agrees| if agrees { 1 } else { -1 }).sum();
    margin >= 0
}

/// Returns, for each seed that has lately reported the same cluster id, whether the two have a member in common.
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

/// Connects to all members of the cluster that this server wants to join, since one of them leads.
pub(crate) fn ask_members(node: &mut Node, configuration: &Configuration) {
    let asked: Vec<_> = configuration.members.iter().map(|member| member.peer_address.clone()).collect();
    if node.joins() && asked != node.roster.join_addresses {
        node.roster.join_addresses = asked;
        node.update_targets();
    }
}

/// Returns whether a link to a listed address has not led into the cluster in time. The address may be a name
/// of several servers. The server that answered may be empty too, or frozen, and the next dial reaches
/// another one.
pub(crate) fn has_join_stalled(node: &Node, id: LinkId) -> bool {
    let Some(address) = node.links.link(id).and_then(|link| link.dialed.as_ref()) else { return false };
    let is_waiting = node.joins() && matches!(node.membership, Membership::Empty { .. });
    let is_old = node.peers.open_since(address).is_some_and(|since| node.now.since(since) >= JOIN_TIMEOUT);
    is_waiting && is_old && !node.roster.join_addresses.contains(address)
}

/// Returns whether the directory shows that this server never had the role that it was started to have. Then
/// it was interrupted while joining, and goes on. If it once had the role, an operator has changed it since.
/// If a snapshot or corruption hides the earlier configurations, the server does not ask again.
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

/// Returns whether this member was started to join, and has a lower role than it wants.
pub(crate) fn lacks_wanted_role(node: &Node) -> bool {
    let (Some(raft), Some(committed)) = (&node.raft, &node.roster.committed) else { return false };
    let below = committed.member(raft.server()).is_some_and(|record| wants_more_than(node, record.kind));
    below && node.joins() && matches!(node.membership, Membership::Member { .. })
}

fn wants_more_than(node: &Node, kind: MemberKind) -> bool {
    use MemberKind::{Learner, Reserve, Voter};
    let is_lower = matches!((kind, node.options.kind), (Learner | Reserve, Voter) | (Reserve, Learner));
    // The leader chooses the role of a server that has started from seeds.
    is_lower && node.options.autopilot.is_none()
}
