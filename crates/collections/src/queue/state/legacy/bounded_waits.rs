//! The rule by which version 0.1.6 limited a last attempt's wait for a healthy worker. This rule must never
//! change, because it still applies to log entries from before [`Feature::TaskControl`] was enabled.
//!
//! Whenever the healthy workers made no progress for [`MAX_WAIT`], the queue released the oldest last attempt
//! to a failing worker.

use std::time::Duration;

use atomix_resource::{ClusterTime, Context, Feature, Index, SessionId};

use crate::queue::op::Reader;
use crate::queue::state::Queue;
use crate::queue::state::last_attempts::is_alive;
use crate::queue::state::task::Task;
use crate::queue::state::workers::WorkerRecord;

const MAX_WAIT: Duration = Duration::from_secs(300);

impl Queue {
    pub(in crate::queue::state) fn note_legacy_release(&mut self, cx: &Context<'_>) {
        self.workers.last_release = cx.time();
    }

    /// Counts a request as activity if there is nothing for the worker to do.
    pub(in crate::queue::state) fn note_legacy_request(
        &mut self,
        cx: &Context<'_>,
        worker: SessionId,
        reader: Reader,
    ) {
        if self.waiting.next(reader, cx.time()).is_none() {
            self.workers.note_activity(cx, worker);
        }
    }

    pub(in crate::queue::state) fn legacy_ends_of_waits(
        &self,
        cx: &Context<'_>,
    ) -> impl Iterator<Item = ClusterTime> {
        let records = cx.is_on(Feature::BoundedWaits).then(|| self.workers.records().values());
        records.into_iter().flatten().map(|record| self.end_of_wait_for(record))
    }

    /// Returns the oldest task whose last attempt `worker` may run because the healthy workers have stalled.
    pub(in crate::queue::state) fn legacy_released_to(
        &self,
        cx: &Context<'_>,
        worker: SessionId,
    ) -> Option<Index> {
        if !cx.is_on(Feature::BoundedWaits) {
            return None;
        }
        let now = cx.time();
        let is_stalled = |(peer, record): (SessionId, &WorkerRecord)| {
            self.end_of_wait_for(record) <= now && !self.is_idle_now(cx, peer)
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

    fn end_of_wait_for(&self, peer: &WorkerRecord) -> ClusterTime {
        // Records from before the upgrade to 0.1.6 don't include the time of the worker's last activity.
        let progress = peer.activity.map_or(peer.present_until, |activity| activity.at);
        progress.max(self.workers.last_release).plus(MAX_WAIT)
    }
}
