//! The clusters that the search covers. Members are described in the notation of `tests::view`.

use super::super::tests::view;
use super::*;

/// The possible combinations of disk type and intent. A server with an ephemeral disk leaves instead of
/// stopping, so a server that announces a stop is known to have a persistent disk.
pub(super) const ALL_DISKS: &[&str] = &["", "stop", "leave", "E", "E:leave", "?", "?:leave"];
/// Like `ALL_DISKS`, but without servers whose disk type is unknown.
pub(super) const KNOWN_DISKS: &[&str] = &["", "stop", "leave", "E", "E:leave"];

/// The conditions, other than disk type and intent, that the leader can observe in a member. For each
/// timeout, the list includes a duration below it and one above it.
pub(super) const ALL_CONDITIONS: &[&str] = &[
    "",
    "new",
    "behind",
    "5",
    "40",
    "400",
    "7:replaced",
    "40:hangs",
    "40:unheard",
    "5:wiped",
    "filled",
    "full",
    "loop",
    "fixed",
    "40:fixed",
];

pub(super) const ZONES: [&str; 3] = ["a", "b", "c"];

/// The disk, intent and condition of a member, none of which the policy can change.
pub(super) struct Traits {
    remarks: &'static str,
    member: MemberView<'static>,
}

/// Returns the combinations that can occur.
pub(super) fn traits(disks: &[&str], conditions: &[&str]) -> Vec<Traits> {
    let parse = |disk: &str, condition: &str| {
        let words = ["L", disk, condition].into_iter().filter(|word| !word.is_empty());
        let text: &'static str = Vec::from_iter(words).join(":").leak();
        Traits { remarks: &text[1..], member: view(0, text).members[0] }
    };
    let can_occur = |Traits { member, .. }: &Traits| {
        // Intents and ephemeral disks are only known from the member's own profile.
        let has_told = member.intent != Intent::Stay || member.is_ephemeral();
        (member.was_heard && member.is_managed) || !has_told
    };
    let all = disks.iter().flat_map(|disk| conditions.iter().map(move |condition| parse(disk, condition)));
    all.filter(can_occur).collect()
}

/// Settings and members, without their roles.
pub(super) struct Cluster<'a> {
    goal: Goal,
    /// The traits and the zone of each member.
    members: Vec<(&'a Traits, &'static str)>,
}

/// The part of a cluster that the policy changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Roles {
    /// The role of each member, or `None` once it has been removed.
    pub(super) kinds: [Option<MemberKind>; 12],
    pub(super) leader: usize,
}

impl<'a> Cluster<'a> {
    pub(super) fn new((voters, standbys): (usize, usize), members: Vec<(&'a Traits, &'static str)>) -> Self {
        Cluster { goal: Goal { voters, standbys, replace_after: Duration::from_secs(30) }, members }
    }

    pub(super) fn size(&self) -> usize {
        self.members.len()
    }

    /// Returns whether the leader is a responding voter that runs this policy.
    pub(super) fn has_valid_leader(&self, roles: Roles) -> bool {
        let leader = &self.members[roles.leader].0.member;
        let runs_policy = leader.is_managed && leader.disk != Disk::Unknown;
        roles.kinds[roles.leader] == Some(Voter) && leader.presence.is_up() && runs_policy
    }

    /// Returns what the leader sees.
    pub(super) fn view(&self, roles: Roles) -> View<'static> {
        let mut members = Vec::with_capacity(self.size());
        for (index, (Traits { member, .. }, zone)) in self.members.iter().enumerate() {
            let Some(kind) = roles.kinds[index] else { continue };
            // A reserve member has no copy of the data and writes nothing, so it doesn't report a full disk.
            let hides_full_disk = kind == Reserve && matches!(member.health, Health::Full(_));
            members.push(MemberView {
                id: ServerId(index as u64 + 1),
                kind,
                zone,
                is_leader: index == roles.leader,
                is_caught_up: kind != Reserve && member.is_caught_up && member.presence.is_up(),
                health: if hides_full_disk { Health::Good } else { member.health },
                ..*member
            });
        }
        // A new server has to wait to join only if the member list is full (`limits::MEMBERS`), and these
        // clusters are far smaller than that. The search therefore doesn't cover a stopping voter whose
        // successor is waiting to join.
        View { goal: self.goal, members, has_applicant: false }
    }

    pub(super) fn describe(&self, roles: Roles) -> String {
        let members = self.members.iter().zip(roles.kinds).map(|((traits, zone), kind)| match kind {
            Some(kind) => format!("{}:{zone}{}", &format!("{kind:?}")[..1], traits.remarks),
            None => "-".into(),
        });
        let Goal { voters, standbys, .. } = self.goal;
        let (members, leader) = (Vec::from_iter(members).join(" "), roles.leader + 1);
        format!("{members} (member {leader} leads, voters = {voters}, standbys = {standbys})")
    }
}

/// The dimensions of one search.
pub(super) struct Scope {
    pub(super) members: usize,
    pub(super) disks: &'static [&'static str],
    pub(super) conditions: &'static [&'static str],
    pub(super) zones: usize,
    /// Pairs of `voters` and `standbys` settings.
    pub(super) goals: &'static [(usize, usize)],
    /// Whether to try the same members with their ids in every order. Ids only break ties, so larger searches save
    /// a factor of up to 120 by trying one order.
    pub(super) has_every_order: bool,
}

impl Scope {
    pub(super) fn for_each_cluster(&self, size: usize, mut visit: impl FnMut(&Cluster)) {
        let traits = traits(self.disks, self.conditions);
        // The names of zones don't matter, so it is enough to use them in alphabetical order.
        let is_canonical = |zones: &Vec<usize>| {
            (0..size).all(|index| zones[index] == 0 || zones[..index].contains(&(zones[index] - 1)))
        };
        let layouts: Vec<_> = tuples(size, self.zones).filter(is_canonical).collect();
        for choice in tuples(size, traits.len()).filter(|choice| self.has_every_order || choice.is_sorted()) {
            for zones in &layouts {
                for goal in self.goals {
                    let members =
                        choice.iter().zip(zones).map(|(index, zone)| (&traits[*index], ZONES[*zone]));
                    visit(&Cluster::new(*goal, members.collect()));
                }
            }
        }
    }
}

/// Returns every list of `length` numbers below `base`.
pub(super) fn tuples(length: usize, base: usize) -> impl Iterator<Item = Vec<usize>> {
    let digits = move |number| (0..length as u32).map(|place| number / base.pow(place) % base).collect();
    (0..base.pow(length as u32)).map(digits)
}
