//! The properties that must hold in every history. The checks track failures and times independently, instead
//! of relying on the queue's own records.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash};
use std::time::Duration;

use atomix_resource::{ClusterTime, Index};

use super::world::World;
use crate::queue::state::task::Task;

/// The longest pause of a worker that the queue slows down because others completed its failed tasks.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Promise {
    /// A healthy worker never has to wait while a task that it can decode is due.
    HealthyWorkersNeverWait,
    /// If a worker is idle and a task that it can decode is due, some worker takes or finishes a task within
    /// the idle worker's backoff, or within its pause if it is being slowed down. Each task has a limited
    /// number of attempts, so no task waits forever.
    ProgressWithinTheBackoff,
    /// No task is held back if all healthy workers are stopping.
    NoWaitForStoppingWorkers,
    /// The queue never gets stuck with a handler waiting for a subtask that an idle worker could run.
    NoDeadlock,
    /// While a healthy worker is running or requesting tasks, a worker that keeps failing gets a last attempt
    /// only after its whole backoff has passed without progress, and then gets the oldest one.
    BacklogIsProtected,
}

/// What the checks know about one worker.
#[derive(Clone, Default)]
struct Observed {
    /// The tasks that the worker has failed since its last success.
    failed: BTreeSet<u8>,
    /// The time when the worker last took or finished a task.
    progress: ClusterTime,
    /// The number of held-back last attempts that it has received since its last success.
    releases: u32,
    released_at: ClusterTime,
    /// The time since which it has been waiting for a task that is due, while no worker made progress.
    stalled_since: Option<ClusterTime>,
}

impl Observed {
    fn keeps_failing(&self) -> bool {
        self.failed.len() >= 3
    }

    fn backoff(&self) -> Duration {
        Duration::from_secs((1 << self.releases).min(60))
    }
}

#[derive(Clone)]
pub(super) struct Monitor {
    workers: Vec<Observed>,
    pub(super) broken: Vec<Promise>,
}

impl Monitor {
    pub(super) fn new(workers: usize) -> Self {
        Monitor { workers: vec![Observed::default(); workers], broken: Vec::new() }
    }

    pub(super) fn note_progress(&mut self, worker: usize, now: ClusterTime) {
        self.workers[worker].progress = now;
        self.workers.iter_mut().for_each(|worker| worker.stalled_since = None);
    }

    pub(super) fn note_result(&mut self, worker: usize, task: u8, has_failed: bool, now: ClusterTime) {
        if has_failed {
            self.workers[worker].failed.insert(task);
        } else {
            self.workers[worker] = Observed::default();
        }
        self.note_progress(worker, now);
    }

    pub(super) fn note_restart(&mut self, worker: usize) {
        self.workers[worker] = Observed::default();
    }

    /// Returns the number of whole seconds between two times. The result is capped at the longest current
    /// backoff, because the queue treats all longer times the same.
    pub(super) fn age(&self, since: ClusterTime, now: ClusterTime) -> u64 {
        let longest = self.workers.iter().map(Observed::backoff).max().unwrap_or_default();
        if since == ClusterTime::ZERO { longest } else { now.since(since).min(longest) }.as_secs()
    }

    pub(super) fn hash(&self, now: ClusterTime, hasher: &mut DefaultHasher) {
        for worker in &self.workers {
            let stall = worker.stalled_since.map(|since| now.since(since).as_secs().min(8));
            let ages = [worker.progress, worker.released_at].map(|time| self.age(time, now));
            (&worker.failed, worker.releases, ages, stall).hash(hasher);
        }
    }
}

impl World {
    /// Returns whether a worker is still waiting even though a task that it can decode is due.
    fn is_starved(&self, at: usize) -> bool {
        let mut due =
            self.queue().waiting.tasks().values().filter(|task| task.details.due <= self.server.now);
        self.workers[at].request.is_some() && due.any(|task| self.workers[at].can_read(task.item.value[0]))
    }

    /// Returns the workers for which a last attempt may wait.
    fn healthy(&self) -> impl Iterator<Item = usize> {
        (0..self.workers.len())
            .filter(|at| !self.monitor.workers[*at].keeps_failing() && !self.workers[*at].is_stopping)
    }

    pub(super) fn check_progress(&mut self) {
        let now = self.server.now;
        for at in 0..self.workers.len() {
            if !self.is_starved(at) {
                self.monitor.workers[at].stalled_since = None;
                continue;
            }
            let is_slowed = self.queue().health.is_sick(self.workers[at].caller.session);
            let is_paused = self.queue().is_throttled(self.workers[at].caller.session, now);
            let observed = &mut self.monitor.workers[at];
            let limit = if is_slowed { observed.backoff().max(LONGEST_PAUSE) } else { observed.backoff() };
            let stall = now.since(*observed.stalled_since.get_or_insert(now));
            let checks = [
                (Promise::HealthyWorkersNeverWait, observed.keeps_failing()),
                (Promise::ProgressWithinTheBackoff, stall < limit),
                (Promise::NoWaitForStoppingWorkers, is_paused || self.healthy().next().is_some()),
                (Promise::NoDeadlock, !self.are_all_blocked() || self.server.next_timer().is_some()),
            ];
            self.monitor.broken.extend(checks.into_iter().filter(|(_, holds)| !holds).map(|(it, _)| it));
        }
    }

    fn are_all_blocked(&self) -> bool {
        let mut handlers = self.workers.iter().flat_map(|worker| worker.running.values()).peekable();
        handlers.peek().is_some() && handlers.all(|(_, subtask)| self.is_open(*subtask))
    }

    /// Checks that `worker` was allowed to receive this task's last attempt.
    pub(super) fn check_last_attempt(&mut self, worker: usize, id: Index, task: &Task) {
        let (now, own) = (self.server.now, &self.monitor.workers[worker]);
        let awaited = Vec::from_iter(self.healthy().filter(|at| {
            let peer = &self.workers[*at];
            let is_present = peer.request.is_some() || !peer.running.is_empty();
            is_present && task.decliners().may_be_read_by(peer.reader)
        }));
        if !own.keeps_failing() || awaited.is_empty() {
            return;
        }
        let progress = awaited.iter().map(|at| self.monitor.workers[*at].progress);
        let start = progress.fold(own.released_at.max(task.details.due), Ord::max);
        let are_busy = awaited.iter().all(|at| self.workers[*at].request.is_none());
        let has_older = self.queue().waiting.tasks().iter().any(|(other_id, other)| {
            let is_like =
                other.item.attempts + 1 == task.item.attempts && other.decliners() == task.decliners();
            is_like && (other.details.due, *other_id) < (task.details.due, id)
        });
        if !are_busy || now.since(start) < own.backoff() || has_older {
            self.monitor.broken.push(Promise::BacklogIsProtected);
        }
        if task.decliners().may_be_read_by(self.workers[worker].reader) {
            let own = &mut self.monitor.workers[worker];
            (own.releases, own.released_at) = (own.releases + 1, now);
        }
    }
}
