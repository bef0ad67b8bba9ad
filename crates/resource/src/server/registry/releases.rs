//! Releases of a program's own kinds: the one on which all servers have agreed, and the one of this binary
//! (M10).
//!
//! A later release may have new fields in its state. They keep their defaults until the cluster agrees on
//! that release. Until then an earlier release loses nothing if it ignores them in a snapshot. So a snapshot
//! names both the agreed release and that of its writer.

use std::collections::BTreeMap;

use atomix_protocol::Index;
use atomix_protocol::feature::Feature;
use atomix_protocol::stop::revision_of;
use atomix_session::{Context as EntryContext, RestoreError};
use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::machine::{AnyMachine, Kind};
use super::state::{Slot, State};

/// The name of the feature that adds release information to snapshots. A server announces that it can read
/// this information by listing the name as if it were a resource type.
pub const RELEASES: &str = Feature::Releases.name();

/// What the code of a kind can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Release {
    pub(crate) revision: u16,
    /// Highest number of an operation.
    pub(crate) level: u16,
}

impl Release {
    fn includes(self, other: Release) -> bool {
        self.revision >= other.revision && self.level >= other.level
    }
}

/// The agreed release of each kind, as of the latest call of one of its resources. It stays empty until all
/// servers have the level [`RELEASES`].
#[derive(Clone, Default)]
pub(crate) struct Releases(OrdMap<&'static str, Release>);

impl Releases {
    /// Notes that an entry uses a program's own resource. Returns the revision for its context.
    pub(crate) fn note(&mut self, entry: &EntryContext<'_>, slot: &Slot) -> u16 {
        let revision = slot.agreed_revision(entry.index(), |name| entry.level(name));
        let agreed = Release { revision, level: entry.level(slot.kind) };
        if self.0.get(slot.kind) != Some(&agreed) && entry.level(RELEASES) > 0 {
            self.0.insert(slot.kind, agreed);
        }
        revision
    }
}

impl Slot {
    /// Returns the revision of this resource's kind on which all servers have agreed.
    ///
    /// # Panics
    /// If this binary has an earlier revision. That stops the replica before its state can differ (M2).
    pub(crate) fn agreed_revision(&self, index: Index, level_of: impl FnOnce(&str) -> u16) -> u16 {
        let agreed = level_of(&revision_of(self.kind));
        let known = self.machine.release().revision;
        assert!(
            agreed <= known,
            "index {index}: the cluster uses revision {agreed} of {}, but this binary has revision {known}",
            self.kind
        );
        // Servers of the first release announce no revision.
        agreed.max(1)
    }
}

/// The releases of one kind in a snapshot.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Origin {
    agreed: Release,
    writer: Release,
}

/// The part of a snapshot that has the releases, by kind.
pub(super) type Origins = BTreeMap<String, Origin>;

impl State {
    /// Returns the releases of the kinds that have resources.
    pub(super) fn origins(&self) -> Origins {
        let mut origins = Origins::new();
        for slot in self.resources.values() {
            if let Some(agreed) = self.releases.0.get(slot.kind).copied()
                && !origins.contains_key(slot.kind)
            {
                origins.insert(slot.kind.into(), Origin { agreed, writer: slot.machine.release() });
            }
        }
        origins
    }

    /// Reads the state of a resource from a snapshot.
    pub(super) fn read_machine(
        &mut self,
        kind: &Kind,
        origins: &Origins,
        version: u16,
        state: &Bytes,
    ) -> Result<AnyMachine, RestoreError> {
        let restored = (kind.restore)(version, state);
        let (Some(Origin { agreed, writer }), Some(revision)) = (origins.get(kind.name), kind.revision)
        else {
            return restored;
        };
        self.releases.0.insert(kind.name, *agreed);
        let own = Release { revision, level: kind.level };
        restored.or_else(|error| {
            if !own.includes(*agreed) {
                return Err(RestoreError(format!(
                    "the cluster uses revision {} of {} with {} operations, but this binary has revision {} \
                     with {}; start this server with the later release",
                    agreed.revision, kind.name, agreed.level, own.revision, own.level
                )));
            }
            let is_writer_later = *writer != own && writer.includes(own);
            match is_writer_later.then(|| (kind.without_new_fields)(state)).flatten() {
                Some(known) => (kind.restore)(version, &known),
                None => Err(error),
            }
        })
    }
}
