//! What a queue remembers about its workers, so that [`last_attempts`](super::last_attempts) can tell a
//! broken worker from a healthy one (L28). A worker is a session that claims tasks.

use atomix_resource::{Caller, ClusterTime, Context, Feature, Index, SessionId};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::last_attempts::Holdback;
use super::task::Task;
use super::waiting::FailureMark;
use super::{Queue, legacy, requests_of};
use crate::queue::op::Reader;

/// A worker *keeps failing* once it has failed this many different tasks with no success in between. The
/// number is above one because even a healthy worker occasionally receives a bad task.
const MIN_FAILED_TASKS: u32 = 3;
/// Controls how often the records of absent workers are removed. We sweep when a new worker arrives and the
/// number of records is a multiple of this value. Sweeping is needed because the queue isn't notified of a
/// session's end if the session closed its handle first.
const SWEEP_INTERVAL: usize = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct WorkerRecord {
    pub(super) reader: Reader,
    /// The worker counts as present until this time, even while it is between two tasks and has no open
    /// request.
    pub(super) present_until: ClusterTime,
    /// The entry number of the worker's last success. Only the rule of version 0.1.5 reads this field.
    pub(super) last_success: Index,
    /// The number of different tasks that the worker has failed since its last success.
    pub(super) failed_tasks: u32,
    /// Whether [`Health`](super::health::Health) considered the worker unhealthy at the time of its last
    /// failure.
    pub(super) is_sick: bool,
    /// The worker's recent activity, which is `None` before [`Feature::BoundedWaits`]. Snapshots store this
    /// field separately, so that the record keeps the format of version 0.1.5.
    #[serde(skip)]
    pub(super) activity: Option<Activity>,
    /// The state that [`Feature::TaskControl`] added. Snapshots also store this field separately.
    #[serde(skip)]
    pub(super) holdback: Holdback,
    /// Whether the worker's most recent claim accepted tasks with steps. Snapshots also store this field
    /// separately.
    #[serde(skip)]
    pub(super) knows_steps: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Activity {
    /// The time when the worker last received a task or reported a result.
    pub(super) at: ClusterTime,
    /// The most recent distinct tasks that the worker failed since its last success. They are kept so that
    /// failing the same task again doesn't count twice.
    pub(super) failed: [Index; MIN_FAILED_TASKS as usize - 1],
}

impl WorkerRecord {
    pub(super) fn keeps_failing(&self) -> bool {
        self.is_sick || self.failed_tasks >= MIN_FAILED_TASKS
    }

    /// Records that the worker failed a task. Returns `false` if the task is among those that it failed most
    /// recently.
    fn remember_failure(&mut self, task: Index) -> bool {
        let failed = &mut self.activity.get_or_insert_default().failed;
        let is_new = !failed.contains(&task);
        if is_new {
            failed.rotate_right(1);
            failed[0] = task;
        }
        is_new
    }
}

/// The records of a queue's workers. They are maintained only if the queue has an attempt limit of at least
/// two.
#[derive(Clone, Debug, Default)]
pub(super) struct Workers {
    records: OrdMap<SessionId, WorkerRecord>,
    /// The workers that aren't marked as unhealthy, ordered by their number of failed tasks. Invariant:
    /// derived from `records`.
    ranking: OrdSet<(u32, SessionId)>,
    /// The time when the queue last stopped waiting for healthy workers and gave a task's last attempt to a
    /// failing worker. Only the rule of version 0.1.6 uses this field.
    pub(super) last_release: ClusterTime,
}

impl Workers {
    pub(super) fn records(&self) -> &OrdMap<SessionId, WorkerRecord> {
        &self.records
    }

    /// Returns the workers that aren't marked as unhealthy, starting with those that failed the fewest tasks.
    pub(super) fn ranked(&self) -> impl Iterator<Item = (SessionId, &WorkerRecord)> {
        self.ranking.iter().filter_map(|(_, worker)| Some((*worker, self.records.get(worker)?)))
    }

    /// Returns the healthy workers, which are those for which `keeps_failing` is false.
    pub(super) fn healthy(&self) -> impl Iterator<Item = (SessionId, &WorkerRecord)> {
        self.ranked().take_while(|(_, record)| !record.keeps_failing())
    }

    /// Updates a worker's record and its ranking, creating the record if necessary.
    pub(super) fn change(&mut self, worker: SessionId, change: impl FnOnce(&mut WorkerRecord)) {
        let rank = |record: &WorkerRecord| (!record.is_sick).then_some((record.failed_tasks, worker));
        let before = self.records.get(&worker).and_then(rank);
        let record = self.records.entry(worker).or_default();
        change(record);
        if before != rank(record) {
            if let Some(before) = before {
                self.ranking.remove(&before);
            }
            self.ranking.extend(rank(record));
        }
    }

    pub(super) fn forget(&mut self, worker: SessionId) {
        if let Some(record) = self.records.remove(&worker) {
            self.ranking.remove(&(record.failed_tasks, worker));
        }
    }

    pub(super) fn note_success(&mut self, worker: SessionId, entry: Index) {
        if self.records.contains_key(&worker) {
            self.change(worker, |record| {
                *record = WorkerRecord { last_success: entry, failed_tasks: 0, is_sick: false, ..*record };
                record.holdback.reset_wait();
                if let Some(activity) = &mut record.activity {
                    activity.failed = Default::default();
                }
            });
        }
    }

    /// Records that a worker received a task or reported a result.
    pub(super) fn note_activity(&mut self, cx: &Context<'_>, worker: SessionId) {
        if cx.is_on(Feature::BoundedWaits)
            && let Some(record) = self.records.get_mut(&worker)
        {
            record.activity.get_or_insert_default().at = cx.time();
        }
    }
}

impl Queue {
    fn guards_last_attempts(&self, cx: &Context<'_>) -> bool {
        self.settings.limits.attempts.is_some_and(|attempts| attempts > 1) && cx.is_on(Feature::LastAttempts)
    }

    /// Marks a worker as present for one more session timeout, which allows time for its next request to
    /// arrive. Also records `reader` as the worker's task type, unless it is `Reader::ANY`.
    pub(super) fn note_presence(&mut self, cx: &Context<'_>, worker: SessionId, reader: Reader) {
        if !self.guards_last_attempts(cx) {
            self.workers = Workers::default();
            return;
        }
        if self.workers.records.is_empty() {
            // Add the workers that arrived before the attempt limit was set or the feature was enabled.
            for (owner, _) in self.grants.iter().filter(|(_, grant)| grant.is_claim()) {
                self.workers.change(owner.session, |_| {});
                self.workers.note_activity(cx, owner.session);
            }
            for (taker, claimer) in &self.extension.claims {
                self.workers.change(taker.session, |record| {
                    record.reader = claimer.reader;
                    record.knows_steps = claimer.knows_steps();
                });
                self.workers.note_activity(cx, taker.session);
            }
        }
        let records = &self.workers.records;
        if records.len().is_multiple_of(SWEEP_INTERVAL) && !records.contains_key(&worker) {
            let absent = records.keys().copied().filter(|other| !self.is_present(*other, cx.time()));
            for other in Vec::from_iter(absent) {
                self.workers.forget(other);
            }
        }
        self.workers.change(worker, |record| {
            record.present_until = cx.time().plus(cx.timeout_of(worker).unwrap_or_default());
            if reader != Reader::ANY {
                record.reader = reader;
            }
            if cx.is_on(Feature::BoundedWaits) {
                record.activity.get_or_insert(Activity { at: cx.time(), ..Activity::default() });
            }
        });
    }

    /// Forgets a `Claim` request that is no longer waiting. Its worker still counts as present for one more
    /// session timeout.
    pub(super) fn end_claim(&mut self, cx: &Context<'_>, taker: Caller) {
        if let Some(claimer) = self.extension.claims.remove(&taker) {
            self.note_presence(cx, taker.session, claimer.reader);
        }
    }

    /// Records that a worker used up one of a task's attempts. Call this before requeuing the task, because
    /// the resulting `FailureMark` affects the task's position in the delivery order.
    pub(super) fn note_spent_attempt(&mut self, cx: &Context<'_>, worker: SessionId, id: Index, task: &Task) {
        let earlier = self.waiting.unmark(id);
        if !self.guards_last_attempts(cx) {
            return;
        }
        let only_at = earlier.is_none_or(|mark| mark.only_at == Some(worker)).then_some(worker);
        self.waiting.mark(id, FailureMark { only_at, is_last_next: self.attempts_left(task) == Some(1) });
        let is_sick = self.health.is_sick(worker);
        self.note_presence(cx, worker, Reader::ANY);
        self.workers.change(worker, |record| {
            let is_new_task = if cx.is_on(Feature::BoundedWaits) {
                record.remember_failure(id)
            } else {
                legacy::counts_as_new_task(worker, earlier)
            };
            record.failed_tasks = record.failed_tasks.saturating_add(is_new_task.into());
            record.is_sick = is_sick;
        });
    }

    /// Returns whether a worker is asking for a task or running one, or recently did so. A run that exceeded
    /// its visibility timeout doesn't count as running.
    pub(super) fn is_present(&self, worker: SessionId, now: ClusterTime) -> bool {
        self.workers.records.get(&worker).is_some_and(|record| now < record.present_until)
            || requests_of(&self.extension.claims, worker).next().is_some()
            || requests_of(&self.grants, worker).any(|(_, grant)| self.in_hand.contains_key(&grant.task))
    }
}
