//! Delivers the tasks that need undoing to the workers that have an undo handler (L36).
//!
//! Such a task remains in the dead-letter queue the whole time, even while a worker holds it. Nothing that
//! removes waiting tasks can therefore lose it, and older workers never see it. A grant whose task is dead is
//! always an attempt to undo that task.

use std::time::Duration;

use atomix_resource::{Apply, Caller, ClusterTime, CommandContext, Context, Index};
use imbl::OrdSet;

use super::Queue;
use super::grants::scrambled;
use super::task::Task;
use super::worklog::{Undo, shorten};
use crate::queue::op::{AttemptEnd, Outcome, Retry, Returned, SetUndoHandler, SkipUndo, UndoRecord};
use crate::queue::settings::Timing;

#[derive(Clone, Debug, Default)]
pub(super) struct Undos {
    pub(super) has_handler: bool,
    /// The tasks that wait for an undo handler, ordered by due time. Invariant: derived from the dead tasks.
    waiting: OrdSet<(ClusterTime, Index)>,
}

fn entry_of(id: Index, task: &Task) -> Option<(ClusterTime, Index)> {
    Some((task.undo()?.due?, id))
}

impl Undos {
    pub(super) fn of<'a>(has_handler: bool, dead: impl Iterator<Item = (&'a Index, &'a Task)>) -> Self {
        Undos { has_handler, waiting: dead.filter_map(|(id, task)| entry_of(*id, task)).collect() }
    }

    pub(super) fn next(&self, now: ClusterTime) -> Option<Index> {
        self.waiting.get_min().filter(|(due, _)| *due <= now).map(|(_, id)| *id)
    }

    pub(super) fn next_due(&self, now: ClusterTime) -> Option<ClusterTime> {
        self.waiting.get_min().map(|(due, _)| *due).filter(|due| *due > now)
    }
}

impl Queue {
    pub(super) fn insert_dead(&mut self, id: Index, task: Task) {
        self.undos.waiting.extend(entry_of(id, &task));
        self.dead.insert(id, task);
    }

    pub(super) fn remove_dead(&mut self, id: Index) -> Option<Task> {
        let task = self.dead.remove(&id)?;
        if let Some(entry) = entry_of(id, &task) {
            self.undos.waiting.remove(&entry);
        }
        Some(task)
    }

    /// Moves a task to the dead-letter queue, where it waits to be undone if the queue has an undo handler.
    pub(super) fn bury(&mut self, cx: &mut Context<'_>, id: Index, mut task: Task, outcome: Outcome) {
        self.settle(cx, id, &task, outcome);
        if self.undos.has_handler {
            let record = UndoRecord { is_removed: outcome == Outcome::Removed, ..UndoRecord::default() };
            task.worklog_mut().undo = Some(Undo { record, due: Some(cx.time()) });
        }
        self.insert_dead(id, task);
    }

    /// Ends a task that a user canceled or aborted. The caller must already have removed it from `waiting` or
    /// `in_hand`.
    pub(super) fn cancel(&mut self, cx: &mut Context<'_>, id: Index, task: Task) {
        self.tally.canceled += 1;
        if self.undos.has_handler && task.has_steps() {
            self.bury(cx, id, task, Outcome::Removed);
        } else {
            self.remove(cx, id, task, Outcome::Removed);
        }
    }

    /// Returns the task that a request holds in order to undo it.
    pub(super) fn undone_by(&self, owner: Caller) -> Option<Index> {
        self.grants.get(&owner).map(|grant| grant.task).filter(|id| self.dead.contains_key(id))
    }

    /// Returns whether an undo handler is working on a task and hasn't exceeded the visibility timeout.
    pub(super) fn is_undoing(&self, id: Index) -> bool {
        let undo = self.dead.get(&id).and_then(Task::undo);
        undo.is_some_and(|undo| undo.due.is_none() && !undo.record.is_done)
    }

