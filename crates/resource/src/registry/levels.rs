//! The levels that a registry offers beside those of its kinds, and what a level demands of it (M2, M3).

use atomix_protocol::digest::DIGESTS;
use atomix_protocol::expulsion::REVOCATIONS;
use atomix_protocol::oversize::OVERSIZE;
use atomix_protocol::stop::revision_of;
use atomix_protocol::{Index, limits};
use atomix_session::{CLIENTS, EVENT_ROOM, KindLevel};

use super::machine::Kind;
use super::{Registry, releases};
use crate::fencing::wire;
use crate::transaction::wire as transactions;
use crate::{receipts, unwritten};

/// Room for the levels of features, among the kinds that a server may announce.
const FEATURES: usize = 16;

impl Registry {
    /// Makes the registry behave like that of an older binary, which knows a kind's operations only up to
    /// `level`. Level zero removes the kind.
    #[doc(hidden)]
    #[must_use]
    pub fn as_of(mut self, kind: &str, level: u16) -> Self {
        if level == 0 {
            self.kinds.remove(kind);
            self.is_before_fencing |= kind == wire::LEVEL;
            self.keeps_unwritten |= kind == unwritten::LEVEL;
            self.is_before_event_room |= kind == EVENT_ROOM;
            self.is_before_clients |= kind == CLIENTS;
            self.is_before_revocations |= kind == REVOCATIONS;
            self.is_before_transactions |= kind == transactions::LEVEL;
            self.is_before_receipts |= kind == receipts::LEVEL;
        }
        if let Some(kind) = self.kinds.get_mut(kind) {
            kind.level = level.min(kind.level);
        }
        self
    }

    /// Returns whether this registry offers the level at which fenced commands ask locks.
    pub(crate) fn can_ask_locks(&self) -> bool {
        !self.is_before_fencing && !self.kinds.is_empty()
    }

    /// Returns whether this registry offers the level at which unwritten resources are removed.
    pub(crate) fn can_remove_unwritten(&self) -> bool {
        !self.keeps_unwritten && self.kinds.values().any(|kind| kind.is_removed_unwritten)
    }

    /// Returns whether this registry offers the level at which operators revoke grants and end sessions.
    pub(crate) fn can_revoke(&self) -> bool {
        !self.is_before_revocations && !self.kinds.is_empty()
    }

    /// Returns whether this registry offers the level of transactions.
    pub(crate) fn has_transactions(&self) -> bool {
        !self.is_before_transactions && !self.kinds.is_empty()
    }

    /// Returns whether this registry offers the level of commands with a key.
    pub(crate) fn has_receipts(&self) -> bool {
        !self.is_before_receipts && !self.kinds.is_empty()
    }

    /// Returns the revisions of the program's own kinds, and a level for each feature.
    pub(super) fn revisions_and_features(&self) -> Vec<KindLevel> {
        let revision = |kind: &Kind| Some(KindLevel { kind: revision_of(kind.name), level: kind.revision? });
        let mut levels: Vec<_> = self.kinds.values().filter_map(revision).collect();
        let has_revisions = !levels.is_empty();
        let has_event_room = !self.is_before_event_room && !self.kinds.is_empty();
        // Other servers refuse too many kinds, so this level gives way to those of the program.
        let has_room = self.kinds.len() + levels.len() + FEATURES <= limits::KINDS;
        let features = [
            (EVENT_ROOM, has_event_room),
            (CLIENTS, !self.is_before_clients && !self.kinds.is_empty()),
            (DIGESTS, has_revisions),
            (OVERSIZE, has_revisions),
            (releases::RELEASES, has_revisions),
            (wire::LEVEL, self.can_ask_locks()),
            (unwritten::LEVEL, self.can_remove_unwritten()),
            (REVOCATIONS, self.can_revoke()),
            (transactions::LEVEL, self.has_transactions()),
            (receipts::LEVEL, self.has_receipts() && has_room),
        ];
        for (feature, is_offered) in features {
            if is_offered {
                levels.push(KindLevel { kind: feature.into(), level: 1 });
            }
        }
        levels
    }

    /// Returns whether a name has a level, but is no kind and has no command. Its opening would stop all
    /// servers, as if they lacked a kind (M2).
    pub(super) fn is_only_a_level(&self, name: &str) -> bool {
        let has_command = [wire::LEVEL, unwritten::LEVEL, REVOCATIONS, transactions::LEVEL, receipts::LEVEL]
            .contains(&name);
        let is_level = (name.starts_with('(') && !has_command) || name.ends_with(&revision_of(""));
        is_level && !self.kinds.contains_key(name)
    }

    /// Panics if this binary lacks an operation that the kind's level allows, which stops the replica (M2).
    /// Commands and queries share one range of numbers and one level. Returns the kind.
    pub(super) fn expect_known(&self, index: Index, kind: &str, level: u16, number: u16) -> Option<&Kind> {
        let found = self.kinds.get(kind);
        let known = found.map_or(0, |kind| kind.level);
        assert!(
            number <= known,
            "index {index}: operation {number} of a {kind} of level {level}, but this binary knows level {known}"
        );
        found
    }
}
