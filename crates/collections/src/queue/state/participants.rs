//! The workers that have tasks, and the clients that wait for tasks or for their outcomes.

use atomix_resource::{FAILING, Participants};

use super::Queue;

impl Queue {
    pub(super) fn list_in(&self, list: &mut Participants) {
        for (id, owner) in &self.owners {
            let Some(grant) = self.grants.get(owner) else { continue };
            let late = if self.in_hand.contains_key(id) { "" } else { ", late" };
            let holder = list.holder(owner.session).detail(format!("task {id}{late}")).item(id.0);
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
                list.waiter(submitter.session).detail(format!("the outcome of task {id}")).item(id.0);
            match task.and_then(|task| task.details.added) {
                Some(added) => waiter.since_time(added),
                // Until the queue is extended, the id of a task is the index of its entry.
                None => waiter.since_entry(*id),
            };
        }
        for (worker, streak) in self.pacing.unhealthy_workers() {
            let detail = format!(
                "{FAILING}it has failed {} tasks in a row while other workers have not, so it gets few tasks",
                streak.failures
            );
            list.waiter(*worker).detail(detail).since_time(streak.since);
        }
        self.watchers.list_in(list);
    }
}
