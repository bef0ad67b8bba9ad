//! The rules of older versions for failing workers. They must never change, because they still apply to log
//! entries from before each upgrade.
//!
//! - Version 0.1.3 throttled a worker after a series of failures. This rule applies until
//!   [`Feature::Evidence`] is enabled.
//! - Version 0.1.4 briefly held back a last attempt so that another worker could try it. This rule applies
//!   until [`Feature::LastAttempts`] is enabled.
//! - The rule of version 0.1.5 is in [`last_attempts`], and that of version 0.1.6 is in [`bounded_waits`].

mod bounded_waits;
mod last_attempts;

use std::time::Duration;

use atomix_resource::{
    Caller, ClusterTime, Context, FAILING, Feature, InstanceId, Participants, Sequence, SessionId,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

pub(super) use self::last_attempts::counts_as_new_task;
use super::Queue;
use super::task::Task;
use crate::queue::op::Reader;

/// How long a last attempt waits for another worker after it becomes due.
const PEER_ATTEMPT_WAIT: Duration = Duration::from_secs(5);
/// The number of first attempts that a worker must fail, with no success in between, before it is throttled.
const FAILURES_BEFORE_PAUSE: u32 = 5;
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// A failing worker is presumed gone if it has no failure for this long while other workers succeed. This is
/// needed because the queue isn't notified when a session ends after it closed its handle.
const FAILURE_RETENTION: Duration = Duration::from_secs(120);
const MAX_FAILING_WORKERS: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Streaks {
    /// The workers that failed a first attempt since their last success.
    #[serde(with = "atomix_resource::ordered")]
    failing: OrdMap<SessionId, FailureStreak>,
    /// When a worker that isn't failing last showed signs of health, by completing or holding a task. This is
    /// zero while no worker is failing.
    last_sound: ClusterTime,
}

/// The failures of a worker since its last success.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FailureStreak {
    since: ClusterTime,
    last: ClusterTime,
    failures: u32,
    /// The worker receives no task before this time, unless it asks for one without waiting.
    resumes_at: ClusterTime,
}

impl Streaks {
    pub(super) fn pause_ends(&self) -> impl Iterator<Item = ClusterTime> {
        self.failing.values().map(|streak| streak.resumes_at)
    }

    pub(super) fn list_in(&self, list: &mut Participants) {
        for (worker, streak) in self.unhealthy_workers() {
            let detail = format!(
                "{FAILING}it has failed {} tasks in a row while other workers have not, so it gets few tasks",
                streak.failures
            );
            list.waiter(*worker).detail(detail).since_time(streak.since);
        }
    }

    /// Starts a pause for a worker that has failed often enough.
    ///
    /// The pause grows with the time for which other workers have been healthy during the streak. It
    /// therefore remains short if all workers are failing, in which case the tasks or a shared service are at
    /// fault.
    pub(super) fn pause(&mut self, worker: SessionId, now: ClusterTime) {
        let Some(streak) = self.failing.get_mut(&worker) else { return };
        if streak.failures >= FAILURES_BEFORE_PAUSE {
            streak.resumes_at = now.plus(self.last_sound.since(streak.since).clamp(MIN_PAUSE, MAX_PAUSE));
        }
    }

    pub(super) fn is_throttled(&self, worker: SessionId, now: ClusterTime) -> bool {
        self.failing.get(&worker).is_some_and(|streak| now < streak.resumes_at)
    }

    /// Returns the workers that keep failing while others don't.
    fn unhealthy_workers(&self) -> impl Iterator<Item = (&SessionId, &FailureStreak)> {
        self.failing.iter().filter(|(_, streak)| {
            streak.failures >= FAILURES_BEFORE_PAUSE
                && self.last_sound > streak.since
                && !self.is_over(streak)
        })
    }

    fn is_over(&self, streak: &FailureStreak) -> bool {
        self.last_sound.since(streak.last) >= FAILURE_RETENTION
    }

