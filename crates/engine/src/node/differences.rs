//! The differences between copies that this server has found as a leader, for `atomix doctor`.

use std::collections::VecDeque;

use atomix_protocol::comparison::Difference;
use atomix_protocol::{LocalTime, ServerId};

/// Maximum number of differences that a server remembers. The oldest ones go first.
const MAX_KEPT: usize = 32;

/// Each member and path at most once, with the time at which the difference was last found.
#[derive(Debug, Default)]
pub(crate) struct Differences(VecDeque<(Difference, LocalTime)>);

impl Differences {
    /// Adds a difference. Returns false if it was known to be current.
    pub(crate) fn record(&mut self, now: LocalTime, found: Difference) -> bool {
        let is_same = |(known, _): &(Difference, _)| known.member == found.member && known.path == found.path;
        let known = self.0.iter().position(is_same).and_then(|place| self.0.remove(place));
        if self.0.len() == MAX_KEPT {
            self.0.pop_front();
        }
        self.0.push_back((found, now));
        known.is_none_or(|(known, _)| !known.is_current)
    }

    /// Notes that the differences of these members, as found before `since`, are no longer known to exist.
    pub(crate) fn settle(&mut self, since: LocalTime, is_settled: impl Fn(ServerId) -> bool) {
        for (difference, _) in self.0.iter_mut().filter(|(_, found)| *found < since) {
            difference.is_current &= !is_settled(difference.member);
        }
    }

    /// Notes that this server no longer leads, so that it won't learn of a repair.
    pub(crate) fn on_step_down(&mut self) {
        self.0.iter_mut().for_each(|(difference, _)| difference.is_current = false);
    }

    pub(crate) fn current(&self) -> u64 {
        self.0.iter().filter(|(difference, _)| difference.is_current).count() as u64
    }

    pub(crate) fn list(&self, now: LocalTime) -> Vec<Difference> {
        self.0
            .iter()
            .map(|(difference, found)| Difference { age: now.since(*found), ..difference.clone() })
            .collect()
    }
}
