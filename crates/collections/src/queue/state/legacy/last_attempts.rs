//! The rule by which version 0.1.5 chose the worker for a task's last attempt. This rule must never change,
//! because it still applies to log entries from before
//! [`Feature::BoundedWaits`](atomix_resource::Feature::BoundedWaits) was enabled.
//!
//! A worker's *peer* is the worker with the fewest failures among the others that are present, aren't marked
//! as unhealthy, and may be able to decode the task. A last attempt can wait for that peer indefinitely, even
//! after a single failure.

use atomix_resource::{ClusterTime, Context, Index, SessionId};

use crate::queue::op::Reader;
use crate::queue::state::Queue;
use crate::queue::state::last_attempts::is_alive;
use crate::queue::state::task::{Decliners, Task};
use crate::queue::state::waiting::{FailureMark, Withheld};
use crate::queue::state::workers::WorkerRecord;

/// Returns whether a failure increases the worker's count of failed tasks. It doesn't if the task already
/// failed on this worker or on several workers.
pub(in crate::queue::state) fn counts_as_new_task(worker: SessionId, earlier: Option<FailureMark>) -> bool {
    earlier.is_none_or(|mark| mark.only_at.is_some_and(|other| other != worker))
}

fn leaves_to(own: &WorkerRecord, peer: &WorkerRecord) -> Withheld {
    let is_peer_better = peer.failed_tasks == 0 || peer.last_success > own.last_success;
    match (own.keeps_failing(), peer.keeps_failing()) {
        (true, false) if is_peer_better => Withheld::All,
        (false, true) => Withheld::Nothing,
        _ => Withheld::Own,
    }
}

impl Queue {
    pub(in crate::queue::state) fn legacy_next_for(
        &self,
        cx: &Context<'_>,
        worker: SessionId,
        reader: Reader,
    ) -> Option<Index> {
        self.waiting.next_except(reader, cx.time(), Some(worker), |_, decliners| {
            let peer = self.peer_of(worker, decliners, cx.time(), |other| is_alive(cx, other));
            peer.map_or(Withheld::Nothing, |(_, withheld)| withheld)
        })
    }

    pub(in crate::queue::state) fn legacy_awaited_by(
        &self,
        worker: SessionId,
        id: Index,
        task: &Task,
    ) -> Option<SessionId> {
        match self.peer_of(worker, task.decliners(), task.details.due, |_| true)? {
            (peer, Withheld::All) => Some(peer),
            (peer, Withheld::Own) if self.waiting.failed_only_at(id) == Some(worker) => Some(peer),
            _ => None,
        }
    }

    /// Returns the worker's peer for tasks with these decliners, and which last attempts the worker leaves to
    /// that peer.
    fn peer_of(
        &self,
        worker: SessionId,
        decliners: Decliners,
        now: ClusterTime,
        is_alive: impl Fn(SessionId) -> bool,
    ) -> Option<(SessionId, Withheld)> {
        let own = self.workers.records().get(&worker)?;
        let (peer, record) = self.workers.ranked().find(|&(other, record)| {
            other != worker
                && decliners.may_be_read_by(record.reader)
                && self.is_present(other, now)
                && is_alive(other)
        })?;
        Some((peer, leaves_to(own, record)))
    }
}
