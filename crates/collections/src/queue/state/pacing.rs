//! Holds back due tasks while the queue is paused, its rate limit is reached, or a failing worker is
//! throttled (L27, L28).

use std::collections::VecDeque;
use std::time::Duration;

use atomix_resource::{ClusterTime, Context, Index, SessionId};
use serde::{Deserialize, Serialize};

use super::Queue;
use super::legacy::Streaks;
use super::task::Task;
use crate::queue::settings::Rate;

/// The number of slots into which the rate limit divides its period. Counting attempts per slot bounds the
/// memory use.
const SLOTS: u64 = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pacing {
    pub(super) is_paused: bool,
    /// The attempts that started within the last period, grouped into slots, oldest first. Each slot has the
    /// time of its last attempt and its number of attempts.
    begun: VecDeque<(ClusterTime, u32)>,
    /// The failing workers, as tracked by the rules of version 0.1.3. The field belongs to this struct only
    /// because that version's snapshots store it here.
    pub(super) legacy: Streaks,
}

impl Pacing {
    /// Returns the earliest time at which the rate limit allows another attempt.
    fn rate_allows_at(&self, rate: Rate) -> ClusterTime {
        let mut later = 0u64;
        let is_last_to_count = |(_, attempts): &&(ClusterTime, u32)| {
            later += u64::from(*attempts);
            later >= u64::from(rate.tasks)
        };
        let oldest = self.begun.iter().rev().find(is_last_to_count);
        oldest.map_or(ClusterTime::ZERO, |(time, _)| time.plus(Duration::from_millis(rate.period_ms)))
    }

    fn count_attempt(&mut self, rate: Rate, now: ClusterTime) {
        let width = rate.period_ms.div_ceil(SLOTS).max(1);
        self.begun.retain(|(time, _)| now.0.saturating_sub(time.0) < rate.period_ms);
        // If the period was lengthened, the existing slots are narrower than new ones, so there can be more
        // than `SLOTS` of them. Cap their number by adding to the last slot.
        let is_full = self.begun.len() as u64 > 2 * SLOTS;
        match self.begun.back_mut().filter(|(time, _)| is_full || time.0 / width == now.0 / width) {
            Some(last) => *last = (now, last.1.saturating_add(1)),
            None => self.begun.push_back((now, 1)),
        }
    }
}

impl Queue {
    /// Returns whether an attempt may start, which requires that the queue is neither paused nor at its rate
    /// limit.
    pub(super) fn is_open(&self, now: ClusterTime) -> bool {
        !self.pacing.is_paused
            && self.settings.rate.is_none_or(|rate| self.pacing.rate_allows_at(rate) <= now)
    }

    /// Returns the next time when a task that is being held back may become deliverable. This happens when
    /// the rate limit allows another attempt, when a worker's pause or quarantine ends, or when a last
    /// attempt is no longer reserved for healthy workers.
    pub(super) fn next_opening(&self, cx: &Context<'_>) -> Option<ClusterTime> {
        let by_rate = self.settings.rate.map(|rate| self.pacing.rate_allows_at(rate));
        let by_workers = self.health.pause_ends().chain(self.pacing.legacy.pause_ends());
        by_rate
            .into_iter()
            .chain(by_workers)
            .chain(self.quarantine_ends(cx))
            .chain(self.last_attempt_deadlines(cx))
            .filter(|time| *time > cx.time())
            .min()
    }

    pub(super) fn is_throttled(&self, worker: SessionId, now: ClusterTime) -> bool {
        self.health.is_throttled(worker, now) || self.pacing.legacy.is_throttled(worker, now)
    }

    pub(super) fn attempts_left(&self, task: &Task) -> Option<u32> {
        self.settings.limits.attempts.map(|attempts| attempts.saturating_sub(task.item.attempts))
    }

    pub(super) fn note_failure(&mut self, cx: &Context<'_>, worker: SessionId, id: Index, task: &Task) {
        let is_last = self.attempts_left(task) == Some(0);
        self.health.note_failure(worker, id, cx.index(), is_last);
    }

    pub(super) fn note_attempt(&mut self, worker: SessionId, now: ClusterTime) {
        match self.settings.rate {
            Some(rate) => self.pacing.count_attempt(rate, now),
            None => self.pacing.begun.clear(),
        }
        self.health.note_attempt(worker, now);
        self.pacing.legacy.pause(worker, now);
    }
}
