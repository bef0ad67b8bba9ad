//! One sick worker can't use up the attempts of a task while another worker is present (L28).
//!
//! A worker is a session that claims tasks. Its *peer* for a task is the other present worker that can read the
//! task, and has failed least since its last success. Of the present workers that can read a task, at least one may
//! always take it.

use atomix_resource::{Caller, ClusterTime, Context, Feature, Index, SessionId};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::task::{Decliners, Task};
use super::waiting::{FailureMark, Withheld};
use super::{Queue, requests_of};
use crate::queue::op::Reader;

/// Different tasks in a row after which a worker keeps failing. A sound worker meets a bad task now and then.
const MIN_FAILED_TASKS: u32 = 3;
/// New workers between two searches for absent ones. A queue does not hear of the end of a session that has
/// closed its handle.
const SWEEP_INTERVAL: usize = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct WorkerRecord {
    reader: Reader,
    /// End of its presence, unless it waits for a task or runs one. Between two tasks, a worker does neither.
    present_until: ClusterTime,
    last_success: Index,
    /// Different tasks that it has failed since then.
    failed_tasks: u32,
    /// Whether other workers have done enough of those.
    is_sick: bool,
}

impl WorkerRecord {
    fn keeps_failing(&self) -> bool {
        self.is_sick || self.failed_tasks >= MIN_FAILED_TASKS
    }

    fn leaves_to(&self, peer: &WorkerRecord) -> Withheld {
        // Otherwise the peer may be the sick one, and this worker has only met bad tasks.
        let is_peer_better = peer.failed_tasks == 0 || peer.last_success > self.last_success;
        match (self.keeps_failing(), peer.keeps_failing()) {
            (true, false) if is_peer_better => Withheld::All,
            (false, true) => Withheld::Nothing,
            // If both keep failing, only an attempt at the other worker can show which one is sick.
            _ => Withheld::Own,
        }
    }
}

/// The workers of a queue that allows a limited number of retries.
#[derive(Clone, Debug, Default)]
pub(super) struct Workers {
    records: OrdMap<SessionId, WorkerRecord>,
    /// The workers that are not sick, by their failed tasks. Invariant: derived from `records`.
    ranking: OrdSet<(u32, SessionId)>,
}

impl Workers {
    pub(super) fn records(&self) -> &OrdMap<SessionId, WorkerRecord> {
        &self.records
    }

    /// Changes the record of a worker, or a new one.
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
            });
        }
    }
}

impl Queue {
    fn guards_last_attempts(&self, cx: &Context<'_>) -> bool {
        self.settings.limits.attempts.is_some_and(|attempts| attempts > 1) && cx.is_on(Feature::LastAttempts)
    }

    /// Lets a worker be present for one more session timeout, within which its next request can arrive.
    pub(super) fn note_presence(&mut self, cx: &Context<'_>, worker: SessionId, reader: Reader) {
        if !self.guards_last_attempts(cx) {
            self.workers = Workers::default();
            return;
        }
        if self.workers.records.is_empty() {
            // These workers have come before the limit of attempts, or before the upgrade.
            for (owner, _) in self.grants.iter().filter(|(_, grant)| grant.is_claim()) {
                self.workers.change(owner.session, |_| {});
            }
            for (taker, reader) in &self.extension.claims {
                self.workers.change(taker.session, |record| record.reader = *reader);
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
        });
    }

    /// Forgets the claim of a request that waits no more.
    pub(super) fn end_claim(&mut self, cx: &Context<'_>, taker: Caller) {
        if let Some(reader) = self.extension.claims.remove(&taker) {
            self.note_presence(cx, taker.session, reader);
        }
    }

    /// Notes that a worker has used up an attempt, before the task waits again.
    pub(super) fn note_spent_attempt(&mut self, cx: &Context<'_>, worker: SessionId, id: Index, task: &Task) {
        let earlier = self.waiting.unmark(id).map(|mark| mark.only_at);
        if !self.guards_last_attempts(cx) {
            return;
        }
        let only_at = earlier.is_none_or(|only_at| only_at == Some(worker)).then_some(worker);
        self.waiting.mark(id, FailureMark { only_at, is_last_next: self.attempts_left(task) == Some(1) });
        let is_new_task = earlier.is_none_or(|only_at| only_at.is_some_and(|other| other != worker));
        let is_sick = self.health.is_sick(worker);
        self.note_presence(cx, worker, Reader::ANY);
        self.workers.change(worker, |record| {
            record.failed_tasks = record.failed_tasks.saturating_add(is_new_task.into());
            record.is_sick = is_sick;
        });
    }

    /// Returns whether a worker takes or runs tasks. A run beyond the patience does not count.
    fn is_present(&self, worker: SessionId, now: ClusterTime) -> bool {
        self.workers.records.get(&worker).is_some_and(|record| now < record.present_until)
            || requests_of(&self.extension.claims, worker).next().is_some()
            || requests_of(&self.grants, worker).any(|(_, grant)| self.in_hand.contains_key(&grant.task))
    }

    /// Returns the times at which a last attempt may cease to wait for a worker.
    pub(super) fn presence_ends(&self) -> impl Iterator<Item = ClusterTime> {
        let records = self.waiting.has_last_attempts().then(|| self.workers.records.values());
        records.into_iter().flatten().map(|record| record.present_until)
    }

    /// Returns the peer of a worker for the tasks with these decliners, and what the worker leaves to it.
    pub(super) fn peer_of(
        &self,
        worker: SessionId,
        decliners: Decliners,
        now: ClusterTime,
        is_alive: impl Fn(SessionId) -> bool,
    ) -> Option<(SessionId, Withheld)> {
        let own = self.workers.records.get(&worker)?;
        self.workers.ranking.iter().find_map(|&(_, other)| {
            let record = self.workers.records.get(&other)?;
            let can_read = decliners.is_empty() || decliners.accepts_reader(record.reader);
            let is_peer = other != worker && can_read && self.is_present(other, now) && is_alive(other);
            is_peer.then(|| (other, own.leaves_to(record)))
        })
    }

    /// Returns the task that a request gets next. `claim` is the reader of a worker.
    pub(super) fn next_for(&self, cx: &Context<'_>, taker: Caller, claim: Option<Reader>) -> Option<Index> {
        let now = cx.time();
        let Some(reader) = claim else { return self.waiting.next(Reader::ANY, now) };
        let is_alive = |other| cx.timeout_of(other).is_some() && !cx.is_expelled(other);
        self.waiting.next_except(reader, now, Some(taker.session), |decliners| {
            let peer = self.peer_of(taker.session, decliners, now, is_alive);
            peer.map_or(Withheld::Nothing, |(_, withheld)| withheld)
        })
    }
}
