//! What holds due tasks back: a pause, the rate limit, and the pauses of workers that keep failing (L27, L28).

use std::collections::VecDeque;
use std::time::Duration;

use atomix_resource::{Caller, ClusterTime, Context, Feature, InstanceId, Sequence, SessionId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::Queue;
use super::task::Task;
use crate::queue::settings::Rate;

/// The rate limit remembers attempts in this many parts of its period.
const SLOTS: u64 = 64;
/// Tasks in a row whose first attempts a worker must fail before it slows down.
const FAILURES_BEFORE_PAUSE: u32 = 5;
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// Time without a failure, while others succeed, after which a worker counts as gone. A queue does not hear of the
/// end of a session that has closed its handle.
const FAILURE_MEMORY: Duration = Duration::from_secs(120);
const MAX_FAILING_WORKERS: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pacing {
    pub(super) is_paused: bool,
    /// The attempts of the last period, oldest first. Each slot has the time of its last one, and their number.
    begun: VecDeque<(ClusterTime, u32)>,
    /// The workers whose last task has failed.
    #[serde(with = "atomix_resource::ordered")]
    failing: OrdMap<SessionId, FailureStreak>,
    /// When another worker last seemed sound. Zero while none fails.
    last_sound: ClusterTime,
}

/// The failures of a worker since its last success.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FailureStreak {
    pub(super) since: ClusterTime,
    last: ClusterTime,
    pub(super) failures: u32,
    /// The worker gets no task before this time.
    resumes_at: ClusterTime,
}

impl Pacing {
    /// Returns the earliest time from which the rate limit allows an attempt.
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
        // After a change to a longer period, the earlier slots are narrower.
        let is_full = self.begun.len() as u64 > 2 * SLOTS;
        match self.begun.back_mut().filter(|(time, _)| is_full || time.0 / width == now.0 / width) {
            Some(last) => *last = (now, last.1.saturating_add(1)),
            None => self.begun.push_back((now, 1)),
        }
    }

    /// Begins the pause of a worker that has failed often enough. It lasts as long as other workers have been
    /// sound meanwhile. So it stays short if all workers fail, because the tasks or a shared service are at fault.
    fn pause(&mut self, worker: SessionId, now: ClusterTime) {
        let Some(streak) = self.failing.get_mut(&worker) else { return };
        if streak.failures >= FAILURES_BEFORE_PAUSE {
            streak.resumes_at = now.plus(self.last_sound.since(streak.since).clamp(MIN_PAUSE, MAX_PAUSE));
        }
    }

    pub(super) fn is_resting(&self, worker: SessionId, now: ClusterTime) -> bool {
        self.failing.get(&worker).is_some_and(|streak| now < streak.resumes_at)
    }

    /// Returns the workers that keep failing while others don't.
    pub(super) fn unhealthy_workers(&self) -> impl Iterator<Item = (&SessionId, &FailureStreak)> {
        self.failing.iter().filter(|(_, streak)| {
            streak.failures >= FAILURES_BEFORE_PAUSE
                && self.last_sound > streak.since
                && !self.is_over(streak)
        })
    }

    fn is_over(&self, streak: &FailureStreak) -> bool {
        self.last_sound.since(streak.last) >= FAILURE_MEMORY
    }

    /// Counts the failure of a first attempt. The worker whose last failure is oldest makes room.
    fn count_failure(&mut self, worker: SessionId, now: ClusterTime) {
        let first = FailureStreak { since: now, last: now, failures: 0, resumes_at: ClusterTime::ZERO };
        let earlier = *self.failing.get(&worker).filter(|streak| !self.is_over(streak)).unwrap_or(&first);
        self.failing.insert(
            worker,
            FailureStreak { last: now, failures: earlier.failures.saturating_add(1), ..earlier },
        );
        if self.failing.len() > MAX_FAILING_WORKERS
            && let Some((&oldest, _)) = self.failing.iter().min_by_key(|(_, streak)| streak.last)
        {
            self.failing.remove(&oldest);
        }
    }

    /// Notes that a worker has done a task. Returns whether that ends its pause.
    pub(super) fn note_success(&mut self, worker: SessionId, now: ClusterTime) -> bool {
        if self.failing.is_empty() {
            return false;
        }
        let was_resting = self.is_resting(worker, now);
        self.last_sound = now;
        self.forget(worker);
        if let Some(&(gone, _)) = self.failing.get_min().filter(|(_, streak)| self.is_over(streak)) {
            self.forget(gone);
        }
        was_resting
    }

    pub(super) fn forget(&mut self, worker: SessionId) {
        if self.failing.remove(&worker).is_some() && self.failing.is_empty() {
            self.last_sound = ClusterTime::ZERO;
        }
    }
}

impl Queue {
    /// Returns whether the pause and the rate limit allow an attempt.
    pub(super) fn is_open(&self, now: ClusterTime) -> bool {
        !self.pacing.is_paused
            && self.settings.rate.is_none_or(|rate| self.pacing.rate_allows_at(rate) <= now)
    }

    /// Returns the next time at which the rate limit or a worker's pause ends.
    pub(super) fn next_opening(&self, now: ClusterTime) -> Option<ClusterTime> {
        let by_rate = self.settings.rate.map(|rate| self.pacing.rate_allows_at(rate));
        let by_workers = self.pacing.failing.values().map(|streak| streak.resumes_at);
        by_rate.into_iter().chain(by_workers).filter(|time| *time > now).min()
    }

    pub(super) fn note_attempt(&mut self, worker: SessionId, now: ClusterTime) {
        match self.settings.rate {
            Some(rate) => self.pacing.count_attempt(rate, now),
            None => self.pacing.begun.clear(),
        }
        self.pacing.pause(worker, now);
    }

    /// Notes that a worker has failed at a task. Only a first attempt counts, because a retry may be of a task
    /// that fails everywhere.
    pub(super) fn note_failure(&mut self, cx: &Context<'_>, worker: SessionId, task: &Task) {
        let now = cx.time();
        if !cx.is_on(Feature::TaskQueues) {
            return;
        }
        if task.item.attempts == 1 {
            self.pacing.count_failure(worker, now);
        } else if let Some(streak) = self.pacing.failing.get_mut(&worker) {
            streak.last = now;
        }
        if self.pacing.failing.contains_key(&worker) && self.has_sound_owner() {
            self.pacing.last_sound = now;
        }
        self.pacing.pause(worker, now);
    }

    /// Returns whether a worker has a task, and has not failed at its last one.
    fn has_sound_owner(&self) -> bool {
        let first_from = |session| {
            let first = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
            self.grants.range(first..).next().map(|(owner, _)| owner.session)
        };
        let mut owners =
            std::iter::successors(first_from(SessionId(0)), |owner| first_from(SessionId(owner.0 + 1)));
        owners.any(|owner| !self.pacing.failing.contains_key(&owner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_that_fail_and_go_are_forgotten() {
        let mut pacing = Pacing::default();
        (1..1_000).for_each(|worker| pacing.count_failure(SessionId(worker), ClusterTime(worker)));
        assert_eq!(pacing.failing.len(), MAX_FAILING_WORKERS);
        for _ in 0..MAX_FAILING_WORKERS {
            pacing.note_success(SessionId(0), ClusterTime(1_000).plus(FAILURE_MEMORY));
        }
        assert_eq!(pacing, Pacing::default());
    }
}
