//! The basic operations that plain queues and task queues share. They have existed since version 0.1.1, which
//! introduced queues.

use std::collections::BTreeSet;
use std::mem::replace;
use std::ops::Bound::{Excluded, Unbounded};

use atomix_resource::grant::{Refusal, Verdict};
use atomix_resource::{Answer, Apply, Caller, CommandContext, Context, Index, QueryContext};
use bytes::Bytes;
use imbl::OrdMap;

use super::groups::Groups;
use super::keys::TaskKeys;
use super::task::Task;
use super::{BYTES_PER_ENTRY, Queue};
use crate::queue::op::{
    BATCH_TASKS, Clear, Contains, Done, Full, Given, Inspect, Inspection, Leave, Outcome, Peek, Pop, Push,
    Reader, Remove, Submit, Take, Unwatch, Watch,
};

impl Queue {
    /// Adds an item to the back of the queue, and returns its ID.
    fn push(&mut self, cx: &mut Context<'_>, value: Bytes) -> Result<Index, Full> {
        if !self.has_capacity() {
            return Err(Full);
        }
        let task = Task::plain(value, self.is_extended().then(|| cx.time()));
        Ok(self.add(cx, task))
    }

    /// Cancels a task if it is waiting, and returns whether it was.
    pub(super) fn cancel_waiting(&mut self, cx: &mut Context<'_>, id: Index) -> bool {
        let Some(task) = self.waiting.remove(id) else { return false };
        let may_unblock = self.blocks_others(id, &task) || task.has_steps();
        self.cancel(cx, id, task);
        self.serve_after(cx, may_unblock);
        true
    }

    /// Cancels the waiting tasks that will need undoing. Returns how many there were.
    fn cancel_begun(&mut self, cx: &mut Context<'_>) -> usize {
        if !self.undos.has_handler || self.waiting.step_memory() == 0 {
            return 0;
        }
        let begun = self.waiting.tasks().iter().filter(|(_, task)| task.has_steps());
        let begun = Vec::from_iter(begun.map(|(id, _)| *id));
        for id in &begun {
            if let Some(task) = self.waiting.remove(*id) {
                self.cancel(cx, *id, task);
            }
        }
        begun.len()
    }

    /// Has the same effect as calling [`Queue::settle`] for each removed task, but is faster. It visits only
    /// the tasks that a worker still holds, that a submitter is waiting for, or whose outcome is tracked.
    fn settle_all(&mut self, cx: &mut Context<'_>, removed: &OrdMap<Index, Task>) {
        let awaited = self.submitters.keys().chain(self.outcomes.present());
        let referred: BTreeSet<Index> = self.owners.keys().chain(awaited).copied().collect();
        for (id, task) in referred.iter().filter_map(|id| removed.get_key_value(id)) {
            self.settle(cx, *id, task, Outcome::Removed);
        }
        self.health.keep_tasks(self.in_hand.keys().copied());
        let keys = replace(&mut self.keys, TaskKeys::of(self.in_hand.iter()));
        let groups = replace(&mut self.groups, Groups::of(self.in_hand.iter()));
        cx.discard(keys.bytes() + groups.bytes(), (keys, groups));
    }

    /// Delivers tasks to the waiting requests if `may_unblock` is set, meaning that removing a task may have
    /// unblocked another one. Otherwise, only updates the alarm, which is all that version 0.1.2 does.
    fn serve_after(&mut self, cx: &mut Context<'_>, may_unblock: bool) {
        if may_unblock { self.serve(cx) } else { self.set_alarm(cx) }
    }

    fn blocks_others(&self, id: Index, task: &Task) -> bool {
        task.group().is_some() || self.keys.successor_of(id).is_some()
    }

    /// Completes the task that a request holds. Returns whether the request still held one.
    pub(super) fn complete(&mut self, cx: &mut Context<'_>, owner: Caller) -> bool {
        if self.confirm_abort(cx, owner) {
            return false;
        }
        if let Some(id) = self.undone_by(owner) {
            self.release(cx, owner);
            self.finish_undo(cx, id);
            self.serve(cx);
            return true;
        }
        let lease = self.grants.get(&owner).and_then(|grant| grant.lease);
        let was_quarantined = self.is_quarantined(cx, owner.session);
        let Some((id, task)) = self.take_from(cx, owner) else { return false };
        let now = cx.time();
        let ends_pause = was_quarantined || self.is_throttled(owner.session, now);
        let run_time = lease.map(|lease| now.since(lease.since)).unwrap_or_default();
        self.health.note_success(owner.session, id, run_time);
        self.pacing.legacy.note_success(owner.session, now);
        if lease.is_some() {
            self.note_presence(cx, owner.session, Reader::ANY);
            self.workers.note_activity(cx, owner.session);
            self.workers.note_success(owner.session, cx.index());
        }
        let may_unblock = ends_pause || self.waiting.has_last_attempts() || self.blocks_others(id, &task);
        self.remove(cx, id, task, Outcome::Done);
        self.tally.completed += 1;
        self.serve_after(cx, may_unblock);
        true
    }

