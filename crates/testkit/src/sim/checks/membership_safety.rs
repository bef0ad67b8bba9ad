//! [`Invariant::MembershipSafety`]: a server uses the latest configuration in its log, and a leader starts a
//! membership change only after the previous one is committed.
//!
//! The `operator::console` module checks the responses to the operator's requests.

use std::rc::Rc;

use atomix_protocol::{Configuration, Entry, Index};
use atomix_raft::{Raft, Role};

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::history::History;
use crate::sim::history::membership::configuration_in;
use crate::sim::history::server_view::ServerView;
use crate::sim::run::coverage::Situation;

/// Configurations that servers have stored as committed, and that are not checked yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct MembershipSafety {
    stored: Vec<(Node, Configuration)>,
}

impl MembershipSafety {
    /// A server writes a configuration as committed. It is checked after the step, when the commit is known.
    pub(crate) fn stores(&mut self, server: Node, configuration: &Configuration) {
        self.stored.push((server, configuration.clone()));
    }

    /// A server has stopped, so its stored configuration may not be durable.
    pub(crate) fn stopped(&mut self, server: Node) {
        self.stored.retain(|(at, _)| *at != server);
    }

    /// Checks new log entries and the configuration in use.
    pub(crate) fn check_configuration(
        &mut self,
        history: &mut History,
        server: Node,
        raft: &Raft,
        before: &ServerView,
        now: &ServerView,
    ) -> Check {
        if history.membership.latest().is_none() && raft.configuration().index == Index::ZERO {
            history.membership.committed.push(raft.configuration().clone());
        }
        for (_, configuration) in self.stored.extract_if(.., |(at, _)| *at == server) {
            history.membership.kept(&configuration, history.ledger.last())?;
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
            let Some(configuration) = entry_at(history, server, raft, index).and_then(configuration_in)
            else {
                continue;
            };
            if now.role == Some(Role::Leader) && raft.entry_term(index) == Some(now.term) {
                let previous = latest.as_ref().unwrap_or(&*before.configuration);
                check_beginning(history, raft, previous, &configuration)?;
            }
            latest = Some(configuration);
        }
        match latest {
            Some(latest) => expect_in_use(history, raft, &latest, latest.index),
            None if !same => check_earlier(history, server, raft, before, now),
            None => Ok(()),
        }
    }
}

/// Returns an entry that a server has in memory, or that it has recovered and left on its disk.
fn entry_at<'a>(history: &'a History, server: usize, raft: &'a Raft, index: Index) -> Option<&'a Entry> {
    let is_recovered =
        |entry: &&Entry| index > raft.applied_index() && raft.entry_term(index) == Some(entry.id.term);
    raft.entry(index).or_else(|| history.logged(server, index).filter(is_recovered))
}

/// §4.1: before a leader begins a change, the last change must be committed, and an entry of its own term
/// too.
fn check_beginning(history: &History, raft: &Raft, previous: &Configuration, next: &Configuration) -> Check {
    let last = history.ledger.last();
    check!(
        Invariant::MembershipSafety,
        previous.index <= last,
        "appends {next:?} while {previous:?} is not committed"
    )?;
    let own = history.ledger.at(last).is_some_and(|committed| committed.in_term >= raft.term());
    check!(
        Invariant::MembershipSafety,
        own,
        "appends {next:?} before anything of its term {} is committed",
        raft.term()
    )
}

/// The log has no new configuration, but another one is in use. It must be an earlier one or that of a
/// snapshot.
fn check_earlier(
    history: &mut History,
    server: usize,
    raft: &Raft,
    before: &ServerView,
    now: &ServerView,
) -> Check {
    let used = &*now.configuration;
    if before.role.is_some() && used.index < before.configuration.index {
        history.situations.push(Situation::ConfigurationRolledBack);
    }
    let committed = history.membership.at(now.commit).cloned().unwrap_or_default();
    let logged = entry_at(history, server, raft, used.index).and_then(configuration_in);
    expect_in_use(history, raft, logged.as_ref().unwrap_or(&committed), committed.index)
}

/// The server must use the expected configuration, or a committed one of index `least` or later. A server
/// that just joined knows its configuration before it has the log. An older one is valid if the log has
/// another entry at its index, which was never committed.
fn expect_in_use(history: &History, raft: &Raft, expected: &Configuration, least: Index) -> Check {
    let used = raft.configuration();
    let committed = history.ledger.id_at(used.index);
    let dead = raft.entry_term(used.index).zip(committed).is_some_and(|(held, id)| held != id.term);
    let given = (used.index >= least || dead) && history.membership.at(used.index) == Some(used);
    check!(
        Invariant::MembershipSafety,
        used == expected || given,
        "uses {used:?} at {}, must be {expected:?}",
        raft.last()
    )
}
