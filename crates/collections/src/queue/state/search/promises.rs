//! The properties that must hold in every history. The checks track failures and times independently, instead
//! of relying on the queue's own records.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash};
use std::time::Duration;

use atomix_resource::{ClusterTime, Index};

use super::world::{World, age};
use crate::queue::state::task::Task;

const FIVE_MINUTES: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Promise {
    /// A healthy worker never has to wait while a task that it can decode is due.
    HealthyWorkersNeverWait,
    /// If a worker is waiting and a task that it can decode is due, some worker takes or finishes a task at
    /// least every five minutes. Each task has a limited number of attempts, so no task waits forever.
    ProgressInFiveMinutes,
    /// The queue never gets stuck with a handler waiting for a subtask that an idle worker could run.
    NoDeadlock,
    /// While a healthy worker is running or requesting tasks, a worker that keeps failing normally gets no
    /// last attempts. If the healthy workers make no progress for five minutes, it may get the oldest one,
    /// but at most once every five minutes.
    BacklogIsProtected,
}

#[derive(Clone)]
pub(super) struct Monitor {
    /// The tasks that each worker has failed since its last success.
    failed: Vec<BTreeSet<u8>>,
    /// The time when each worker last took or finished a task.
    progress: Vec<ClusterTime>,
    last_release: ClusterTime,
    /// The time when the current stall began. During a stall, a worker is waiting for a task that is due, and
    /// no worker makes progress.
    stalled_since: Option<ClusterTime>,
    pub(super) broken: Vec<Promise>,
}

impl Monitor {
    pub(super) fn new(workers: usize) -> Self {
        Monitor {
            failed: vec![BTreeSet::new(); workers],
            progress: vec![ClusterTime::ZERO; workers],
            last_release: ClusterTime::ZERO,
            stalled_since: None,
            broken: Vec::new(),
        }
    }

    pub(super) fn note_progress(&mut self, worker: usize, now: ClusterTime) {
        self.progress[worker] = now;
        self.stalled_since = None;
    }

    pub(super) fn note_result(&mut self, worker: usize, task: u8, has_failed: bool, now: ClusterTime) {
        self.note_progress(worker, now);
        if has_failed {
            self.failed[worker].insert(task);
        } else {
            self.failed[worker].clear();
        }
    }

    pub(super) fn note_restart(&mut self, worker: usize) {
        self.failed[worker].clear();
        self.progress[worker] = ClusterTime::ZERO;
    }

    fn keeps_failing(&self, worker: usize) -> bool {
        self.failed[worker].len() >= 3
    }

    pub(super) fn hash(&self, now: ClusterTime, hasher: &mut DefaultHasher) {
        let times = self.progress.iter().chain([&self.last_release]).chain(&self.stalled_since);
        (&self.failed, Vec::from_iter(times.map(|time| age(*time, now)))).hash(hasher);
    }
}

impl World {
    /// Returns the workers that are still waiting even though a task that they can decode is due.
    fn starved_workers(&self) -> Vec<usize> {
        let due = || self.queue().waiting.tasks().values().filter(|task| task.details.due <= self.server.now);
        let is_starved = |at: &usize| {
            let worker = &self.workers[*at];
            worker.request.is_some() && due().any(|task| worker.can_read(task.item.value[0]))
        };
        (0..self.workers.len()).filter(is_starved).collect()
    }

    pub(super) fn check_progress(&mut self) {
        let (starved, now) = (self.starved_workers(), self.server.now);
        if starved.is_empty() {
            self.monitor.stalled_since = None;
            return;
        }
        if starved.iter().any(|worker| !self.monitor.keeps_failing(*worker)) {
            self.monitor.broken.push(Promise::HealthyWorkersNeverWait);
        }
        if now.since(*self.monitor.stalled_since.get_or_insert(now)) >= FIVE_MINUTES {
            self.monitor.broken.push(Promise::ProgressInFiveMinutes);
        }
        let mut handlers = self.workers.iter().flat_map(|worker| worker.running.values()).peekable();
        let are_all_blocked =
            handlers.peek().is_some() && handlers.all(|(_, subtask)| self.is_open(*subtask));
        if are_all_blocked && self.server.next_timer().is_none() {
            self.monitor.broken.push(Promise::NoDeadlock);
        }
    }

    /// Checks that `worker` was allowed to receive this task's last attempt.
    pub(super) fn check_last_attempt(&mut self, worker: usize, id: Index, task: &Task) {
        let (now, monitor) = (self.server.now, &self.monitor);
        let healthy = Vec::from_iter(self.workers.iter().enumerate().filter(|(at, peer)| {
            let is_present = peer.request.is_some() || !peer.running.is_empty();
            !monitor.keeps_failing(*at) && is_present && peer.can_read(task.item.value[0])
        }));
        if !monitor.keeps_failing(worker) || healthy.is_empty() {
            return;
        }
        let has_passed = |time: ClusterTime| time == ClusterTime::ZERO || now.since(time) >= FIVE_MINUTES;
        let are_stalled =
            healthy.iter().all(|(at, peer)| peer.request.is_none() && has_passed(monitor.progress[*at]));
        let has_older = self.queue().waiting.tasks().iter().any(|(other_id, other)| {
            let is_like =
                other.item.attempts + 1 == task.item.attempts && other.decliners() == task.decliners();
            is_like && (other.details.due, *other_id) < (task.details.due, id)
        });
        if !are_stalled || !has_passed(monitor.last_release) || has_older {
            self.monitor.broken.push(Promise::BacklogIsProtected);
        }
        self.monitor.last_release = now;
    }
}
