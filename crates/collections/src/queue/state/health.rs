//! A worker slows down only while other workers do the tasks that it has failed (L28).
//!
//! Each such task is a *proof*, and adds to the worker's penalty. Pauses use the penalty up, so they cease
//! without new proofs. One success clears the worker.

use std::time::Duration;

use atomix_resource::{ClusterTime, Index, SessionId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

/// Proofs after which a further failure makes a worker sick. Flaky tasks give fewer by chance.
const UNHEALTHY_THRESHOLD: u32 = 3;
/// A proof adds this multiple of the time that the other worker has needed.
const PENALTY_FACTOR: u32 = 4;
/// Each pause takes half of the penalty, so a repaired worker waits for half of this at most.
const MAX_PENALTY: Duration = Duration::from_secs(10);
/// A queue does not hear of the end of a session that has closed its handle, so the oldest streak makes room.
const MAX_STREAKS: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Health {
    #[serde(with = "atomix_resource::ordered")]
    streaks: OrdMap<SessionId, Streak>,
    /// The worker and the entry of each task's last failure. Invariant: the task waits or is in progress.
    #[serde(with = "atomix_resource::ordered")]
    failures: OrdMap<Index, (SessionId, Index)>,
}

/// The failures of a worker since its last success.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Streak {
    /// The entry of the first failure.
    pub(super) since: Index,
    pub(super) proofs: u32,
    /// Whether it has failed again after enough proofs. Otherwise a shared dependency may have recovered.
    is_sick: bool,
    /// Whether it has failed a last attempt. That ends the trials of 0.1.4.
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

    /// Returns whether another worker's success at the task would be a proof for which 0.1.4 waits.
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
            // Cluster time counts whole milliseconds.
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
