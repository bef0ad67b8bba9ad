//! Levels of resource kinds: which operations the programs of the members know.
//!
//! Servers send each other the levels of their programs, first on each link between members.

use std::collections::BTreeMap;

use atomix_protocol::codec::Frame;
use atomix_protocol::feature::{self, Feature, Offer, PROGRAM, UPGRADE};
use atomix_protocol::question::KindState;
use atomix_protocol::session::SessionEntry;
use atomix_protocol::stop::revision_of;
use atomix_protocol::upgrade::Hold;
use atomix_protocol::{Entry, EntryKind, LinkId, ServerId, SessionId, limits};
use atomix_session::{KindLevel, StateMachine};
use bytes::Bytes;

use super::holds::{self, LoggedHold};

/// What another server has announced.
#[derive(Debug)]
pub(crate) struct Announced {
    /// The link on which it came. A server that disconnects may come back with another program.
    pub(crate) link: LinkId,
    pub(crate) levels: BTreeMap<String, u16>,
    /// Its setting for upgrades.
    pub(crate) hold: Option<Hold>,
}

/// The levels of the members' programs.
#[derive(Debug, Default)]
pub(crate) struct MemberLevels {
    /// Levels of this server's program, by kind. Empty if the state machine has no kinds, and so needs no
    /// levels.
    pub(crate) own: BTreeMap<String, u16>,
    pub(crate) others: BTreeMap<ServerId, Announced>,
    /// Number of times that a member, or its program, may have changed. A leader compares the levels again
    /// after each.
    pub(crate) changes: u64,
    /// The hold that the applied levels have.
    pub(crate) hold: Option<LoggedHold>,
    /// The time of the last backup, as the applied levels have it.
    pub(crate) last_backup: Option<atomix_protocol::ClusterTime>,
    /// The features of this program for which `own` has no room.
    unannounced: Vec<Feature>,
    /// The kinds of `own` that have a revision, each with the name of that level.
    revisions: Vec<(String, String)>,
    /// The applied levels, as last [checked](MemberLevels::follow).
    agreed: atomix_session::Levels,
    /// Whether this program lacks a kind or an operation that they allow.
    has_gaps: bool,
    /// Whether a connected server lacks a level of `own`.
    is_ahead: bool,
    /// Whether a server with another program has connected since this one started.
    has_seen_other_binary: bool,
    /// Whether another server has reported the same of itself. The last server of an upgrade meets no other
    /// program.
    has_heard_of_upgrade: bool,
}

impl MemberLevels {
    pub(crate) fn new(kinds: Vec<KindLevel>, further: Vec<KindLevel>) -> Self {
        let all = kinds.into_iter().chain(further);
        let mut own: BTreeMap<_, _> = all.map(|KindLevel { kind, level }| (kind, level)).collect();
        let is_offered = |feature: &&Feature| match feature.offer() {
            Offer::Sessions => !own.is_empty(),
            _ => own.contains_key(feature.name()),
        };
        let mut features: Vec<Feature> = Feature::ALL.iter().filter(is_offered).copied().collect();
        // Other servers refuse too many levels, so features give way to those of the program.
        own.retain(|name, _| Feature::named(name).is_none());
        let unannounced = features.split_off(limits::KINDS.saturating_sub(own.len()).min(features.len()));
        own.extend(features.iter().map(|feature| (feature.name().into(), 1)));
        let names = own.keys().map(|kind| (kind.clone(), revision_of(kind)));
        let revisions = names.filter(|(_, name)| own.contains_key(name)).collect();
        MemberLevels { own, unannounced, revisions, ..MemberLevels::default() }
    }

    /// Returns the levels of this server's program and its setting, for the first frame on a link that it
    /// dialled.
    pub(crate) fn announcement(&self, program: u64, hold: Option<Hold>) -> Frame {
        let mut levels = self.of_program(program);
        if self.has_seen_other_binary && levels.contains_key(PROGRAM) {
            levels.insert(UPGRADE.into(), 1);
        }
        if let Some(hold) = hold.filter(|_| levels.len() < limits::KINDS) {
            levels.insert(holds::announced(hold), 1);
        }
        Frame::Kinds(levels.into_iter().collect())
    }

