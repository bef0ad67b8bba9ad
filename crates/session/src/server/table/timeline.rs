//! A compact map from entry numbers to the approximate times at which the entries were created.
//!
//! Session IDs, fencing tokens and queue positions are all entry numbers. This one map therefore provides the
//! age of each, and resources don't have to store timestamps.

use std::time::Duration;

use atomix_protocol::overview::Elapsed;
use atomix_protocol::{ClusterTime, EntryNumber};
use imbl::OrdMap;

// Every server must keep the same marks, so these constants must never change.

/// The minimum time between two marks.
const STEP: Duration = Duration::from_millis(100);
/// Once the timeline has this many marks, some of the old ones are removed. Even after ten years, fewer than
/// half of this number remain afterward.
const MAX_MARKS: usize = 8_192;
/// Removing old marks may make an entry's reported age wrong by at most `age / PRECISION`.
const PRECISION: u32 = 100;

/// The times of selected log entries, called *marks*. Every other entry is assumed to have the time of the
/// last mark before it (S16).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Timeline {
    marks: OrdMap<EntryNumber, ClusterTime>,
    /// The first entry at or after this time becomes the next mark. This is always `STEP` after the last
    /// mark.
    due: ClusterTime,
}

impl Timeline {
    /// Records the time of the entry that is being applied, unless the last mark is too recent.
    pub(super) fn note(&mut self, index: EntryNumber, time: ClusterTime) {
        if time < self.due {
            return;
        }
        self.mark(index, time);
        if self.marks.len() >= MAX_MARKS {
            self.thin_out(time);
        }
    }

    fn mark(&mut self, index: EntryNumber, time: ClusterTime) {
        self.marks.insert(index, time);
        self.due = time + STEP;
    }

    /// Removes old marks that aren't needed for accuracy. The entries of a removed mark get the previous
    /// mark's time, so a mark is removed only if that error is within the limit set by `PRECISION`. The first
    /// and last marks are always kept.
    fn thin_out(&mut self, now: ClusterTime) {
        let marks: Vec<(EntryNumber, ClusterTime)> =
            self.marks.iter().map(|(index, time)| (*index, *time)).collect();
        let mut kept = marks[0].1;
        for (&(index, time), &(_, next)) in marks[1..].iter().zip(&marks[2..]) {
            if next - kept <= (now - next) / PRECISION {
                self.marks.remove(&index);
            } else {
                kept = time;
            }
        }
    }

    /// Returns the time since the entry at `index` was created. For an entry before the first mark, this is
    /// only a lower bound.
    pub(super) fn elapsed(&self, index: EntryNumber, now: ClusterTime) -> Elapsed {
        match (self.marks.get_prev(&index), self.marks.get_min()) {
            (Some((_, time)), _) => Elapsed::known(now - *time),
            (None, Some((_, first))) => Elapsed::at_least(now - *first),
            (None, None) => Elapsed::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.marks.is_empty()
    }

    /// Returns the marks as they are stored in snapshots, with each entry number and time relative to the
    /// previous mark.
    pub(super) fn differences(&self) -> Vec<(u64, u64)> {
        let mut before = (0, 0);
        let difference = |(index, time): (&EntryNumber, &ClusterTime)| {
            let (earlier_index, earlier_time) = std::mem::replace(&mut before, (index.0, time.0));
            (index.0 - earlier_index, time.0 - earlier_time)
        };
        self.marks.iter().map(difference).collect()
    }

    /// Restores the marks from a snapshot whose last entry has the number `applied` and the time `now`.
    /// Returns `None` if the marks are inconsistent.
    pub(super) fn read(differences: &[(u64, u64)], applied: EntryNumber, now: ClusterTime) -> Option<Self> {
        let mut timeline = Timeline::default();
        let mut index = EntryNumber::ZERO;
        let mut time = ClusterTime::ZERO;
        for &(entries, millis) in differences {
            index.0 = index.0.checked_add(entries)?;
            time.0 = time.0.checked_add(millis)?;
            if entries == 0 || index > applied || time > now {
                return None;
            }
            timeline.mark(index, time);
        }
        Some(timeline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_are_within_their_bounds_however_long_the_log_grows() {
        let mut timeline = Timeline::default();
        let mut times = vec![ClusterTime::ZERO];
        let mut now = ClusterTime(5);
        for index in 1..60_000 {
            // Bursts, steady writes and long pauses alternate.
            now.0 += [0, 30, 170, 100, if index % 1_000 == 4 { 86_400_000 } else { 900 }][index as usize % 5];
            timeline.note(EntryNumber(index), now);
            times.push(now);
            assert!(timeline.marks.len() < MAX_MARKS);
        }
        for (index, time) in times.iter().enumerate().skip(1) {
            let age = now - *time;
            let found = timeline.elapsed(EntryNumber(index as u64), now);
            assert!(!found.is_lower_bound && age <= found.time, "{index}: {found:?}, {age:?}");
            assert!(found.time - age <= STEP.max(age / PRECISION), "{index}: {found:?}, {age:?}");
        }
        assert_eq!(Timeline::read(&timeline.differences(), EntryNumber(60_000), now), Some(timeline));
    }

    #[test]
    fn an_entry_before_the_first_mark_has_a_lower_bound() {
        let mut timeline = Timeline::default();
        assert_eq!(timeline.elapsed(EntryNumber(3), ClusterTime(9_000)), Elapsed::default());
        timeline.note(EntryNumber(5), ClusterTime(7_000));
        assert_eq!(
            timeline.elapsed(EntryNumber(3), ClusterTime(9_000)),
            Elapsed::at_least(Duration::from_secs(2))
        );
    }

    #[test]
    fn impossible_marks_are_refused() {
        for differences in [&[(0, 1)][..], &[(11, 1)], &[(1, 11)], &[(1, 1), (u64::MAX, 1)]] {
            assert_eq!(
                Timeline::read(differences, EntryNumber(10), ClusterTime(10)),
                None,
                "{differences:?}"
            );
        }
    }
}
