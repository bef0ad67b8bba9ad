//! Decides which worker gets a task's last attempt, so that one broken worker can't dead-letter a whole
//! backlog (L28). Here, a worker is *healthy* unless `WorkerRecord::keeps_failing` is true for it.
//!
//! - A worker that keeps failing leaves every last attempt to the healthy workers, even if they are busy.
//!   Workers that are stopping don't count, because they would never take the task.
//! - That wait is limited, because a busy worker may be hung, or waiting for this very task. Each failing
//!   worker has a backoff. Whenever the healthy workers take and finish no task for that long, the queue
//!   *releases* the oldest last attempt to the failing worker, and doubles its backoff.
//! - In all other cases, no task waits. A worker skips a last attempt only if the task failed nowhere else,
//!   and if another worker that has failed at most as many tasks can take it immediately.

use std::time::Duration;

use atomix_resource::{Apply, Caller, ClusterTime, CommandContext, Context, Feature, Index, SessionId};
use serde::{Deserialize, Serialize};

use super::claimer::{Claimer, Skill};
use super::grants::is_reachable;
use super::task::{Decliners, Task};
use super::waiting::Withheld;
use super::workers::WorkerRecord;
use super::{Queue, requests_of};
use crate::queue::op::{Reader, Stopping};

/// A failing worker's backoff before its first release.
const FIRST_WAIT: Duration = Duration::from_secs(1);
/// The longest backoff, which bounds how long the queue can be blocked. In exchange, a broken worker can
/// dead-letter one task in each such period while the healthy workers run slow tasks.
const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// The part of a worker's record that says how long it waits for last attempts, and whether others wait for
/// it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Holdback {
    /// The number of last attempts that were released to the worker since its last success.
    pub(super) releases: u32,
    /// The time of the most recent of those releases.
    pub(super) released_at: ClusterTime,
    /// Whether the worker announced that it is stopping, and hasn't asked for a task since.
    pub(super) is_stopping: bool,
}

impl Holdback {
    fn wait(&self) -> Duration {
        FIRST_WAIT.saturating_mul(2u32.saturating_pow(self.releases)).min(LONGEST_WAIT)
    }

    pub(super) fn reset_wait(&mut self) {
        *self = Holdback { is_stopping: self.is_stopping, ..Holdback::default() };
    }
}

impl Queue {
    /// Returns the next task that the request `taker` may receive. For a `Claim`, `claim` describes the
    /// worker. For a `Take`, it is `None`.
    pub(super) fn next_for(&self, cx: &Context<'_>, taker: Caller, claim: Option<Claimer>) -> Option<Index> {
        let (worker, now) = (taker.session, cx.time());
        let Some(claimer) = claim else { return self.waiting.next(Reader::ANY, now) };
        if !cx.is_on(Feature::BoundedWaits) {
            return self.legacy_next_for(cx, worker, claimer.reader);
        }
        if let Some(id) = self.undos.next(now).filter(|_| claimer.skill == Skill::Undo) {
            return Some(id);
        }
        let released = self.released_to(cx, worker);
        self.waiting.next_except(claimer, now, Some(worker), |id, _| {
            let Some(task) = self.waiting.tasks().get(&id) else { return Withheld::Nothing };
            if released == Some(id) {
                Withheld::Nothing
            } else if self.peers_for(worker, task, now).any(|(peer, _)| is_alive(cx, peer)) {
                Withheld::All
            } else if self.waiting.failed_only_at(id) == Some(worker) && self.has_idle_peer(cx, worker, task)
            {
                Withheld::Own
            } else {
                Withheld::Nothing
            }
        })
    }