    /// Returns what each server with this executable and these kinds announces.
    fn of_program(&self, program: u64) -> BTreeMap<String, u16> {
        let mut levels = self.own.clone();
        if !self.revisions.is_empty() && levels.len() + 2 <= limits::KINDS {
            levels.insert(PROGRAM.into(), program as u16);
        }
        levels
    }

    /// Takes the levels that another server has announced.
    pub(crate) fn hear(&mut self, from: ServerId, link: LinkId, levels: Vec<(String, u16)>, program: u64) {
        let mut levels: BTreeMap<_, _> = levels.into_iter().collect();
        self.has_heard_of_upgrade |= levels.remove(UPGRADE).is_some();
        let hold = levels.keys().find_map(|name| holds::setting_in(name));
        levels.retain(|name, _| !feature::is_record(name));
        self.has_seen_other_binary |= levels != self.of_program(program);
        levels.remove(PROGRAM);
        self.others.insert(from, Announced { link, levels, hold });
        self.changed();
    }

    /// Returns whether servers have run different programs since this one started, or shortly before.
    pub(crate) fn knows_of_upgrade(&self) -> bool {
        self.has_seen_other_binary || self.has_heard_of_upgrade
    }

    /// Returns whether a level is the revision of one of this program's kinds.
    pub(crate) fn is_revision(&self, level: &str) -> bool {
        self.revisions.iter().any(|(_, name)| name == level)
    }

    /// Takes the applied levels, and checks that this program has their features and revisions. Otherwise it
    /// would apply entries in the old way (M2, M10). It may lack kinds and operations until an entry uses them.
    ///
    /// # Errors
    /// The cause and the remedy.
    pub(crate) fn follow(&mut self, agreed: &atomix_session::Levels) -> Result<(), String> {
        if self.agreed == *agreed {
            return Ok(());
        }
        self.agreed = agreed.clone();
        self.hold = LoggedHold::find(agreed);
        self.last_backup = crate::snapshots::last_backup::find(agreed);
        self.changed();
        let is_lacking = |(name, level): &(&str, u16)| !feature::is_record(name) && *level > self.known(name);
        let lacking: Vec<_> = agreed.iter().filter(is_lacking).collect();
        self.has_gaps = !lacking.is_empty();
        // A program knows each feature in the table, even if it has no use for it.
        let is_unknown = |(name, level): &(&str, u16)| {
            feature::is_feature(name) && (Feature::named(name).is_none() || *level > 1)
        };
        if let Some((name, _)) = lacking.into_iter().find(is_unknown) {
            return Err(format!(
                "the cluster uses the feature {name} of a later version of Atomix, but this binary has version \
                 {}; start this server with the later release",
                env!("CARGO_PKG_VERSION")
            ));
        }
        self.revisions
            .iter()
            .try_for_each(|(kind, name)| check_revision(kind, agreed.of(name), self.known(name)))
    }

    /// Returns the applied level of a kind or a feature.
    pub(crate) fn agreed(&self, name: &str) -> u16 {
        self.agreed.of(name)
    }

    /// Returns whether this program has kinds of its own, whose code may take any time.
    pub(crate) fn has_own_kinds(&self) -> bool {
        !self.revisions.is_empty()
    }

    /// Returns the level of this server's program.
    pub(crate) fn known(&self, name: &str) -> u16 {
        let is_unannounced = || self.unannounced.iter().any(|feature| feature.name() == name);
        self.own.get(name).copied().unwrap_or_else(|| is_unannounced().into())
    }

    /// Checks that this program has the kinds and operations of the entry that it applies next (M2).
    ///
    /// # Errors
    /// The cause and the remedy.
    pub(crate) fn check_entry(&self, machine: &dyn StateMachine, entry: &Entry) -> Result<(), String> {
        if !self.has_gaps || entry.kind != EntryKind::Session {
            return Ok(());
        }
        let Ok(SessionEntry::Command(header, command)) = SessionEntry::decode(&entry.payload) else {
            return Ok(());
        };
        let mut used = self.used_by(machine, header.session, &command);
        used.try_for_each(|used| check_operation(&used.kind, used.level, self.known(&used.kind)))
    }

