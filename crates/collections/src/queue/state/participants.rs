//! Lists a queue's participants for operators: the clients that hold tasks, wait for tasks or outcomes, or
//! watch the queue, and the workers that are unhealthy.

use atomix_resource::{FAILING, Participants};

use super::{Queue, of_session};

impl Queue {
    pub(super) fn list_in(&self, list: &mut Participants) {
        for (id, owner) in &self.owners {
            let Some(grant) = self.grants.get(owner) else { continue };
            let late = if self.in_hand.contains_key(id) { "" } else { ", late" };
            let late = if self.dead.contains_key(id) { ", undoing" } else { late };
            let state = if self.is_aborted(*id) { ", aborted" } else { late };
            let holder = list.holder(owner.session).detail(format!("task {id}{state}")).item(id.0);
            if let Some(lease) = grant.lease {
                holder.token(lease.token).since_time(lease.since);
            } else if let Some(time) = grant.handed_out {
                holder.since_time(time);
            }
        }
        self.takers.list_in(list, |()| "a task");
        for (id, submitter) in &self.submitters {
            let task = self.in_hand.get(id).or_else(|| self.waiting.tasks().get(id));
            let waiter =
                // Other versions match on "the outcome", so never reword it.
                list.waiter(submitter.session).detail(format!("the outcome of task {id}")).item(id.0);
            match task.and_then(|task| task.details.added) {
                Some(added) => waiter.since_time(added),
                // Without task queue features, tasks have no timestamps. However, a task's ID is then the
                // index of the log entry that added it.
                None => waiter.since_entry(*id),
            };
        }
        for (worker, streak) in self.health.confirmed_unhealthy_workers() {
            // Skip a worker that has stopped taking tasks but whose session is still open.
            if of_session(&self.extension.claims, *worker).is_empty()
                && of_session(&self.grants, *worker).is_empty()
            {
                continue;
            }
            let detail = format!(
                "{FAILING}since its last success, this worker has failed {} tasks that other workers then \
                 completed",
                streak.proofs
            );
            list.waiter(*worker).detail(detail).since_entry(streak.since);
        }
        if !self.pacing.is_paused {
            self.list_last_attempts(list);
            self.list_unreadable(list);
        }
        self.pacing.legacy.list_in(list);
        self.watchers.list_in(list);
    }

    /// Lists the oldest task that workers couldn't decode, among the first tasks of the lanes. Every entry
    /// needs a session, so this one uses that of any current worker. `atomix doctor` parses the detail text.
    fn list_unreadable(&self, list: &mut Participants) {
        let Some((id, task)) = self.waiting.first_unreadable().min_by_key(|(id, _)| *id) else { return };
        let Some(worker) = self.extension.claims.keys().chain(self.grants.keys()).next() else { return };
        let group = if task.group().is_some() { ", which holds up its group" } else { "" };
        // Other versions match on "a worker that can decode", so never reword it.
        let detail = format!("a worker that can decode task {id}{group}");
        list.waiter(worker.session).detail(detail).item(id.0).since_time(task.unreadable_since());
    }

    /// Lists tasks whose last attempt is waiting because a worker is leaving it to another worker. Only the
    /// oldest task in each lane (see the `waiting` module) is checked. `atomix doctor` parses the detail
    /// text.
    fn list_last_attempts(&self, list: &mut Participants) {
        for (id, task) in self.waiting.first_last_attempts() {
            let due = task.details.due;
            let only_at = self.waiting.failed_only_at(id);
            let mut workers = self.extension.claims.keys().map(|taker| taker.session).chain(only_at);
            let wait = workers.find_map(|worker| Some((worker, self.awaited_by(worker, id, task)?)));
            if let Some((worker, peer)) = wait {
                let detail =
                    // Other versions match on "another worker", so never reword it.
                    format!("another worker, such as session {peer}, to make the last attempt of task {id}");
                list.waiter(worker).detail(detail).item(id.0).since_time(due);
            }
        }
    }
}
