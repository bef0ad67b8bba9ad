//! Automatic membership, in which the leader assigns the roles of the servers that started from seeds.
//!
//! This module collects what the leader knows about the members, passes it to `policy`, and requests the
//! resulting step. Each step is an ordinary membership change, and goes through the same safety checks as an
//! operator's. The other submodules mostly handle a server's own side: becoming ready (`arrival`), leader
//! changes (`interim`), stopping (`departure`), losing contact (`standing`) and being removed (`removal`).

pub(crate) mod arrival;
pub(crate) mod crashes;
pub(crate) mod departure;
pub(crate) mod interim;
pub(crate) mod policy;
pub(crate) mod removal;
pub(crate) mod standing;

use core::time::Duration;

use atomix_protocol::autopilot::{Intent, Message, Outlook, Profile};
use atomix_protocol::change::Change;
use atomix_protocol::{Index, LinkId, Member, MemberKind, ServerId, limits};

use self::departure::Departing;
use self::policy::{Goal, Health, MemberView, Step, View};
use crate::forming::joining::FULL_LIST_TIME;
use crate::members::Members;
use crate::members::presence::Presences;
use crate::node::Node;

/// Settings for a server that starts from seeds.
#[derive(Clone, Debug)]
pub struct AutopilotOptions {
    /// The number of voters to maintain. The leader uses the highest setting among the members, so that the
    /// number changes only once during a rolling deployment.
    pub voters: u8,
    /// The number of nonvoting members that keep a copy of the data. Only the leader's setting is used.
    pub standbys: usize,
    /// Whether this server loses its data when it exits. If so, it leaves the cluster whenever it stops.
    pub has_ephemeral_disk: bool,
    /// Whether this server may join with an ephemeral disk even if every member has a persistent one.
    pub mixed_disks: bool,
    /// This server's failure domain, or an empty string if it has none.
    pub zone: String,
    /// How long a member can be unresponsive before it loses its role. Only the leader's setting is used.
    pub replace_after: Duration,
    /// The longest that a stopping server waits for another member to replace it as a voter.
    pub hand_over_timeout: Duration,
    /// Whether the cluster is known to exist already, in which case this server never helps form a new one.
    pub expects_cluster: bool,
}

impl Default for AutopilotOptions {
    fn default() -> Self {
        AutopilotOptions {
            voters: 3,
            standbys: 2,
            has_ephemeral_disk: false,
            mixed_disks: false,
            zone: String::new(),
            replace_after: Duration::from_secs(30),
            hand_over_timeout: Duration::from_secs(20),
            expects_cluster: false,
        }
    }
}

/// Drives this server's graceful stop and, while it is the leader, runs the role policy.
#[derive(Debug, Default)]
pub(crate) struct Autopilot {
    departing: Option<Departing>,
    /// The index of the last committed configuration that triggered a run of the policy.
    decided_for: Index,
}

impl Autopilot {
    /// Continues a graceful stop, observes the members, and requests the policy's next step.
    pub(crate) fn on_time(&mut self, node: &mut Node, members: &mut Members) {
        self.continue_departure(node, members);
        let has_looked = members.presences.observe(node);
        let committed = node.roster.committed_index();
        if has_looked || core::mem::replace(&mut self.decided_for, committed) != committed {
            take_step(node, members);
        }
    }
}

/// Records a member's profile. If the member wants to stop and can safely do so now, tells it that it may
/// exit.
pub(crate) fn on_profile(
    node: &mut Node,
    members: &mut Members,
    id: LinkId,
    from: ServerId,
    profile: Profile,
) {
    let intent = profile.intent;
    if let Some(boot_nonce) = node.links.peer(id).map(|peer| peer.boot_nonce) {
        crashes::note_process(node, from, boot_nonce);
    }
    let before = node.roster.profiles.get(&from).and_then(Option::as_ref);
    if intent == Intent::Stay && before.is_none_or(|before| before.intent == Intent::Stop) {
        members.presences.note_return(from);
    }
    node.note_profile(from, Some(profile));
    if intent != Intent::Stay && may_go(node, members, from) {
        node.send_autopilot(id, Message::Release);
    }
}

/// Returns whether this server is the leader and can allow `server`, which is stopping or leaving, to exit.
/// Before deciding, starts the role policy's next membership change if one is due.
fn may_go(node: &mut Node, members: &mut Members, server: ServerId) -> bool {
    if !node.is_established() {
        return false;
    }
    take_step(node, members);
    // A membership change in progress may need the member's vote, or may be promoting the member.
    is_idle(node, members) && view(node, &members.presences).is_some_and(|view| view.may_go(server))
}

fn is_idle(node: &Node, members: &Members) -> bool {
    let is_pending = node.raft.as_ref().is_none_or(|raft| raft.is_change_pending() || raft.is_handing_over());
    !is_pending && !members.has_requests() && node.unnoted_configuration().is_none()
}

/// Requests the most urgent step that Raft would accept, unless a change is already in progress.
fn take_step(node: &mut Node, members: &mut Members) {
    let (Some(raft), Some(view)) = (&node.raft, view(node, &members.presences)) else { return };
    if !is_idle(node, members) {
        return;
    }
    let mut changes =
        view.steps().into_iter().map(|step| (change_for(step, raft.configuration().index), step));
    if let Some((change, step)) = changes.find(|(change, _)| raft.plan(node.now, change).refused.is_none()) {
        members.request_step(node, change, step);
    }
}