    pub(super) fn change_undo(&mut self, id: Index, change: impl FnOnce(&mut Undo)) {
        let Some(mut task) = self.remove_dead(id) else { return };
        if task.undo().is_some() {
            change(task.worklog_mut().undo.get_or_insert_default());
        }
        self.insert_dead(id, task);
    }

    /// Counts an attempt to undo a task, and returns a copy of the task.
    pub(super) fn start_undo(&mut self, id: Index) -> Option<Task> {
        self.change_undo(id, |Undo { record, due }| {
            *due = None;
            record.has_started = true;
            record.attempts = record.attempts.saturating_add(1);
        });
        self.dead.get(&id).cloned()
    }

    /// Ends the backoff or sleep of a task that waits to be undone. Returns whether the task was waiting.
    pub(super) fn hasten_undo(&mut self, id: Index, now: ClusterTime) -> bool {
        let Some(due) = self.dead.get(&id).and_then(|task| task.undo()?.due) else { return false };
        self.change_undo(id, |undo| undo.due = Some(due.min(now)));
        self.change_worklog(id, |worklog| worklog.end_sleeps(now));
        true
    }

    /// Records that a task needs no more undoing. A task that was canceled then leaves the queue.
    pub(super) fn finish_undo(&mut self, cx: &mut Context<'_>, id: Index) {
        self.change_undo(id, |Undo { record, due }| {
            *due = None;
            record.is_done = true;
        });
        if self.dead.get(&id).and_then(Task::undo).is_some_and(|undo| undo.record.is_removed)
            && let Some(task) = self.remove_dead(id)
        {
            self.remove(cx, id, task, Outcome::Removed);
        }
    }

    /// Schedules another attempt to undo a task. No failure is final, because the task's work would then
    /// remain half done.
    pub(super) fn retry_undo(&mut self, cx: &Context<'_>, id: Index, end: (Returned, String), retry: Retry) {
        let (reason, mut text) = end;
        shorten(&mut text);
        let is_failure = !matches!(retry, Retry::Postponed(_));
        self.tally.failed += u64::from(is_failure && self.is_undoing(id));
        let random = scrambled(id.0 ^ cx.index().0.rotate_left(32));
        let timing = self.settings.timing;
        self.change_undo(id, |Undo { record, due }| {
            let attempt = record.attempts;
            // Undoing goes before all other tasks and has no attempt limit, so it could starve them unless each
            // wait has a minimum.
            let least = |attempt| Timing::default().wait_after(attempt, random);
            let wait = match retry {
                _ if reason == Returned::Cancelled => Duration::ZERO,
                Retry::Postponed(wait) => Duration::from_millis(wait).max(least(1)),
                Retry::After(wait) => Duration::from_millis(wait).max(least(attempt)),
                _ => timing.wait_after(attempt, random).max(least(attempt)),
            };
            *due = Some(cx.time().plus(wait));
            if is_failure {
                record.error = Some(AttemptEnd { attempt, reason, text });
            } else {
                record.attempts = attempt.saturating_sub(1);
            }
        });
    }

    /// Takes back a task whose undo handler didn't report a result. Does nothing if the task isn't being
    /// undone, or if its attempt has already timed out.
    pub(super) fn interrupt_undo(&mut self, cx: &Context<'_>, id: Index, because: Returned) {
        if self.is_undoing(id) {
            let is_free = because == Returned::Cancelled;
            let retry = if is_free { Retry::Postponed(0) } else { Retry::AfterBackoff };
            self.retry_undo(cx, id, (because, String::new()), retry);
        }
    }
}

impl Apply<SetUndoHandler> for Queue {
    fn apply(&mut self, _: &mut CommandContext<'_>, SetUndoHandler { is_on }: SetUndoHandler) -> bool {
        self.extend();
        std::mem::replace(&mut self.undos.has_handler, is_on) != is_on
    }
}

impl Apply<SkipUndo> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, SkipUndo { task: id }: SkipUndo) -> bool {
        let is_needed = self.dead.get(&id).is_some_and(Task::needs_undo);
        if is_needed {
            self.revoke(cx, id);
            self.finish_undo(cx, id);
            self.serve(cx);
        }
        is_needed
    }
}
