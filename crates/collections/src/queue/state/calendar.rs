//! Counts the tasks that become due after a given time, without scanning all tasks.
//!
//! Time is divided into periods at several levels of granularity, and each period has a count of the due
//! times that fall within it.

use std::ops::Bound::{Excluded, Included};

use atomix_resource::ClusterTime;
use imbl::OrdMap;

/// The calendar divides time into nested periods. A period at level zero is one millisecond, and each period
/// at a higher level consists of `2^BITS` periods of the level below.
const BITS: u8 = 10;
/// The number of levels. A period at the highest level lasts about 12 days.
const LEVELS: u8 = 4;

/// Counts how many tasks become due in each period, keyed by level and period number. Empty periods are
/// omitted.
#[derive(Clone, Debug, Default)]
pub(super) struct Calendar(OrdMap<(u8, u64), usize>);

fn periods(time: ClusterTime) -> impl Iterator<Item = (u8, u64)> {
    (0..LEVELS).map(move |level| (level, time.0 >> (level * BITS)))
}

impl Calendar {
    pub(super) fn insert(&mut self, time: ClusterTime) {
        for period in periods(time) {
            *self.0.entry(period).or_default() += 1;
        }
    }

    pub(super) fn remove(&mut self, time: ClusterTime) {
        for period in periods(time) {
            match self.0.get_mut(&period) {
                Some(count) if *count > 1 => *count -= 1,
                _ => _ = self.0.remove(&period),
            }
        }
    }

    /// Counts the tasks that become due after `now`. This works like adding up the remaining seconds of this
    /// minute, the remaining minutes of this hour, and so on, with one term for each level.
    pub(super) fn count_after(&self, now: ClusterTime) -> usize {
        let later = |(level, period): (u8, u64)| {
            let last = if level + 1 == LEVELS { u64::MAX } else { period | ((1 << BITS) - 1) };
            self.0.range((Excluded((level, period)), Included((level, last)))).map(|(_, count)| count)
        };
        periods(now).flat_map(later).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_count_equals_that_of_a_list() {
        let edges = (0..=4)
            .flat_map(|level| [-1, 0, 1].map(|step| (1_u64 << (level * 10)).wrapping_add_signed(step)));
        let times =
            Vec::from_iter(edges.flat_map(|edge| [edge, edge * 3]).chain([u64::MAX]).map(ClusterTime));
        let mut calendar = Calendar::default();
        times.iter().for_each(|time| calendar.insert(*time));
        for (removed, time) in times.iter().enumerate() {
            for now in &times {
                let expected = times[removed..].iter().filter(|time| *time > now).count();
                assert_eq!(calendar.count_after(*now), expected, "after {now:?}");
            }
            calendar.remove(*time);
        }
        assert!(calendar.0.is_empty());
    }
}
