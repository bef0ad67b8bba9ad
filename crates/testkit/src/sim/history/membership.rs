//! Records the cluster's configurations, and which data directory belongs to each member.

use std::collections::BTreeMap;

use atomix_protocol::{
    Configuration, Entry, EntryKind, Incarnation, Index, Member, MemberKind, ServerId, codec,
};
use atomix_raft::Raft;

use crate::sim::checks::{Check, Invariant};
use crate::sim::run::coverage::Situation;
use crate::succession::follows;

/// All configurations of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Membership {
    /// Committed configurations, ascending by index. The first one is the initial configuration.
    pub(crate) committed: Vec<Configuration>,
    /// Configurations that were in a log. Messages can still spread them after that log has lost them.
    proposed: Vec<Configuration>,
    /// Term of the last committed configuration entry.
    last_term: u64,
    /// Number of each data directory.
    pub(crate) directories: BTreeMap<Incarnation, usize>,
    /// Incarnations whose directories were emptied.
    pub(crate) wiped: Vec<Incarnation>,
}

/// Returns the configuration of an entry.
pub(crate) fn configuration_in(entry: &Entry) -> Option<Configuration> {
    let payload = (entry.kind == EntryKind::Configuration).then_some(&entry.payload)?;
    Some(Configuration { index: entry.id.index, ..codec::from_bytes(payload).ok()? })
}

/// Whether a server uses a joint configuration.
pub(crate) fn is_joint(raft: &Raft) -> bool {
    raft.configuration().outgoing_voters.is_some()
}

/// Whether a member has a log.
pub(crate) fn holds_log(member: &Member) -> bool {
    matches!(member.kind, MemberKind::Voter | MemberKind::Learner)
}

impl Membership {
    pub(crate) fn directory(&self, incarnation: Incarnation) -> Option<usize> {
        self.directories.get(&incarnation).copied()
    }

    pub(crate) fn wiped(&mut self, directory: usize) {
        // A restarted server may have drawn another incarnation, if the first one was not durable.
        let names = self.directories.iter().filter(|(_, at)| **at == directory);
        self.wiped.extend(names.map(|(incarnation, _)| *incarnation));
    }

    /// The latest committed configuration.
    pub(crate) fn latest(&self) -> Option<&Configuration> {
        self.committed.last()
    }

    /// Adds a configuration that is in a log.
    pub(crate) fn proposed(&mut self, configuration: &Configuration) {
        if !self.proposed.contains(configuration) {
            self.proposed.push(configuration.clone());
        }
    }

    /// Uncommitted configurations after this index that servers may still use.
    pub(crate) fn proposed_behind(&self, index: Index) -> impl Iterator<Item = &Configuration> {
        self.proposed.iter().filter(move |configuration| configuration.index > index)
    }

    /// The latest committed configuration at or before an index.
    pub(crate) fn at(&self, index: Index) -> Option<&Configuration> {
        self.committed.iter().rev().find(|configuration| configuration.index <= index)
    }

    /// Returns the committed configuration with this index, and the next one.
    pub(crate) fn successor(&self, index: Index) -> Option<(&Configuration, &Configuration)> {
        let pairs = self.committed.iter().zip(self.committed.iter().skip(1));
        pairs.into_iter().find(|(before, _)| before.index == index)
    }

    /// A server stores only the initial configuration or committed ones.
    pub(crate) fn kept(&self, stored: &Configuration, through: Index) -> Check {
        check!(
            Invariant::MembershipSafety,
            stored.index <= through,
            "stores {stored:?}, and only {through} is committed"
        )?;
        check!(
            Invariant::MembershipSafety,
            self.committed.contains(stored),
            "stores {stored:?}, not {:?}",
            self.at(stored.index)
        )
    }

    /// Adds a committed configuration and counts the situations.
    pub(crate) fn commit(&mut self, entry: &Entry, by: ServerId, situations: &mut Vec<Situation>) -> Check {
        let Some(next) = configuration_in(entry) else {
            return fail!(Invariant::MembershipSafety, "{entry:?} is no configuration");
        };
        if let Some(before) = self.committed.last() {
            let allowed = follows(before, &next);
            check!(Invariant::MembershipSafety, allowed.is_ok(), "{next:?} follows {before:?}: {allowed:?}")?;
            let was_joint = before.outgoing_voters.is_some();
            let mut note = |situation, occurred: bool| {
                if occurred {
                    situations.push(situation);
                }
            };
            note(Situation::CompletedByAnother, was_joint && self.last_term != entry.id.term.0);
            note(Situation::LeaderRemoved, was_joint && !next.is_voter(by));
            let promoted =
                |old: &Member| old.kind == MemberKind::Learner && next.voters().any(|id| id == old.id);
            note(Situation::LearnerPromoted, before.members.iter().any(promoted));
            let replaced =
                |old: &Member| next.member(old.id).is_none() && self.wiped.contains(&old.incarnation);
            note(Situation::WipedReplaced, before.members.iter().any(replaced));
        }
        self.last_term = entry.id.term.0;
        self.proposed.retain(|configuration| configuration.index > next.index);
        self.committed.push(next);
        Ok(())
    }
}
