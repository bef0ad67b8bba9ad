//! The committed version, or *level*, of each resource type and feature.
//!
//! The leader only raises a level once all members that hold a copy of the state are known to support it
//! (M3).

use std::sync::Arc;

use atomix_protocol::feature::Feature;
use serde::{Deserialize, Serialize};

/// The name of the feature that keeps a list of recent Raft leaderships.
///
/// A server announces the features that it supports in the same way as its resource types. The servers start
/// keeping the list once all members support this feature.
pub const LEADERSHIPS: &str = Feature::Leaderships.name();

/// The name of the feature that allows larger event buffers. See
/// [`ROOM_EVENTS`](atomix_protocol::limits::ROOM_EVENTS).
pub const EVENT_ROOM: &str = Feature::EventRoom.name();

/// The name of the feature that stores client descriptions and the times of log entries.
///
/// The servers start storing this information once all members support the feature.
pub const CLIENTS: &str = Feature::Clients.name();

/// The name of the feature that enables transactions.
pub const TRANSACTIONS: &str = Feature::Transactions.name();

/// The version of each resource type that the cluster has enabled, as committed in the log.
///
/// A resource type's version, or *level*, is the highest operation number that may be applied. If the level
/// is zero, resources of that type must not be created yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Levels(Arc<Vec<LevelEntry>>);

/// The level of one resource type or feature. The entries are sorted by `kind`, and therefore also by
/// `prefix`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LevelEntry {
    prefix: u64,
    kind: String,
    level: u16,
}

/// Returns the first eight bytes of a name as a number that sorts in the same order as the name. Every
/// request looks up a level, and numbers are much faster to compare than strings.
fn prefix(kind: &str) -> u64 {
    let bytes = kind.as_bytes();
    let short = || bytes.iter().rev().fold(0, |prefix, byte| prefix >> 8 | u64::from(*byte) << 56);
    bytes.first_chunk().map_or_else(short, |first| u64::from_be_bytes(*first))
}

impl Levels {
    /// Returns the enabled version of a resource type, or zero if the type isn't enabled.
    #[must_use]
    pub fn of(&self, kind: &str) -> u16 {
        let prefix = prefix(kind);
        let candidates = &self.0[self.0.partition_point(|known| known.prefix < prefix)..];
        let mut candidates = candidates.iter().take_while(|known| known.prefix == prefix);
        candidates.find(|known| known.kind == kind).map_or(0, |known| known.level)
    }

    /// Raises the version of a resource type to `level`. Does nothing if the version is already at least that
    /// high.
    pub fn raise(&mut self, kind: String, level: u16) {
        if self.of(&kind) < level {
            let levels = Arc::make_mut(&mut self.0);
            match levels.binary_search_by(|known| known.kind.cmp(&kind)) {
                Ok(place) => levels[place].level = level,
                Err(place) => levels.insert(place, LevelEntry { prefix: prefix(&kind), kind, level }),
            }
        }
    }

    /// Keeps only the levels for whose name `keep` returns `true`.
    pub(super) fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        Arc::make_mut(&mut self.0).retain(|known| keep(&known.kind));
    }

    /// Returns each enabled resource type with its version, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u16)> + '_ {
        self.0.iter().map(|known| (known.kind.as_str(), known.level))
    }
}

/// A resource type, together with the highest operation number that a binary supports for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KindLevel {
    /// The name of the resource type.
    pub kind: String,
    /// The highest supported operation number.
    pub level: u16,
}

impl FromIterator<KindLevel> for Levels {
    fn from_iter<I: IntoIterator<Item = KindLevel>>(kinds: I) -> Self {
        let mut levels = Levels::default();
        for KindLevel { kind, level } in kinds {
            levels.raise(kind, level);
        }
        levels
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_never_decrease() {
        let known = |kind: &str, level| KindLevel { kind: kind.into(), level };
        let mut levels: Levels = [known("map", 3), known("lock", 1)].into_iter().collect();
        levels.raise("map".into(), 2);
        levels.raise("lock".into(), 4);
        assert_eq!(levels.iter().collect::<Vec<_>>(), [("lock", 4), ("map", 3)]);
        assert_eq!(levels.of("set"), 0);
    }
}
