//! Automatic membership: the leader chooses the roles of the servers that have started from seeds.
//!
//! Each decision is an ordinary change of the configuration, with all checks that an operator's change gets.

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

/// Settings of a server that starts from seeds.
#[derive(Clone, Debug)]
pub struct AutopilotOptions {
    /// Number of voters. The highest number among the members counts, so a deployment changes it only once.
    pub voters: u8,
    /// Number of members without a vote that keep a copy. The leader's setting counts.
    pub standbys: usize,
    /// Whether this server's data is lost when it stops. Each stop then leaves the cluster.
    pub has_ephemeral_disk: bool,
    /// Failure domain of this server. Empty if it has none.
    pub zone: String,
    /// Time after which a member that does not answer loses its role. The leader's setting counts.
    pub replace_after: Duration,
    /// Maximum wait of a server that stops for the successor of its vote.
    pub hand_over_timeout: Duration,
    /// Whether this server knows that the cluster exists, and so takes no part in a new one.
    pub expects_cluster: bool,
}

impl Default for AutopilotOptions {
    fn default() -> Self {
        AutopilotOptions {
            voters: 3,
            standbys: 2,
            has_ephemeral_disk: false,
            zone: String::new(),
            replace_after: Duration::from_secs(30),
            hand_over_timeout: Duration::from_secs(20),
            expects_cluster: false,
        }
    }
}

/// This server's own stop, and its decisions as a leader.
#[derive(Debug, Default)]
pub(crate) struct Autopilot {
    departing: Option<Departing>,
    /// The configuration for which the policy has last run.
    decided_for: Index,
}

impl Autopilot {
    /// Observes the members, and requests the next step of the policy.
    pub(crate) fn on_time(&mut self, node: &mut Node, members: &mut Members) {
        self.continue_departure(node, members);
        let has_looked = members.presences.observe(node);
        let committed = node.roster.committed_index();
        if has_looked || core::mem::replace(&mut self.decided_for, committed) != committed {
            take_step(node, members);
        }
    }
}

/// Takes the profile of a member, and answers its wish to stop.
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
        node.send_autopilot(id, &Message::Release);
    }
}

/// Returns whether this server leads, and can do nothing more for a member that wants to stop.
fn may_go(node: &mut Node, members: &mut Members, server: ServerId) -> bool {
    if !node.is_established() {
        return false;
    }
    take_step(node, members);
    // A change that is in progress may need the member's vote, or give it one.
    is_idle(node, members) && view(node, &members.presences).is_some_and(|view| view.may_go(server))
}

fn is_idle(node: &Node, members: &Members) -> bool {
    let is_pending = node.raft.as_ref().is_none_or(|raft| raft.is_change_pending() || raft.is_handing_over());
    !is_pending && !members.has_requests() && node.unnoted_configuration().is_none()
}

/// Requests the most urgent step that consensus would accept.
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

/// Adds a successor to an operator's removal of the only voter. A stop would not move that vote from a lasting disk
/// to an ephemeral one.
pub(crate) fn pass_only_vote(node: &Node, presences: &Presences, change: &mut Change) {
    let removes_leader = node.server().is_some_and(|own| change.remove == [own]);
    if removes_leader && change.set_kind.is_empty() && node.is_majority_alone() {
        let successor = view(node, presences).and_then(|view| view.best_successor());
        change.set_kind.extend(successor.map(|server| (server, MemberKind::Voter)));
    }
}

/// Returns the role for a joining server that has started from seeds, if this leader chooses roles.
pub(crate) fn role_of_newcomer(node: &Node, presences: &Presences) -> Option<MemberKind> {
    Some(view(node, presences)?.role_of_newcomer())
}

/// Returns the members with their next changes, if this leader chooses roles.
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

/// Returns the stopped voters that only a persistent disk can replace, if this leader chooses roles.
pub(crate) fn held_votes(node: &Node, presences: &Presences) -> Vec<ServerId> {
    view(node, presences).map(|view| view.held_votes()).unwrap_or_default()
}

/// Returns the highest number of voters in the members' settings, if this member has started from seeds.
pub(crate) fn wanted_voters(node: &Node) -> Option<usize> {
    let own = node.options.autopilot.as_ref()?.voters;
    let members = node.configuration()?.members.iter();
    let profiles = members.filter_map(|member| node.roster.profiles.get(&member.id)?.as_ref());
    Some(profiles.map(|profile| profile.voters).fold(own, u8::max).into())
}

/// Returns the input of the policy, if this server leads and has started from seeds.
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
            // The member has not connected since this server started, so it must not stay in the list for ever.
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
