//! [`Invariant::NoEarlyDeadline`]: no deadline expires early, as measured by the simulator's true time.
//!
//! Resources express every deadline in cluster time, counted from the entry that set it. It is therefore
//! enough to check that, between any two committed entries, cluster time never advances more than the fastest
//! permitted clock would.

use std::collections::BTreeMap;

use atomix_protocol::{ClusterTime, Entry, EntryId, Index};
use atomix_raft::Raft;

use crate::sim::checks::{Check, Invariant};
use crate::sim::run::settings::{DRIFT, MILLISECOND, Time};

/// Resolution of cluster time, and one microsecond for the rounding of simulated clocks.
const RESOLUTION: Time = MILLISECOND + 1;

/// Compares cluster time with true time.
#[derive(Clone, Debug, Default)]
pub(crate) struct NoEarlyDeadline {
    /// True time at which a leader stamped each entry.
    stamped: BTreeMap<EntryId, Time>,
    /// The committed entry whose cluster time is furthest behind the fastest clock. A deadline from this
    /// entry would be the earliest.
    slowest: Option<Stamp>,
}

/// Cluster time and true time of an entry.
#[derive(Clone, Copy, Debug)]
struct Stamp {
    entry: EntryId,
    cluster_time: ClusterTime,
    true_time: Time,
}

impl Stamp {
    /// Returns by how many microseconds cluster time has outrun the fastest clock since an earlier entry.
    fn gain_since(self, earlier: Stamp) -> f64 {
        let counted = (self.cluster_time.0 as f64 - earlier.cluster_time.0 as f64) * MILLISECOND as f64;
        counted - (self.true_time as f64 - earlier.true_time as f64) * (1.0 + DRIFT)
    }
}

impl NoEarlyDeadline {
    /// Records the entries that a server has stamped in its last step. No other server can have them yet.
    pub(crate) fn record(&mut self, raft: &Raft, time_of: impl Fn(Index) -> Time) {
        let mut index = raft.last().index;
        while let Some(entry) = raft.entry(index).filter(|entry| !self.stamped.contains_key(&entry.id)) {
            self.stamped.insert(entry.id, time_of(index));
            index = index.previous();
        }
    }

    /// Checks the next committed entry against all earlier ones.
    pub(crate) fn committed(&mut self, entry: &Entry) -> Check {
        let Some(&true_time) = self.stamped.get(&entry.id) else {
            return fail!(
                Invariant::NoEarlyDeadline,
                "{} is committed, but the simulator saw no leader stamp it",
                entry.id
            );
        };
        let stamp = Stamp { entry: entry.id, cluster_time: entry.time, true_time };
        let earlier = *self.slowest.get_or_insert(stamp);
        let gain = stamp.gain_since(earlier);
        if gain < 0.0 {
            self.slowest = Some(stamp);
        }
        check!(
            Invariant::NoEarlyDeadline,
            gain <= RESOLUTION as f64,
            "a deadline that {} sets for {} ms fires at {}, after {} ms of true time",
            earlier.entry,
            entry.time.0 - earlier.cluster_time.0,
            entry.id,
            true_time.saturating_sub(earlier.true_time) / MILLISECOND
        )
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::{EntryKind, Term};

    use super::*;

    /// Returns whether entries with these cluster times and true times, in milliseconds, pass.
    fn passes(times: &[(u64, u64)]) -> bool {
        let mut checker = NoEarlyDeadline::default();
        times.iter().zip(1..).all(|((cluster_time, true_time), index)| {
            let id = EntryId::new(Term(1), Index(index));
            let time = ClusterTime(*cluster_time);
            checker.stamped.insert(id, true_time * MILLISECOND);
            checker
                .committed(&Entry { id, time, kind: EntryKind::NoOp, payload: bytes::Bytes::new() })
                .is_ok()
        })
    }

    #[test]
    fn cluster_time_may_lag_but_never_catch_up() {
        assert!(passes(&[(0, 0), (1_050, 1_000), (2_100, 2_000)]), "the fastest clock");
        assert!(passes(&[(0, 0), (10, 9_000), (1_010, 10_000)]), "time stands still without a leader");
        assert!(!passes(&[(0, 0), (1_052, 1_000)]), "faster than any clock");
        assert!(!passes(&[(0, 0), (10, 9_000), (8_010, 9_400)]), "the lost time returns");
        assert!(!passes(&[(0, 0), (1, 0), (2, 0)]), "small gains add up");
    }
}
