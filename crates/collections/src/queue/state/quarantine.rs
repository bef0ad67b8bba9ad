//! Keeps a task that crashes its process from using up the attempts of other tasks (L28).
//!
//! A session that receives a [suspect](Task::is_suspect) task is in *quarantine*, and gets no
//! other task from this queue. The quarantine ends with the attempt, or after [`QUARANTINE`], because the
//! suspect may be slow, or may itself be waiting for another task.

use atomix_resource::{Caller, ClusterTime, Context, Feature, SessionId};

use super::task::Task;
use super::{Queue, requests_of};
use crate::queue::op::QUARANTINE;

impl Queue {
    /// Updates the entry of `owner` in `suspects`. Call this whenever an attempt starts, ends or resumes, and
    /// whenever a worker reports that it survived the task.
    pub(super) fn review_suspect(&mut self, owner: Caller) {
        let grant = self.grants.get(&owner);
        let running =
            |id| self.in_hand.get(&id).or_else(|| self.dead.get(&id).filter(|_| self.is_undoing(id)));
        let suspect = grant.filter(|grant| running(grant.task).is_some_and(Task::is_suspect));
        match suspect.and_then(|grant| grant.lease) {
            Some(lease) => self.suspects.insert(owner, lease.since.plus(QUARANTINE)),
            None => self.suspects.remove(&owner),
        };
    }

    pub(super) fn is_quarantined(&self, cx: &Context<'_>, worker: SessionId) -> bool {
        requests_of(&self.suspects, worker).any(|(_, end)| cx.time() < *end) && cx.is_on(Feature::Quarantine)
    }

    /// Returns the times at which the quarantines end if their attempts don't end first.
    pub(super) fn quarantine_ends(&self, cx: &Context<'_>) -> impl Iterator<Item = ClusterTime> {
        let is_enforced = !self.suspects.is_empty() && cx.is_on(Feature::Quarantine);
        self.suspects.values().copied().filter(move |_| is_enforced)
    }
}
