//! Decides which worker gets a task's last attempt, so that one broken worker can't dead-letter a whole
//! backlog (L28). Here, a worker is *healthy* unless `WorkerRecord::keeps_failing` is true for it.
//!
//! - A worker that keeps failing leaves every last attempt to the healthy workers, even if they are busy.
//! - That wait is limited, because a busy worker may be hung, shutting down, or waiting for this very task.
//!   Whenever the healthy workers make no progress for [`MAX_WAIT`], the queue *releases* the oldest last
//!   attempt to a failing worker.
//! - In all other cases, no task waits. A worker skips a last attempt only if the task failed nowhere else,
//!   and if another worker that has failed at most as many tasks can take it immediately.

use std::time::Duration;

use atomix_resource::{Caller, ClusterTime, Context, Feature, Index, SessionId};

use super::grants::is_reachable;
use super::task::{Decliners, Task};
use super::waiting::Withheld;
use super::workers::WorkerRecord;
use super::{Queue, requests_of};
use crate::queue::op::Reader;

/// How long a task's last attempt stays reserved for healthy workers if they make no progress.
///
/// This bounds how long the queue can be blocked. In exchange, a broken worker can dead-letter one task in
/// each such period while the healthy workers run slow tasks.
const MAX_WAIT: Duration = Duration::from_secs(300);