    /// Returns the kinds and operations that a command uses, as far as the applied levels allow them. All
    /// programs refuse the others alike.
    pub(crate) fn used_by(
        &self,
        machine: &dyn StateMachine,
        session: SessionId,
        command: &Bytes,
    ) -> impl Iterator<Item = KindLevel> {
        machine
            .needs(session, command)
            .into_iter()
            .filter(|needed| needed.level <= self.agreed.of(&needed.kind))
    }

    /// Returns whether this server or a connected one may lack a kind or an operation that the cluster may use.
    pub(crate) fn is_mixed(&self) -> bool {
        self.has_gaps || self.is_ahead
    }

    /// Notes that a member, or its program, may have changed.
    pub(crate) fn changed(&mut self) {
        self.changes += 1;
        let is_behind = |other: &Announced| self.own.iter().any(|(name, level)| other.of(name) < *level);
        self.is_ahead = self.others.values().any(is_behind);
    }

    /// Forgets the levels that came on a closed link.
    pub(crate) fn forget(&mut self, server: ServerId, link: LinkId) {
        if self.others.get(&server).is_some_and(|other| other.link == link) {
            self.others.remove(&server);
        }
    }

    /// Returns whether a server has reported that it has a kind.
    pub(crate) fn knows(&self, server: ServerId, kind: &str) -> bool {
        self.others.get(&server).is_some_and(|other| other.of(kind) > 0)
    }

    /// Returns whether clients can open a kind, or will when the upgrade is finished.
    pub(crate) fn state_of(&self, kind: &str) -> KindState {
        if self.agreed.of(kind) > 0 {
            KindState::On
        } else if self.own.contains_key(kind) || self.others.values().any(|other| other.of(kind) > 0) {
            KindState::Pending
        } else {
            KindState::Missing
        }
    }

    /// Returns whether a connected server lacks a kind that all had before. Such a server runs an earlier
    /// program again.
    pub(crate) fn is_missing(&self, kind: &str) -> bool {
        self.others.values().any(|other| other.of(kind) == 0)
    }

    /// Returns the level of a kind that all of these servers have. It is zero if one of them lacks the kind,
    /// or has not reported.
    pub(crate) fn common(&self, kind: &str, own: u16, servers: impl Iterator<Item = ServerId>) -> u16 {
        let of = |server| self.others.get(&server).map_or(0, |other| other.of(kind));
        servers.fold(own, |least, server| least.min(of(server)))
    }
}

impl Announced {
    /// Returns the level of that server's program.
    pub(crate) fn of(&self, name: &str) -> u16 {
        self.levels.get(name).copied().unwrap_or(0)
    }
}

/// Checks that a program has the revision of a kind that the cluster uses (M10).
pub(crate) fn check_revision(kind: &str, used: u16, known: u16) -> Result<(), String> {
    if used <= known {
        return Ok(());
    }
    Err(format!(
        "the cluster uses revision {used} of {kind}, but this binary has revision {known}; start this server \
         with the later release"
    ))
}

/// Checks that a program has a kind that the cluster uses, with an operation.
pub(crate) fn check_operation(kind: &str, used: u16, known: u16) -> Result<(), String> {
    let problem = match known {
        _ if used <= known => return Ok(()),
        0 => format!("the cluster uses {kind}, but this binary lacks it"),
        _ => format!(
            "the cluster uses operation {used} of {kind}, but this binary has only {known} operations"
        ),
    };
    Err(format!("{problem}; start this server with the release that has it"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_give_way_to_kinds_from_the_end_of_their_table() {
        let level = |kind: String| KindLevel { kind, level: 1 };
        for room in 0..=Feature::ALL.len() {
            let kinds = (room..limits::KINDS).map(|number| level(number.to_string())).collect();
            let features = Feature::ALL.iter().map(|feature| level(feature.name().into())).collect();
            let levels = MemberLevels::new(kinds, features);
            let announced = Feature::ALL.iter().filter(|feature| levels.own.contains_key(feature.name()));
            assert!(announced.eq(&Feature::ALL[..room]));
            assert!(Feature::ALL.iter().all(|feature| levels.known(feature.name()) == 1));
        }
    }
}