fn change_for(step: Step, expected: Index) -> Change {
    let mut change = Change { expected, set_kind: step.promote.into_iter().collect(), ..Change::default() };
    match step.demote {
        Some((server, Some(kind))) => change.set_kind.push((server, kind)),
        Some((server, None)) => change.remove.push(server),
        None => {}
    }
    change
}

/// If an operator's change removes the only voter, extends the change so that it also promotes a successor.
///
/// This lets an operator move the vote from a persistent disk to an ephemeral one, which a graceful stop does
/// only if the server is leaving permanently.
pub(crate) fn pass_only_vote(node: &Node, presences: &Presences, change: &mut Change) {
    let removes_leader = node.server().is_some_and(|own| change.remove == [own]);
    if removes_leader && change.set_kind.is_empty() && node.is_majority_alone() {
        let successor = view(node, presences).and_then(|view| view.best_successor());
        change.set_kind.extend(successor.map(|server| (server, MemberKind::Voter)));
    }
}

/// Returns the initial role for a joining server that started from seeds, or `None` unless this server is a
/// leader that assigns roles.
pub(crate) fn role_of_newcomer(node: &Node, presences: &Presences) -> Option<MemberKind> {
    Some(view(node, presences)?.role_of_newcomer())
}

/// Returns each member's zone and next expected role change. Empty unless this server is a leader that
/// assigns roles.
pub(crate) fn outlooks(node: &Node, presences: &Presences) -> Vec<Outlook> {
    let Some(view) = view(node, presences) else { return Vec::new() };
    let forecast = view.forecast();
    let outlook = |member: &MemberView| {
        let next = forecast.iter().find_map(|(wait, step)| {
            let (_, kind) = step.changes().find(|(server, _)| *server == member.id)?;
            Some(format!("{} in {}s", Step::fate(kind), wait.as_secs()))
        });
        let (server, is_managed) = (member.id, member.is_managed);
        Outlook { server, zone: member.zone.into(), is_managed, next: next.unwrap_or_default() }
    };
    view.members.iter().map(outlook).collect()
}

/// Returns the stopped voters that only a member with a persistent disk may replace. Empty unless this server
/// is a leader that assigns roles.
pub(crate) fn held_votes(node: &Node, presences: &Presences) -> Vec<ServerId> {
    view(node, presences).map(|view| view.held_votes()).unwrap_or_default()
}

/// Returns the highest `voters` setting among the members, or `None` unless this server started from seeds
/// and has a configuration.
pub(crate) fn wanted_voters(node: &Node) -> Option<usize> {
    let own = node.options.autopilot.as_ref()?.voters;
    let members = node.configuration()?.members.iter();
    let profiles = members.filter_map(|member| node.roster.profiles.get(&member.id)?.as_ref());
    Some(profiles.map(|profile| profile.voters).fold(own, u8::max).into())
}

/// Builds the policy's input, or returns `None` unless this server is an established leader that started from
/// seeds.
fn view<'a>(node: &'a Node, presences: &Presences) -> Option<View<'a>> {
    let settings = node.options.autopilot.as_ref().filter(|_| node.is_established())?;
    let raft = node.raft.as_ref()?;
    let all = &raft.configuration().members;
    let profile_of = |member: &Member| node.roster.profiles.get(&member.id).and_then(Option::as_ref);
    let view_of = |member: &Member| {
        let is_leader = member.id == raft.server();
        let presence = presences.of(node, member.id);
        let supersedes = |later: &Member| {
            later.id > member.id && later.peer_address == member.peer_address && node.peers.reaches(later.id)
        };
        let is_managed = match node.roster.profiles.get(&member.id) {
            Some(profile) => profile.is_some(),
            // This member hasn't reported whether its role is automatic or fixed. Treat the role as automatic
            // unless the member is up and reachable, so that a dead member is eventually removed.
            None => !presence.is_up() || !node.peers.reaches(member.id),
        };
        let health = if crashes::is_looping(node, member.id) {
            Health::CrashLoop
        } else {
            presences.full_for(member.id).map_or(Health::Good, Health::Full)
        };
        MemberView {
            id: member.id,
            kind: member.kind,
            zone: if is_leader { &settings.zone } else { profile_of(member).map_or("", |it| &it.zone) },
            intent: node.intent_of(member.id),
            disk: node.disk_of(member.id),
            presence,
            is_connected: node.peers.reaches(member.id),
            was_heard: is_leader || node.roster.profiles.contains_key(&member.id),
            health,
            has_replacement: presences.has_replacement(member.id),
            is_managed: is_leader || is_managed,
            is_leader,
            is_caught_up: raft.is_caught_up(node.now, member.id),
            is_superseded: !is_leader && !node.peers.reaches(member.id) && all.iter().any(supersedes),
        }
    };
    let goal = Goal {
        voters: wanted_voters(node)?,
        standbys: settings.standbys.min(limits::MEMBERS),
        replace_after: settings.replace_after,
    };
    let has_applicant = node.roster.last_full_rejection.is_some_and(|at| node.now.since(at) < FULL_LIST_TIME);
    Some(View { goal, members: all.iter().map(view_of).collect(), has_applicant })
}