    /// Records that a task is being delivered to a worker. The task must not have been removed from `waiting`
    /// yet.
    ///
    /// Delivering a released last attempt restarts and doubles the worker's wait, unless the worker will
    /// probably return the task because it can't decode it.
    pub(super) fn note_delivery(&mut self, cx: &Context<'_>, worker: SessionId, reader: Reader, id: Index) {
        let is_release = self.released_to(cx, worker) == Some(id)
            && self.waiting.tasks().get(&id).is_some_and(|task| task.decliners().may_be_read_by(reader));
        if is_release && !cx.is_on(Feature::TaskControl) {
            self.note_legacy_release(cx);
        } else if is_release {
            self.workers.change(worker, |WorkerRecord { holdback, .. }| {
                holdback.releases = holdback.releases.saturating_add(1);
                holdback.released_at = cx.time();
            });
        }
        self.workers.note_activity(cx, worker);
    }

    /// Records that a worker asked for a task.
    pub(super) fn note_request(&mut self, cx: &Context<'_>, worker: SessionId, claimer: Claimer) {
        let (reader, knows_steps) = (claimer.reader, claimer.knows_steps());
        self.note_presence(cx, worker, reader);
        if self.workers.records().get(&worker).is_some_and(|record| record.knows_steps != knows_steps) {
            self.workers.change(worker, |record| record.knows_steps = knows_steps);
        }
        if !cx.is_on(Feature::TaskControl) {
            self.note_legacy_request(cx, worker, reader);
        } else if self.workers.records().get(&worker).is_some_and(|record| record.holdback.is_stopping) {
            self.workers.change(worker, |record| record.holdback.is_stopping = false);
        }
    }

    /// Records that a worker takes no more tasks, and delivers the last attempts that were waiting for it.
    pub(super) fn note_stopping(&mut self, cx: &mut Context<'_>, worker: SessionId) {
        if cx.is_on(Feature::TaskControl) && self.workers.records().contains_key(&worker) {
            self.workers.change(worker, |record| record.holdback.is_stopping = true);
            self.serve(cx);
        }
    }

    /// Returns the times when a last attempt that is reserved for healthy workers may become available to
    /// other workers, even if nothing else happens.
    pub(super) fn last_attempt_deadlines(&self, cx: &Context<'_>) -> Vec<ClusterTime> {
        if !self.waiting.has_last_attempts() {
            return Vec::new();
        }
        let records = self.workers.records();
        let absences = records.values().map(|record| record.present_until);
        if !cx.is_on(Feature::TaskControl) {
            return absences.chain(self.legacy_ends_of_waits(cx)).collect();
        }
        let idle = records.iter().filter(|(id, record)| record.keeps_failing() && self.is_asking(**id));
        let releases = idle.flat_map(|(worker, _)| {
            self.waiting.first_last_attempts().filter_map(|(_, task)| self.end_of_wait(cx, *worker, task))
        });
        absences.chain(releases).collect()
    }

    /// If `worker` is skipping the task's last attempt so that another worker can run it, returns that other
    /// worker. `atomix doctor` reports this wait.
    pub(super) fn awaited_by(&self, worker: SessionId, id: Index, task: &Task) -> Option<SessionId> {
        if self.workers.records().get(&worker)?.activity.is_none() {
            return self.legacy_awaited_by(worker, id, task);
        }
        self.peers_for(worker, task, task.details.due).map(|(peer, _)| peer).next()
    }

    /// Returns the healthy workers that are present, aren't stopping and, according to `decliners`, may be
    /// able to decode a task. `worker` must leave the task's last attempt to them. The result is empty unless
    /// `worker` keeps failing.
    pub(super) fn awaited_peers(
        &self,
        worker: SessionId,
        decliners: Decliners,
        now: ClusterTime,
    ) -> impl Iterator<Item = (SessionId, &WorkerRecord)> {
        let healthy = self.keeps_failing(worker).then(|| self.workers.healthy()).into_iter().flatten();
        healthy.filter(move |(peer, record)| {
            // Several workers can share a session, and one of them may still be asking for tasks.
            let is_stopping = record.holdback.is_stopping && !self.is_asking(*peer);
            decliners.may_be_read_by(record.reader) && self.is_present(*peer, now) && !is_stopping
        })
    }

