//! [`Invariant::VersionSafety`]: the cluster enables an operation or feature only if every member that stores
//! data supports it, and never during an upgrade hold.
//!
//! This module also checks that a data directory is protected against older releases before it contains the
//! version mark (M13).

use std::collections::BTreeSet;

use atomix_protocol::feature::Record;
use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::{ClusterTime, Entry, MemberKind, mark};

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::history::History;
use crate::sim::history::session_model::session_entry;
use crate::sim::nodes::storage_threads::DiskContent;
use crate::sim::nodes::versions::Version;

/// Returns the raised level of an entry. It has no effect if it was decided in another term.
pub(crate) fn raise_in(entry: &Entry) -> Option<RaiseLevel> {
    let SessionEntry::RaiseLevel(raise) = session_entry(entry)? else { return None };
    (raise.decided_in == entry.id.term).then_some(raise)
}

/// If a start finds the mark in the log or in the snapshot, earlier releases refuse the directory.
pub(crate) fn check_mark(files: &[String], found: &DiskContent) -> Check {
    let is_needed = found.entries.iter().any(mark::is_entry)
        || found.snapshot.as_deref().is_some_and(mark::is_in_snapshot);
    let is_refused = files.iter().any(|name| name.ends_with(".snap") && !name.starts_with("snapshot-"));
    check!(Invariant::VersionSafety, is_refused || !is_needed, "has the mark, but only the files {files:?}")
}

/// All versions that have run with each data directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct VersionSafety {
    binaries: BTreeSet<(usize, Version)>,
    /// The time until which the latest hold lasts.
    held_until: ClusterTime,
    /// Whether a level was raised, so that the cluster is no longer new.
    has_levels: bool,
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
    pub(crate) fn check_raise(&mut self, history: &History, entry: &Entry) -> Check {
        let Some(raise) = raise_in(entry) else { return Ok(()) };
        if let Some(hold) = Record::Hold.text_of(&raise.kind) {
            // The name has an index, the start and the length. Level 2 ends the hold.
            let numbers = hold.split(' ').skip(1).take(2).map(|number| number.parse().unwrap_or(u64::MAX));
            let end = numbers.fold(0, u64::saturating_add);
            self.held_until = ClusterTime(if raise.level == 1 && self.has_levels { end } else { 0 });
            return Ok(());
        }
        // Every release preserves records, so they are allowed at any time.
        if atomix_protocol::feature::is_record(&raise.kind) {
            return Ok(());
        }
        self.has_levels = true;
        let until = self.held_until;
        check!(
            Invariant::VersionSafety,
            entry.time >= until,
            "commits {raise:?} during a hold until {until:?}"
        )?;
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
