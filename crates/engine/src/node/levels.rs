//! Tracks which resource types, operations and features each member's binary supports (M3).
//!
//! Support is expressed as named version numbers, called *levels*. The level of a resource type (a *kind*) is
//! its highest operation number. Features and code revisions have levels too. A server announces its binary's
//! levels at the start of every connection that it opens to another member. The *agreed* levels are those
//! that the cluster has enabled through the log.

use std::collections::{BTreeMap, BTreeSet};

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
use crate::admission::waiting_period::LoggedWait;
use crate::admission::{default_quota, doubters};
use crate::members::mixed_disks;

/// The levels that another server announced.
#[derive(Debug)]
pub(crate) struct Announced {
    /// The connection on which the announcement arrived. The announcement is valid only while that connection
    /// is open, because the server may come back with a different binary.
    pub(crate) link: LinkId,
    pub(crate) levels: BTreeMap<String, u16>,
    /// The server's setting for upgrade holds.
    pub(crate) hold: Option<Hold>,
    /// The server's default memory quota, if it has no explicit one.
    pub(crate) default_quota: Option<u64>,
}

/// The levels that this server and the other members support, and those that the cluster has enabled.
#[derive(Debug, Default)]
pub(crate) struct MemberLevels {
    /// The levels that this server's binary supports, by name. This is empty if the state machine has no
    /// resource types, and therefore needs no levels.
    pub(crate) own: BTreeMap<String, u16>,
    pub(crate) others: BTreeMap<ServerId, Announced>,
    /// The servers whose last announcement included a doubt (S13). A vote outlasts its connection, so this
    /// does too.
    pub(crate) doubters: BTreeSet<ServerId>,
    /// Increases whenever a member or its binary may have changed, which makes the leader compare the levels
    /// again.
    pub(crate) changes: u64,
    /// The active upgrade hold, as recorded in the replicated levels.
    pub(crate) hold: Option<LoggedHold>,
    /// The time of the last backup, as recorded in the replicated levels.
    pub(crate) last_backup: Option<atomix_protocol::ClusterTime>,
    /// The waiting period after a restore, as recorded in the replicated levels.
    pub(crate) wait: Option<LoggedWait>,
    /// Whether the replicated levels enable the default memory quota.
    pub(crate) has_default_quota: bool,
    /// The last day on which the replicated levels record a member with an ephemeral disk, or zero.
    pub(crate) ephemeral_day: u16,
    /// The features that this binary supports but doesn't announce, because `own` would exceed the limit on
    /// the number of levels.
    unannounced: Vec<Feature>,
    /// The resource types in `own` that have a code revision, each with the name of the revision's level.
    revisions: Vec<(String, String)>,
    /// The levels that the cluster has enabled, as of the last call to [`follow`](MemberLevels::follow).
    agreed: atomix_session::Levels,
    /// Whether the agreed levels include a resource type or operation that this binary doesn't support.
    has_gaps: bool,
    /// Whether a connected server supports less than this one does.
    is_ahead: bool,
    /// Whether a server with a different binary has connected since this process started.
    has_seen_other_binary: bool,
    /// Whether another server reported that it has seen a different binary. The last server to be upgraded
    /// never sees one itself.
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
        // Other servers reject an announcement that has too many levels. The state machine's own levels take
        // priority, and features get only the remaining slots.
        own.retain(|name, _| Feature::named(name).is_none());
        let unannounced = features.split_off(limits::KINDS.saturating_sub(own.len()).min(features.len()));
        own.extend(features.iter().map(|feature| (feature.name().into(), 1)));
        let names = own.keys().map(|kind| (kind.clone(), revision_of(kind)));
        let revisions = names.filter(|(_, name)| own.contains_key(name)).collect();
        MemberLevels { own, unannounced, revisions, ..MemberLevels::default() }
    }

    /// Returns the frame that announces this server's levels, hold setting, default quota and doubt.
    pub(crate) fn announcement(
        &self,
        program: u64,
        hold: Option<Hold>,
        quota: Option<u64>,
        has_doubt: bool,
    ) -> Frame {
        let mut levels = self.of_program(program);
        if self.has_seen_other_binary && levels.contains_key(PROGRAM) {
            levels.insert(UPGRADE.into(), 1);
        }
        if has_doubt && levels.len() < limits::KINDS {
            levels.insert(doubters::announced(), 1);
        }
        if let Some(hold) = hold.filter(|_| levels.len() < limits::KINDS) {
            levels.insert(holds::announced(hold), 1);
        }
        if let Some(quota) = quota.filter(|_| levels.len() < limits::KINDS) {
            levels.insert(default_quota::announced(quota), 1);
        }
        Frame::Kinds(levels.into_iter().collect())
    }

    /// Returns the levels that this server announces and that depend only on its executable and resource
    /// types.
    fn of_program(&self, program: u64) -> BTreeMap<String, u16> {
        let mut levels = self.own.clone();
        if !self.revisions.is_empty() && levels.len() + 2 <= limits::KINDS {
            levels.insert(PROGRAM.into(), program as u16);
        }
        levels
    }

    /// Records the levels that another server announced.
    pub(crate) fn hear(&mut self, from: ServerId, link: LinkId, levels: Vec<(String, u16)>, program: u64) {
        let mut levels: BTreeMap<_, _> = levels.into_iter().collect();
        self.has_heard_of_upgrade |= levels.remove(UPGRADE).is_some();
        let hold = levels.keys().find_map(|name| holds::setting_in(name));
        let default_quota = levels.keys().find_map(|name| default_quota::announced_in(name));
        levels.retain(|name, _| !feature::is_record(name));
        self.has_seen_other_binary |= levels != self.of_program(program);
        levels.remove(PROGRAM);
        self.others.insert(from, Announced { link, levels, hold, default_quota });
        self.changed();
    }

    /// Returns whether the servers have run different binaries since this process started, or shortly before.
    pub(crate) fn knows_of_upgrade(&self) -> bool {
        self.has_seen_other_binary || self.has_heard_of_upgrade
    }

    /// Returns whether `level` names the code revision of one of this binary's resource types.
    pub(crate) fn is_revision(&self, level: &str) -> bool {
        self.revisions.iter().any(|(_, name)| name == level)
    }

    /// Updates the agreed levels, and checks that this binary supports their features and code revisions.
    ///
    /// Without that support, this server would keep applying entries in the old way (M2, M10). An unsupported
    /// resource type or operation is tolerated until an entry uses it.
    ///
    /// # Errors
    /// Returns a message that says what is unsupported and how to fix it.
    pub(crate) fn follow(&mut self, agreed: &atomix_session::Levels) -> Result<(), String> {
        if self.agreed == *agreed {
            return Ok(());
        }
        self.agreed = agreed.clone();
        self.hold = LoggedHold::find(agreed);
        self.last_backup = crate::snapshots::last_backup::find(agreed);
        self.wait = LoggedWait::find(agreed);
        self.has_default_quota = default_quota::is_enabled(agreed);
        self.ephemeral_day = mixed_disks::last_day(agreed);
        self.changed();
        let is_lacking = |(name, level): &(&str, u16)| !feature::is_record(name) && *level > self.known(name);
        let lacking: Vec<_> = agreed.iter().filter(is_lacking).collect();
        self.has_gaps = !lacking.is_empty();
        // A binary supports every feature in `Feature::ALL`, even one that it doesn't announce.
        let is_unknown = |(name, level): &(&str, u16)| {
            feature::is_feature(name) && (Feature::named(name).is_none() || *level > 1)
        };
        if let Some((name, _)) = lacking.into_iter().find(is_unknown) {
            return Err(format!(
                "the cluster uses the {name} feature from a later version of Atomix, but this binary is \
                 version {}; start this server with the later release",
                env!("CARGO_PKG_VERSION")
            ));
        }
        self.revisions
            .iter()
            .try_for_each(|(kind, name)| check_revision(kind, agreed.of(name), self.known(name)))
    }

    /// Returns the agreed level of a resource type or feature.
    pub(crate) fn agreed(&self, name: &str) -> u16 {
        self.agreed.of(name)
    }

    /// Returns whether this binary has custom resource types, whose code can take arbitrarily long.
    pub(crate) fn has_own_kinds(&self) -> bool {
        !self.revisions.is_empty()
    }

    /// Returns the level of a resource type or feature that this binary supports.
    pub(crate) fn known(&self, name: &str) -> u16 {
        let is_unannounced = || self.unannounced.iter().any(|feature| feature.name() == name);
        self.own.get(name).copied().unwrap_or_else(|| is_unannounced().into())
    }

    /// Checks that this binary supports the resource types and operations that `entry` uses, before that
    /// entry is applied (M2).
    ///
    /// # Errors
    /// Returns a message that says what is unsupported and how to fix it.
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

    /// Returns the resource types and operations that a command uses. Omits those that the cluster hasn't
    /// enabled, because every binary rejects them in the same way.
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

    /// Returns whether this server or a connected one might not support every resource type and operation
    /// that the cluster may use.
    pub(crate) fn is_mixed(&self) -> bool {
        self.has_gaps || self.is_ahead
    }

    /// Records that a member or its binary may have changed.
    pub(crate) fn changed(&mut self) {
        self.changes += 1;
        let is_behind = |other: &Announced| self.own.iter().any(|(name, level)| other.of(name) < *level);
        self.is_ahead = self.others.values().any(is_behind);
    }

    /// Forgets the levels that a server announced on a connection that has closed.
    pub(crate) fn forget(&mut self, server: ServerId, link: LinkId) {
        if self.others.get(&server).is_some_and(|other| other.link == link) {
            self.others.remove(&server);
        }
    }

    /// Returns whether a server announced that it supports a resource type or feature.
    pub(crate) fn knows(&self, server: ServerId, kind: &str) -> bool {
        self.others.get(&server).is_some_and(|other| other.of(kind) > 0)
    }

    /// Returns whether clients can open a resource type now, or will be able to once the upgrade is finished.
    pub(crate) fn state_of(&self, kind: &str) -> KindState {
        if self.agreed.of(kind) > 0 {
            KindState::On
        } else if self.own.contains_key(kind) || self.others.values().any(|other| other.of(kind) > 0) {
            KindState::Pending
        } else {
            KindState::Missing
        }
    }

    /// Returns whether any connected server doesn't support `kind`. If `kind` is already enabled, such a
    /// server was rolled back to an older binary.
    pub(crate) fn is_missing(&self, kind: &str) -> bool {
        self.others.values().any(|other| other.of(kind) == 0)
    }

    /// Returns the highest level of `kind`, up to `own`, that all of `servers` support. The result is zero if
    /// one of them doesn't support `kind` or hasn't announced its levels.
    pub(crate) fn common(&self, kind: &str, own: u16, servers: impl Iterator<Item = ServerId>) -> u16 {
        let of = |server| self.others.get(&server).map_or(0, |other| other.of(kind));
        servers.fold(own, |least, server| least.min(of(server)))
    }
}

impl Announced {
    /// Returns the level that the server announced for `name`, or zero if there is none.
    pub(crate) fn of(&self, name: &str) -> u16 {
        self.levels.get(name).copied().unwrap_or(0)
    }
}

/// Checks that a binary supports the code revision that the cluster uses for a resource type (M10).
pub(crate) fn check_revision(kind: &str, used: u16, known: u16) -> Result<(), String> {
    if used <= known {
        return Ok(());
    }
    Err(format!(
        "the cluster uses revision {used} of {kind}, but this binary has revision {known}; start this \
         server with the later release"
    ))
}

/// Checks that a binary supports a resource type and the operation number that the cluster uses.
pub(crate) fn check_operation(kind: &str, used: u16, known: u16) -> Result<(), String> {
    let problem = match known {
        _ if used <= known => return Ok(()),
        0 => format!("the cluster uses {kind}, but this binary doesn't support that resource type"),
        _ => format!(
            "the cluster uses operation {used} of {kind}, but this binary has only {known} operations"
        ),
    };
    Err(format!("{problem}; start this server with a release that supports it"))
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