impl Queue {
    /// Returns the next task that the request `taker` may receive. For a `Claim`, `claim` identifies the type
    /// that the worker decodes tasks into. For a `Take`, it is `None`.
    pub(super) fn next_for(&self, cx: &Context<'_>, taker: Caller, claim: Option<Reader>) -> Option<Index> {
        let (worker, now) = (taker.session, cx.time());
        let Some(reader) = claim else { return self.waiting.next(Reader::ANY, now) };
        if !cx.is_on(Feature::BoundedWaits) {
            return self.legacy_next_for(cx, worker, reader);
        }
        let released = self.released_to(cx, worker);
        self.waiting.next_except(reader, now, Some(worker), |id, decliners| {
            if released == Some(id) {
                Withheld::Nothing
            } else if self.awaited_peers(worker, decliners, now).any(|(peer, _)| is_alive(cx, peer)) {
                Withheld::All
            } else if self.waiting.failed_only_at(id) == Some(worker)
                && self.has_idle_peer(cx, worker, decliners)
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
    /// Delivering a released last attempt restarts the wait for the next release, unless the worker will
    /// probably return the task because it can't decode it.
    pub(super) fn note_delivery(&mut self, cx: &Context<'_>, worker: SessionId, reader: Reader, id: Index) {
        if cx.is_on(Feature::BoundedWaits)
            && self.released_to(cx, worker) == Some(id)
            && self.waiting.tasks().get(&id).is_some_and(|task| task.decliners().may_be_read_by(reader))
        {
            self.workers.last_release = cx.time();
        }
        self.workers.note_activity(cx, worker);
    }

    /// Records that a worker asked for a task. If there is nothing for it to do, that counts as activity,
    /// because the worker is idle rather than stalled.
    pub(super) fn note_request(&mut self, cx: &Context<'_>, worker: SessionId, reader: Reader) {
        self.note_presence(cx, worker, reader);
        if self.waiting.next(reader, cx.time()).is_none() {
            self.workers.note_activity(cx, worker);
        }
    }

    /// Returns the times when a last attempt that is reserved for healthy workers may become available to
    /// other workers, even if nothing else happens.
    pub(super) fn last_attempt_deadlines(&self, cx: &Context<'_>) -> impl Iterator<Item = ClusterTime> {
        let is_bounded = cx.is_on(Feature::BoundedWaits);
        let records = self.waiting.has_last_attempts().then(|| self.workers.records().values());
        records.into_iter().flatten().flat_map(move |record| {
            [Some(record.present_until), is_bounded.then(|| self.end_of_wait_for(record))]
                .into_iter()
                .flatten()
        })
    }

    /// If `worker` is skipping the task's last attempt so that another worker can run it, returns that other
    /// worker. `atomix doctor` reports this wait.
    pub(super) fn awaited_by(&self, worker: SessionId, id: Index, task: &Task) -> Option<SessionId> {
        if self.workers.records().get(&worker)?.activity.is_none() {
            return self.legacy_awaited_by(worker, id, task);
        }
        self.awaited_peers(worker, task.decliners(), task.details.due).map(|(peer, _)| peer).next()
    }

    /// Returns the healthy workers that are present and that, according to `decliners`, may be able to decode
    /// a task. `worker` must leave the task's last attempt to them. The result is empty unless `worker` keeps
    /// failing.
    fn awaited_peers(
        &self,
        worker: SessionId,
        decliners: Decliners,
        now: ClusterTime,
    ) -> impl Iterator<Item = (SessionId, &WorkerRecord)> {
        let healthy = self.keeps_failing(worker).then(|| self.workers.healthy()).into_iter().flatten();
        healthy.filter(move |(peer, record)| {
            decliners.may_be_read_by(record.reader) && self.is_present(*peer, now)
        })
    }

    fn keeps_failing(&self, worker: SessionId) -> bool {
        self.workers.records().get(&worker).is_some_and(WorkerRecord::keeps_failing)
    }

    fn end_of_wait_for(&self, peer: &WorkerRecord) -> ClusterTime {
        // Records from before the upgrade don't include the time of the worker's last activity.
        // `present_until` is the best available estimate.
        let progress = peer.activity.map_or(peer.present_until, |activity| activity.at);
        progress.max(self.workers.last_release).plus(MAX_WAIT)
    }

    /// Returns the oldest task whose last attempt `worker` may run even though it keeps failing. This is
    /// allowed once the healthy workers have stalled.
    fn released_to(&self, cx: &Context<'_>, worker: SessionId) -> Option<Index> {
        let now = cx.time();
        if !self.keeps_failing(worker) {
            return None;
        }
        // A healthy worker that has been idle for a long time also shows no progress. Don't count it as
        // stalled, because it can take the task now.
        let is_stalled = |(peer, record): (SessionId, &WorkerRecord)| {
            self.end_of_wait_for(record) <= now
                && !requests_of(&self.extension.claims, peer).any(|(taker, _)| self.can_receive(cx, taker))
        };
        let is_overdue = |task: &Task| {
            let mut peers = self
                .awaited_peers(worker, task.decliners(), now)
                .filter(|(peer, _)| is_alive(cx, *peer))
                .peekable();
            peers.peek().is_some() && peers.all(is_stalled)
        };
        let due = self.waiting.first_last_attempts().filter(|(_, task)| task.details.due <= now);
        let overdue = due.filter(|(_, task)| is_overdue(task));
        overdue.min_by_key(|(id, task)| (task.details.due, *id)).map(|(id, _)| id)
    }

    /// Returns whether another worker can take a task immediately, and has failed no more tasks than
    /// `worker`. Workers that can't decode the task, according to `decliners`, don't count.
    fn has_idle_peer(&self, cx: &Context<'_>, worker: SessionId, decliners: Decliners) -> bool {
        let failures =
            |worker| self.workers.records().get(&worker).map(|it| (it.keeps_failing(), it.failed_tasks));
        let Some(own) = failures(worker) else { return false };
        self.extension.claims.iter().any(|(taker, reader)| {
            taker.session != worker
                && failures(taker.session).is_some_and(|failures| failures <= own)
                && decliners.may_be_read_by(*reader)
                && self.can_receive(cx, taker)
        })
    }

    fn can_receive(&self, cx: &Context<'_>, taker: &Caller) -> bool {
        is_reachable(cx, taker) && !self.is_throttled(taker.session, cx.time())
    }
}

pub(super) fn is_alive(cx: &Context<'_>, worker: SessionId) -> bool {
    cx.timeout_of(worker).is_some() && !cx.is_expelled(worker)
}
