//! Lets an older build of an application read snapshots from a newer one during an upgrade (M10).
//!
//! Here, a *release* is a custom resource type's code revision together with its level. A newer release may
//! add fields to the state, but they keep their default values until the cluster enables that release. Until
//! then, an older release loses nothing by ignoring them. A snapshot therefore records both the release that
//! the cluster agreed on and the release that wrote the snapshot.
//!
//! This works only if the type uses the self-describing encoding, both releases have the same
//! `Resource::VERSION`, and the state doesn't use `#[serde(deny_unknown_fields)]`. Otherwise, the older
//! server stops without losing data, and works again with the newer release.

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

/// The name of the feature that records in snapshots which version of each custom resource type's code wrote
/// them.
///
/// A server announces that it can read this information by listing the name as if it were a resource type.
pub const RELEASES: &str = Feature::Releases.name();

/// The version of a resource type's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Release {
    pub(crate) revision: u16,
    /// The highest operation number.
    pub(crate) level: u16,
}

impl Release {
    fn includes(self, other: Release) -> bool {
        self.revision >= other.revision && self.level >= other.level
    }
}

/// The enabled code version (`Release`) of each custom resource type, as of the last time that a resource of
/// that type was used. Empty until the [`RELEASES`] feature is enabled.
#[derive(Clone, Default)]
pub(crate) struct Releases(OrdMap<&'static str, Release>);

impl Releases {
    /// Records which code version the cluster has enabled for a custom resource that a log entry is using.
    /// Returns the code revision to put in the call's context.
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
    /// Returns the code revision that the cluster has enabled for this resource's type.
    ///
    /// # Panics
    /// Panics if this binary has an older revision, which stops the server before its state can diverge (M2).
    pub(crate) fn agreed_revision(&self, index: Index, level_of: impl FnOnce(&str) -> u16) -> u16 {
        let agreed = level_of(&revision_of(self.kind));
        let known = self.machine.release().revision;
        assert!(
            agreed <= known,
            "index {index}: the cluster uses revision {agreed} of {}, but this binary has revision {known}",
            self.kind
        );
        // Servers of the first Atomix release don't report a revision, so the level can be zero.
        agreed.max(1)
    }
}

/// The code versions that a snapshot records for one resource type: the one that the cluster had enabled, and
/// the one that wrote the snapshot.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Origin {
    agreed: Release,
    writer: Release,
}

/// The snapshot part that records the releases, keyed by resource type.
pub(super) type Origins = BTreeMap<String, Origin>;

impl State {
    /// Returns the code versions to record in a snapshot, for each custom type that currently has resources.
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

    /// Decodes a resource's state from a snapshot.
    ///
    /// If that fails and a newer release wrote the snapshot, tries again without the unknown fields, provided
    /// that this binary supports the release that the cluster has enabled.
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
                     with {} operations; start this server with a newer release",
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
