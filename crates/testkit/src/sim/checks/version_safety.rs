//! [`Invariant::VersionSafety`]: a level rises only to operations that every member with data supports.

use std::collections::BTreeSet;

use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::{Entry, MemberKind};

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::history::History;
use crate::sim::history::session_model::session_entry;
use crate::sim::nodes::versions::Version;

/// Returns the raised level of an entry. It has no effect if it was decided in another term.
pub(crate) fn raise_in(entry: &Entry) -> Option<RaiseLevel> {
    let SessionEntry::RaiseLevel(raise) = session_entry(entry)? else { return None };
    (raise.decided_in == entry.id.term).then_some(raise)
}

/// All versions that have run with each data directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct VersionSafety {
    binaries: BTreeSet<(usize, Version)>,
}

impl VersionSafety {
    /// Records that a server runs with this version.
    pub(crate) fn runs(&mut self, history: &History, server: Node, version: Version) {
        if let Some(directory) = history.directory_of(server) {
            self.binaries.insert((directory, version));
        }
    }

    /// Before a level is raised, each member with data must have reported these operations. An emptied
    /// directory does not count.
    pub(crate) fn check_raise(&self, history: &History, entry: &Entry) -> Check {
        let Some(raise) = raise_in(entry) else { return Ok(()) };
        let Some(configuration) = history.membership.at(entry.id.index) else { return Ok(()) };
        for member in configuration.members.iter().filter(|member| member.kind != MemberKind::Reserve) {
            let directory = history.membership.directory(member.incarnation);
            let versions = self.binaries.iter().filter(|(at, _)| Some(*at) == directory);
            let known = versions.map(|(_, version)| version.level(&raise.kind)).max().unwrap_or(0);
            let is_wiped = history.membership.wiped.contains(&member.incarnation);
            check!(
                Invariant::VersionSafety,
                is_wiped || known >= raise.level,
                "commits {raise:?}, which {member:?} never had"
            )?;
        }
        Ok(())
    }
}