    /// Counts a failed first attempt. If too many workers are tracked, evicts the one whose last failure is
    /// oldest.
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

    /// Records that a worker completed a task, which ends its streak.
    pub(super) fn note_success(&mut self, worker: SessionId, now: ClusterTime) {
        if self.failing.is_empty() {
            return;
        }
        self.last_sound = now;
        self.forget(worker);
        if let Some(&(gone, _)) = self.failing.get_min().filter(|(_, streak)| self.is_over(streak)) {
            self.forget(gone);
        }
    }

    pub(super) fn forget(&mut self, worker: SessionId) {
        if self.failing.remove(&worker).is_some() && self.failing.is_empty() {
            self.last_sound = ClusterTime::ZERO;
        }
    }
}

impl Queue {
    /// Returns whether, under the rule of version 0.1.4, a worker must leave the next task to other workers
    /// for now. This applies if the worker failed that task and only one attempt is left.
    pub(super) fn awaits_legacy_peer_attempt(&self, cx: &Context<'_>, worker: SessionId) -> bool {
        let now = cx.time();
        if !self.health.has_streak(worker) || cx.is_on(Feature::LastAttempts) {
            return false;
        }
        let Some(id) = self.waiting.next(Reader::ANY, now) else { return false };
        let may_wait = |task: &Task| {
            self.attempts_left(task) == Some(1) && now < task.details.due.plus(PEER_ATTEMPT_WAIT)
        };
        let mut requests = self.extension.claims.keys().chain(self.grants.keys());
        self.health.needs_peer_attempt(worker, id)
            && self.waiting.tasks().get(&id).is_some_and(may_wait)
            && requests.any(|request| !self.health.has_streak(request.session))
    }

    /// Ends all pauses from the rule of version 0.1.3 once that rule no longer applies. The caller must then
    /// serve the waiting requests.
    pub(super) fn retire_legacy_streaks(&mut self, cx: &Context<'_>) {
        if !self.pacing.legacy.failing.is_empty() && cx.is_on(Feature::Evidence) {
            self.pacing.legacy = Streaks::default();
        }
    }

    /// Records a failure under the rule of version 0.1.3. Only a first attempt lengthens the streak, because
    /// a task that is being retried may fail on every worker.
    pub(super) fn note_legacy_failure(&mut self, cx: &Context<'_>, worker: SessionId, task: &Task) {
        let now = cx.time();
        if !cx.is_on(Feature::TaskQueues) {
            return;
        }
        if task.item.attempts == 1 {
            self.pacing.legacy.count_failure(worker, now);
        } else if let Some(streak) = self.pacing.legacy.failing.get_mut(&worker) {
            streak.last = now;
        }
        if self.pacing.legacy.failing.contains_key(&worker) && self.has_healthy_owner() {
            self.pacing.legacy.last_sound = now;
        }
        self.pacing.legacy.pause(worker, now);
    }

    /// Returns whether any task is owned by a session that has no failure streak.
    fn has_healthy_owner(&self) -> bool {
        let first_from = |session| {
            let first = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
            self.grants.range(first..).next().map(|(owner, _)| owner.session)
        };
        let mut owners =
            std::iter::successors(first_from(SessionId(0)), |owner| first_from(SessionId(owner.0 + 1)));
        owners.any(|owner| !self.pacing.legacy.failing.contains_key(&owner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_that_fail_and_go_are_forgotten() {
        let mut streaks = Streaks::default();
        (1..1_000).for_each(|worker| streaks.count_failure(SessionId(worker), ClusterTime(worker)));
        assert_eq!(streaks.failing.len(), MAX_FAILING_WORKERS);
        for _ in 0..MAX_FAILING_WORKERS {
            streaks.note_success(SessionId(0), ClusterTime(1_000).plus(FAILURE_RETENTION));
        }
        assert_eq!(streaks, Streaks::default());
    }
}