    pub(super) fn lengths(&self) -> [u64; 3] {
        [self.waiting.len(), self.in_hand.len(), self.dead.len()].map(|items| items as u64)
    }
}

impl Apply<Push> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Push { value }: Push) -> Result<(), Full> {
        self.push(cx, value)?;
        self.serve(cx);
        Ok(())
    }
}

impl Apply<Submit> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Submit { value }: Submit) -> Verdict<Given> {
        let Ok(id) = self.push(cx, value) else { return Verdict::Refused(Refusal::TooMany) };
        self.submitters.insert(id, cx.caller());
        self.submitted.insert(cx.caller(), id);
        self.serve(cx);
        Verdict::Waiting
    }
}

impl Apply<Pop> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Pop) -> Option<Bytes> {
        let id = self.waiting.next(Reader::ANY, cx.time())?;
        let task = self.waiting.remove(id)?;
        let value = task.item.value.clone();
        let may_unblock = self.blocks_others(id, &task);
        self.remove(cx, id, task, Outcome::Removed);
        self.serve_after(cx, may_unblock);
        Some(value)
    }
}

impl Apply<Take> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Take { wait }: Take) -> Verdict<Given> {
        self.request(cx, wait, None)
    }
}

impl Apply<Done> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Done { request }: Done) -> bool {
        let owner = Caller { sequence: request, ..cx.caller() };
        self.complete(cx, owner)
    }
}

impl Apply<Leave> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Leave { request, because }: Leave) -> bool {
        let request = Caller { sequence: request, ..cx.caller() };
        if request.sequence == Leave::STOPPING.request {
            self.note_stopping(cx, request.session);
        }
        if self.confirm_abort(cx, request) {
            return false;
        }
        if self.take_back(cx, request, because) {
            self.serve(cx);
            return true;
        }
        self.end_claim(cx, request);
        let has_left = self.takers.leave(cx, request).is_some() || self.forget(request);
        self.set_alarm(cx);
        has_left
    }
}

impl Apply<Remove> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Remove { value }: Remove) -> bool {
        let Some(id) = self.waiting.find(&value) else { return false };
        self.cancel_waiting(cx, id)
    }
}

impl Apply<Clear> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Clear) {
        let begun = self.cancel_begun(cx);
        let removed = self.waiting.take_all(self.in_hand.keys().copied());
        cx.audit_emptying("clear", begun + removed.len());
        self.tally.canceled += removed.len() as u64;
        // Beyond one batch, only tracked tasks get an outcome, even if the queue keeps all results.
        let keeps_all = self.keeps_results() && removed.len() <= BATCH_TASKS;
        let are_many = removed.len() > self.owners.len() + self.submitters.len() && !keeps_all;
        for (id, task) in removed.tasks() {
            // Remove tasks one by one while there are watchers, because they need an event for each task. A
            // watcher that falls too far behind loses its watch. Once there are no watchers, the remaining
            // tasks can be removed in bulk.
            if are_many && self.watchers.is_empty() {
                self.settle_all(cx, removed.tasks());
                break;
            }
            self.remove(cx, *id, task.clone(), Outcome::Removed);
        }
        // Removing a task in the loop above can move the next task to the front of its group, but that task's
        // copy in `removed` isn't updated. Removing the outdated copy then leaves a stale entry in the group
        // index, so rebuild the index.
        if self.groups.bytes() > 0 {
            self.groups = Groups::of(self.in_hand.iter());
        }
        cx.discard(removed.bytes(), removed);
        self.serve_after(cx, begun > 0);
    }
}

impl Apply<Watch> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Watch) {
        self.watchers.add(cx.caller(), ());
    }
}

impl Apply<Unwatch> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Unwatch { watch }: Unwatch) {
        self.watchers.remove(Caller { sequence: watch, ..cx.caller() });
    }
}

impl Answer<Peek> for Queue {
    fn answer(&self, cx: &QueryContext, _: Peek) -> Option<Bytes> {
        let id = self.waiting.next(Reader::ANY, cx.time())?;
        self.waiting.tasks().get(&id).map(|task| task.item.value.clone())
    }
}

impl Answer<Contains> for Queue {
    fn answer(&self, _: &QueryContext, Contains { value }: Contains) -> bool {
        self.waiting.find(&value).is_some()
    }
}

impl Answer<Inspect> for Queue {
    fn answer(&self, _: &QueryContext, _: Inspect) -> Inspection {
        let [ready, in_hand, dead] = self.lengths();
        Inspection { settings: self.settings, ready, in_hand, dead }
    }
}

/// Returns the tasks whose IDs are greater than `after`, as many as fit in one response.
pub(super) fn page(tasks: &OrdMap<Index, Task>, after: Index) -> impl Iterator<Item = (Index, &Task)> {
    let mut bytes = 0;
    let behind = tasks.range((Excluded(after), Unbounded)).map(|(id, task)| (*id, task));
    behind.take_while(move |(_, task)| {
        let fits_in_page = bytes < BYTES_PER_ENTRY;
        bytes += task.bytes();
        fits_in_page
    })
}
