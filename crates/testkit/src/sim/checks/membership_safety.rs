//! A server uses the latest configuration in its log, and begins a change only when the last one is
//! committed.

use std::rc::Rc;

use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::{Configuration, Entry, Index, MemberKind};
use atomix_raft::{Raft, Role};

use crate::sim::checks::Check;
use crate::sim::checks::checkers::{Checker, Seen};
use crate::sim::history::membership::configuration_in;
use crate::sim::history::session_model::session_entry;
use crate::sim::nodes::versions::Version;
use crate::sim::run::coverage::Situation;

/// Returns the raised level of an entry. It has no effect if it was decided in another term.
pub(crate) fn raise_in(entry: &Entry) -> Option<RaiseLevel> {
    let SessionEntry::RaiseLevel(raise) = session_entry(entry)? else { return None };
    (raise.decided_in == entry.id.term).then_some(raise)
}

impl Checker {
    /// Checks new log entries and the configuration in use.
    pub(crate) fn check_configuration(
        &mut self,
        server: usize,
        raft: &Raft,
        before: &Seen,
        now: &Seen,
    ) -> Check {
        if self.membership.latest().is_none() && raft.configuration().index == Index::ZERO {
            self.membership.committed.push(raft.configuration().clone());
        }
        for (_, configuration) in self.kept.extract_if(.., |(at, _)| *at == server) {
            self.membership.kept(&configuration, self.ledger.last())?;
        }
        let same = Rc::ptr_eq(&before.configuration, &now.configuration);
        if same && before.last == now.last {
            return Ok(());
        }
        // If the last known entry is still in the log, all later entries are new.
        let goes_on = before.role.is_some() && raft.entry_term(before.last.index) == Some(before.last.term);
        let known = if goes_on { before.last.index } else { now.commit };
        let mut latest = None;
        for index in (known.0 + 1..=now.last.index.0).map(Index) {
            let Some(configuration) = raft.entry(index).and_then(configuration_in) else { continue };
            if now.role == Some(Role::Leader) && raft.entry_term(index) == Some(now.term) {
                let previous = latest.as_ref().unwrap_or(&*before.configuration);
                self.check_beginning(raft, previous, &configuration)?;
            }
            latest = Some(configuration);
        }
        match latest {
            Some(latest) => self.expect_in_use(raft, &latest, latest.index),
            None if !same => self.check_earlier(raft, before, now),
            None => Ok(()),
        }
    }

    /// §4.1: before a leader begins a change, the last change must be committed, and an entry of its own term
    /// too.
    fn check_beginning(&self, raft: &Raft, previous: &Configuration, next: &Configuration) -> Check {
        let last = self.ledger.last();
        check!("I13", previous.index <= last, "appends {next:?} while {previous:?} is not committed")?;
        let own = self.ledger.at(last).is_some_and(|committed| committed.in_term >= raft.term());
        check!("I13", own, "appends {next:?} before anything of its term {} is committed", raft.term())
    }

    /// The log has no new configuration, but another one is in use. It must be an earlier one or that of a
    /// snapshot.
    fn check_earlier(&mut self, raft: &Raft, before: &Seen, now: &Seen) -> Check {
        let used = &*now.configuration;
        if before.role.is_some() && used.index < before.configuration.index {
            self.situations.push(Situation::ConfigurationRolledBack);
        }
        let committed = self.membership.at(now.commit).cloned().unwrap_or_default();
        let logged = raft.entry(used.index).and_then(configuration_in);
        self.expect_in_use(raft, logged.as_ref().unwrap_or(&committed), committed.index)
    }

    /// The server must use the expected configuration, or a committed one of index `least` or later. A server
    /// that just joined knows its configuration before it has the log. An older one is valid if the log has
    /// another entry at its index, which was never committed.
    fn expect_in_use(&self, raft: &Raft, expected: &Configuration, least: Index) -> Check {
        let used = raft.configuration();
        let committed = self.ledger.id_at(used.index);
        let dead = raft.entry_term(used.index).zip(committed).is_some_and(|(held, id)| held != id.term);
        let given = (used.index >= least || dead) && self.membership.at(used.index) == Some(used);
        check!("I13", used == expected || given, "uses {used:?} at {}, must be {expected:?}", raft.last())
    }

    /// A server acts as the member whose data directory it has.
    pub(crate) fn check_identity(&self, server: usize, raft: &Raft) -> Check {
        let Some(member) = raft.configuration().member(raft.server()) else { return Ok(()) };
        let is_own = self.directory_of(server) == self.membership.directory(member.incarnation);
        check!("I14", is_own, "acts as {member:?}, and has another directory")
    }

    /// A server runs with this version.
    pub(crate) fn runs(&mut self, server: usize, version: Version) {
        self.binaries.extend(self.directory_of(server).map(|directory| (directory, version)));
    }

    /// Before a level is raised, each member with data must have reported these operations. An emptied
    /// directory does not count.
    pub(crate) fn check_raise(&self, entry: &Entry) -> Check {
        let Some(raise) = raise_in(entry) else { return Ok(()) };
        let Some(configuration) = self.membership.at(entry.id.index) else { return Ok(()) };
        for member in configuration.members.iter().filter(|member| member.kind != MemberKind::Reserve) {
            let directory = self.membership.directory(member.incarnation);
            let versions = self.binaries.iter().filter(|(at, _)| Some(*at) == directory);
            let known = versions.map(|(_, version)| version.level(&raise.kind)).max().unwrap_or(0);
            let is_wiped = self.membership.wiped.contains(&member.incarnation);
            check!("M3", is_wiped || known >= raise.level, "commits {raise:?}, which {member:?} never had")?;
        }
        Ok(())
    }
}
