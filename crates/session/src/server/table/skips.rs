//! Converts between the log indexes of entries and their [numbers](atomix_protocol::skip) (L33).
//!
//! The table stores only numbers. It keeps each skip among the feature versions, so a snapshot needs no
//! separate part for them.

use std::sync::Arc;

use atomix_protocol::session::RaiseLevel;
use atomix_protocol::skip::{Skip, feature_for};
use atomix_protocol::{EntryNumber, Index};

use super::{State, Table};
use crate::server::levels::Levels;

/// The skips that the table has applied. Invariant: both fields of the skips ascend.
#[derive(Clone, Debug, Default)]
pub(super) struct Skips(Arc<[Skip]>);

impl Skips {
    /// Finds the skips among the feature versions. Returns `None` if they are inconsistent.
    pub(super) fn read(levels: &Levels) -> Option<Self> {
        let mut skips = Vec::from_iter(levels.iter().filter_map(|(name, _)| Skip::named(name)));
        skips.sort_unstable();
        skips.is_sorted_by(|a, b| a.after < b.after && a.ahead < b.ahead).then(|| Skips(skips.into()))
    }

    pub(super) fn number_of(&self, index: Index) -> EntryNumber {
        let latest = self.0.iter().rfind(|skip| skip.after < index);
        EntryNumber(index.0.saturating_add(latest.map_or(0, |skip| skip.ahead)))
    }

    pub(super) fn index_of(&self, number: EntryNumber) -> Index {
        self.0.iter().fold(Index(number.0), |index, skip| {
            let is_later = index > skip.after;
            if is_later { Index(number.0.saturating_sub(skip.ahead)).max(skip.after.next()) } else { index }
        })
    }
}

impl Table {
    /// Returns the number of the last applied entry.
    ///
    /// Sessions, resources and clients identify an entry by its number, which can be far ahead of its log
    /// index.
    #[must_use]
    pub fn applied_number(&self) -> EntryNumber {
        self.state.index
    }

    /// Returns the number of the entry at a log index. Beyond the next entry to apply, the result may be too
    /// low, because the table doesn't know about later skips.
    #[must_use]
    pub fn number_of(&self, index: Index) -> EntryNumber {
        self.state.skips.number_of(index)
    }

    /// Returns the log index of the first entry whose number is at least `number`. Beyond the next entry to
    /// apply, the result may be too high, because the table doesn't know about later skips.
    #[must_use]
    pub fn index_of(&self, number: EntryNumber) -> Index {
        self.state.skips.index_of(number)
    }

    /// Makes the state the starting point of a new log, as if all entries up to `first` had been applied.
    ///
    /// The new log has no skips, so its indexes are also its numbers. It never starts below the number of the
    /// last applied entry.
    pub fn skip_to(&mut self, first: EntryNumber) {
        let first = first.max(self.state.index);
        self.state.levels.retain(|name| Skip::named(name).is_none());
        self.state.skips = Skips::default();
        (self.state.index, self.state.log_index) = (first, self.index_of(first));
    }
}

impl State {
    /// Enables a feature version or stores a record. Ignores a skip that would change the numbers of applied
    /// entries, or that wouldn't raise those of later ones.
    pub(super) fn raise_level(&mut self, RaiseLevel { kind, level, .. }: RaiseLevel) {
        if let Some(skip) = Skip::named(&kind) {
            let is_enabled = level > 0 && self.levels.of(feature_for(EntryNumber(skip.ahead)).name()) > 0;
            let ahead = self.index.0.saturating_sub(self.log_index.0);
            if !is_enabled || skip.after != self.log_index || skip.ahead <= ahead {
                return;
            }
            self.skips = Skips(self.skips.0.iter().copied().chain([skip]).collect());
        }
        self.levels.raise(kind, level);
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::Term;
    use atomix_protocol::feature::Feature;

    use super::*;
    use crate::table::Limits;

    fn read(skips: &[(u64, u64)]) -> Option<Skips> {
        let mut levels = Levels::default();
        for &(after, ahead) in skips {
            levels.raise(Skip { after: Index(after), ahead }.name(), 1);
        }
        Skips::read(&levels)
    }

    #[test]
    fn l33_numbers_and_log_indexes_convert_both_ways() {
        let skips = read(&[(2, 10), (3, 11), (10, 100)]).expect("they ascend");
        let numbers = Vec::from_iter((0..=12).map(|index| skips.number_of(Index(index)).0));
        assert_eq!(numbers, [0, 1, 2, 13, 15, 16, 17, 18, 19, 20, 21, 111, 112]);
        for number in 0..=112 {
            let first = numbers.partition_point(|other| *other < number);
            assert_eq!(skips.index_of(EntryNumber(number)), Index(first as u64), "{number}");
        }
        assert!(read(&[(2, 10), (3, 9)]).is_none() && read(&[(2, 10), (2, 11)]).is_none());
    }

    #[test]
    fn l33_a_far_skip_needs_its_feature() {
        let mut table = Table::new(Limits { sessions: 1, window: 1 });
        let skip = Skip { after: Index::ZERO, ahead: 1 << 47 }.name();
        for (feature, number) in [(Feature::Skips, 1), (Feature::FarSkips, (1 << 47) + 1)] {
            for kind in [feature.name().into(), skip.clone()] {
                table.state.raise_level(RaiseLevel { kind, level: 1, decided_in: Term(1) });
            }
            assert_eq!(table.number_of(Index(1)), EntryNumber(number));
        }
    }

    #[test]
    fn l33_a_new_log_has_no_skips() {
        let mut table = Table::new(Limits { sessions: 1, window: 1 });
        let skip = Skip { after: Index::ZERO, ahead: 100 }.name();
        for kind in [Feature::Skips.name().into(), skip] {
            table.state.raise_level(RaiseLevel { kind, level: 1, decided_in: Term(1) });
        }
        assert_eq!(table.index_of(EntryNumber(5_000)), Index(4_900));
        table.skip_to(EntryNumber(4_000));
        assert_eq!((table.applied().0, table.applied_number()), (Index(4_000), EntryNumber(4_000)));
        assert_eq!(table.index_of(EntryNumber(5_000)), Index(5_000));
        assert_eq!(Vec::from_iter(table.levels().iter()), [(Feature::Skips.name(), 1)]);
    }
}
