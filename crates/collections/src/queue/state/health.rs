//! Throttles a worker that fails tasks that other workers then complete (L28).
//!
//! Each such task is evidence that the worker is at fault, and adds to its *penalty*, which is the total time
//! that the worker may have to pause. With enough evidence, the worker's next failure marks it as
//! *unhealthy*, and it must then pause after each delivery. The pauses use up the penalty, so they stop
//! unless there is new evidence. One success clears both the penalty and the unhealthy status.

use std::time::Duration;

use atomix_resource::{ClusterTime, Index, SessionId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

/// Once other workers complete this many tasks that a worker failed, its next failure marks it as unhealthy.
/// Flaky tasks could reach a lower threshold by chance.
const UNHEALTHY_THRESHOLD: u32 = 3;
/// When a task that one worker failed is completed by another, the first worker's penalty grows by the
/// successful attempt's run time multiplied by this factor.
const PENALTY_FACTOR: u32 = 4;
/// The maximum penalty, which is the total time that a failing worker may have to pause. Each pause uses up
/// half of the penalty, so a worker that has recovered waits for at most half of this time.
const MAX_PENALTY: Duration = Duration::from_secs(10);
/// The maximum number of workers whose failure streaks are tracked. Beyond this limit, the oldest streak is
/// evicted. A limit is needed because the queue isn't notified of a session's end if the session closed its
/// handle first.
const MAX_STREAKS: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Health {
    #[serde(with = "atomix_resource::ordered")]
    streaks: OrdMap<SessionId, Streak>,
    /// Maps each failed task to the worker that failed it most recently, and the entry number of that
    /// failure. Invariant: the task is waiting or in progress.
    #[serde(with = "atomix_resource::ordered")]
    failures: OrdMap<Index, (SessionId, Index)>,
}

/// The failures of a worker since its last success.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Streak {
    /// The entry number of the first failure.
    pub(super) since: Index,
    /// The number of tasks that the worker failed during this streak and that other workers then completed.
    pub(super) proofs: u32,
    /// Whether the worker is unhealthy, which means that it failed again after `proofs` reached the
    /// threshold. Without that additional failure, the cause may have been a shared dependency that has since
    /// recovered.
    is_sick: bool,
    /// Whether the worker failed a task's last attempt. Only the rule of version 0.1.4 reads this flag: once
    /// it is set, the worker is no longer skipped when a last attempt is delivered.
    has_killed: bool,
    penalty: Duration,
    resumes_at: ClusterTime,
}

impl Health {
    pub(super) fn is_throttled(&self, worker: SessionId, now: ClusterTime) -> bool {
        self.streaks.get(&worker).is_some_and(|streak| now < streak.resumes_at)
    }

    pub(super) fn is_sick(&self, worker: SessionId) -> bool {
        self.streaks.get(&worker).is_some_and(|streak| streak.is_sick)
    }

    pub(super) fn has_streak(&self, worker: SessionId) -> bool {
        self.streaks.contains_key(&worker)
    }

    /// Returns whether, under the rule of version 0.1.4, another worker should try the task to show whether
    /// `worker` is at fault.
    pub(super) fn needs_peer_attempt(&self, worker: SessionId, task: Index) -> bool {
        let Some(&(other, entry)) = self.failures.get(&task) else { return false };
        other == worker
            && self.streaks.get(&worker).is_some_and(|streak| streak.since <= entry && !streak.has_killed)
    }

    pub(super) fn pause_ends(&self) -> impl Iterator<Item = ClusterTime> {
        self.streaks.values().map(|streak| streak.resumes_at)
    }

    pub(super) fn confirmed_unhealthy_workers(&self) -> impl Iterator<Item = (&SessionId, &Streak)> {
        self.streaks.iter().filter(|(_, streak)| streak.is_sick)
    }

    pub(super) fn note_attempt(&mut self, worker: SessionId, now: ClusterTime) {
        if let Some(streak) = self.streaks.get_mut(&worker).filter(|streak| streak.is_sick) {
            streak.penalty /= 2;
            streak.resumes_at = now.plus(streak.penalty);
        }
    }

    pub(super) fn note_failure(&mut self, worker: SessionId, task: Index, entry: Index, is_last: bool) {
        self.failures.insert(task, (worker, entry));
        let streak = self.streaks.entry(worker).or_insert(Streak { since: entry, ..Streak::default() });
        streak.is_sick = streak.proofs >= UNHEALTHY_THRESHOLD;
        streak.has_killed |= is_last;
        if self.streaks.len() > MAX_STREAKS
            && let Some((&oldest, _)) = self.streaks.iter().min_by_key(|(_, streak)| streak.since)
        {
            self.forget_worker(oldest);
        }
    }

    pub(super) fn note_success(&mut self, worker: SessionId, task: Index, run_time: Duration) {
        self.forget_worker(worker);
        let Some((other, entry)) = self.failures.get(&task) else { return };
        if let Some(streak) = self.streaks.get_mut(other).filter(|streak| streak.since <= *entry) {
            streak.proofs = streak.proofs.saturating_add(1);
            // Cluster time has millisecond resolution, so a fast run can appear to take no time.
            let added = PENALTY_FACTOR * run_time.max(Duration::from_millis(1));
            streak.penalty = (streak.penalty + added).min(MAX_PENALTY);
        }
    }

    pub(super) fn forget_worker(&mut self, worker: SessionId) {
        self.streaks.remove(&worker);
    }

    pub(super) fn forget_task(&mut self, task: Index) {
        self.failures.remove(&task);
    }

    pub(super) fn keep_tasks(&mut self, kept: impl Iterator<Item = Index>) {
        self.failures = kept.filter_map(|task| Some((task, *self.failures.get(&task)?))).collect();
    }
}
