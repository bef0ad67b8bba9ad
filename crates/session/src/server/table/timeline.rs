//! When the entries of the log were made.
//!
//! Session ids, fencing tokens and places in queues are indexes. So this one map gives their ages, and no
//! resource has to store a time.

use std::time::Duration;

use atomix_protocol::overview::Elapsed;
use atomix_protocol::{ClusterTime, Index};
use imbl::OrdMap;

// All replicas must keep the same marks, so these values never change.

/// Minimum time between two marks.
const STEP: Duration = Duration::from_millis(100);
/// Number of marks at which old ones are thinned out. That leaves less than half of them after ten years.
const MAX_MARKS: usize = 8_192;
/// After the thinning, the error of an age is at most this part of the age.
const PRECISION: u32 = 100;

/// The times of some entries, called marks. Each other entry counts as made at the last mark before it (S16).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Timeline {
    marks: OrdMap<Index, ClusterTime>,
    /// Time from which the next entry becomes a mark. Invariant: derived from `marks`.
    due: ClusterTime,
}

impl Timeline {
    /// Notes the time of the entry that is being applied.
    pub(super) fn note(&mut self, index: Index, time: ClusterTime) {
        if time < self.due {
            return;
        }
        self.mark(index, time);
        if self.marks.len() >= MAX_MARKS {
            self.thin_out(time);
        }
    }

    fn mark(&mut self, index: Index, time: ClusterTime) {
        self.marks.insert(index, time);
        self.due = time + STEP;
    }

    /// Removes each mark whose entries are old enough to count as made at the mark before. The first and the
    /// last mark stay.
    fn thin_out(&mut self, now: ClusterTime) {
        let marks: Vec<(Index, ClusterTime)> =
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

    /// Returns the time since an entry was made.
    pub(super) fn elapsed(&self, index: Index, now: ClusterTime) -> Elapsed {
        match (self.marks.get_prev(&index), self.marks.get_min()) {
            (Some((_, time)), _) => Elapsed::known(now - *time),
            (None, Some((_, first))) => Elapsed::at_least(now - *first),
            (None, None) => Elapsed::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.marks.is_empty()
    }

    /// Returns the form in snapshots: index and time of each mark, less those of the mark before.
    pub(super) fn differences(&self) -> Vec<(u64, u64)> {
        let mut before = (0, 0);
        let difference = |(index, time): (&Index, &ClusterTime)| {
            let (earlier_index, earlier_time) = std::mem::replace(&mut before, (index.0, time.0));
            (index.0 - earlier_index, time.0 - earlier_time)
        };
        self.marks.iter().map(difference).collect()
    }

    /// Restores the marks from a snapshot at this entry. `None` if they are inconsistent.
    pub(super) fn read(differences: &[(u64, u64)], applied: Index, now: ClusterTime) -> Option<Self> {
        let mut timeline = Timeline::default();
        let mut index = Index::ZERO;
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
            timeline.note(Index(index), now);
            times.push(now);
            assert!(timeline.marks.len() < MAX_MARKS);
        }
        for (index, time) in times.iter().enumerate().skip(1) {
            let age = now - *time;
            let found = timeline.elapsed(Index(index as u64), now);
            assert!(!found.is_lower_bound && age <= found.time, "{index}: {found:?}, {age:?}");
            assert!(found.time - age <= STEP.max(age / PRECISION), "{index}: {found:?}, {age:?}");
        }
        assert_eq!(Timeline::read(&timeline.differences(), Index(60_000), now), Some(timeline));
    }

    #[test]
    fn an_entry_before_the_first_mark_has_a_lower_bound() {
        let mut timeline = Timeline::default();
        assert_eq!(timeline.elapsed(Index(3), ClusterTime(9_000)), Elapsed::default());
        timeline.note(Index(5), ClusterTime(7_000));
        assert_eq!(timeline.elapsed(Index(3), ClusterTime(9_000)), Elapsed::at_least(Duration::from_secs(2)));
    }

    #[test]
    fn impossible_marks_are_refused() {
        for differences in [&[(0, 1)][..], &[(11, 1)], &[(1, 11)], &[(1, 1), (u64::MAX, 1)]] {
            assert_eq!(Timeline::read(differences, Index(10), ClusterTime(10)), None, "{differences:?}");
        }
    }
}