    /// Returns the [awaited peers](Queue::awaited_peers) that could receive this task.
    fn peers_for(
        &self,
        worker: SessionId,
        task: &Task,
        now: ClusterTime,
    ) -> impl Iterator<Item = (SessionId, &WorkerRecord)> {
        let has_steps = task.has_steps();
        self.awaited_peers(worker, task.decliners(), now)
            .filter(move |(_, peer)| peer.knows_steps || !has_steps)
    }

    fn keeps_failing(&self, worker: SessionId) -> bool {
        self.workers.records().get(&worker).is_some_and(WorkerRecord::keeps_failing)
    }

    fn is_asking(&self, worker: SessionId) -> bool {
        requests_of(&self.extension.claims, worker).next().is_some()
    }

    /// Returns when `worker` stops leaving a task's last attempt to the healthy workers, unless they make
    /// progress first. Returns `None` if it has nobody to wait for.
    fn end_of_wait(&self, cx: &Context<'_>, worker: SessionId, task: &Task) -> Option<ClusterTime> {
        let own = self.workers.records().get(&worker)?.holdback;
        let peers = self.peers_for(worker, task, cx.time());
        let alive = peers.filter(|(peer, _)| is_alive(cx, *peer));
        let progress = alive.map(|(_, record)| record.activity.unwrap_or_default().at).max()?;
        Some(progress.max(task.details.due).max(own.released_at).plus(own.wait()))
    }

    /// Returns the oldest task whose last attempt `worker` may run even though it keeps failing, because its
    /// wait has run out.
    fn released_to(&self, cx: &Context<'_>, worker: SessionId) -> Option<Index> {
        let now = cx.time();
        if !self.keeps_failing(worker) {
            return None;
        }
        if !cx.is_on(Feature::TaskControl) {
            return self.legacy_released_to(cx, worker);
        }
        // The wait can run out while the queue is paused or at its rate limit. A healthy worker that is idle
        // then still goes first.
        let knows_steps = self.workers.records().get(&worker).is_some_and(|record| record.knows_steps);
        let is_overdue = |task: &Task| {
            (knows_steps || !task.has_steps())
                && self.end_of_wait(cx, worker, task).is_some_and(|end| end <= now)
                && !self.peers_for(worker, task, now).any(|(peer, _)| self.is_idle_now(cx, peer))
        };
        let overdue = self.waiting.first_last_attempts().filter(|(_, task)| is_overdue(task));
        overdue.min_by_key(|(id, task)| (task.details.due, *id)).map(|(id, _)| id)
    }

    /// Returns whether a worker has a request that can receive a task immediately.
    pub(super) fn is_idle_now(&self, cx: &Context<'_>, worker: SessionId) -> bool {
        requests_of(&self.extension.claims, worker).any(|(taker, _)| self.can_receive(cx, taker))
    }

    /// Returns whether another worker can take a task immediately, and has failed no more tasks than
    /// `worker`. Workers that can't decode the task or handle its steps don't count.
    fn has_idle_peer(&self, cx: &Context<'_>, worker: SessionId, task: &Task) -> bool {
        let failures =
            |worker| self.workers.records().get(&worker).map(|it| (it.keeps_failing(), it.failed_tasks));
        let Some(own) = failures(worker) else { return false };
        self.extension.claims.iter().any(|(taker, claimer)| {
            taker.session != worker
                && failures(taker.session).is_some_and(|failures| failures <= own)
                && task.decliners().may_be_read_by(claimer.reader)
                && (claimer.knows_steps() || !task.has_steps())
                && self.can_receive(cx, taker)
        })
    }

    fn can_receive(&self, cx: &Context<'_>, taker: &Caller) -> bool {
        is_reachable(cx, taker)
            && !self.is_throttled(taker.session, cx.time())
            && !self.is_quarantined(cx, taker.session)
    }
}

impl Apply<Stopping> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Stopping { worker }: Stopping) {
        self.extend();
        self.note_stopping(cx, worker);
    }
}

pub(super) fn is_alive(cx: &Context<'_>, worker: SessionId) -> bool {
    cx.timeout_of(worker).is_some() && !cx.is_expelled(worker)
}
