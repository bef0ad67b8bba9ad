//! The operations that list dead tasks, and that revive or discard them individually or in bulk.

use std::ops::Bound::{Excluded, Unbounded};

use atomix_resource::{Answer, Apply, CommandContext, Context, Index, QueryContext};

use super::Queue;
use super::items::page;
use super::task::Task;
use crate::queue::op::{
    BATCH_TASKS, BulkProgress, Cursor, Dead, Discard, DiscardAll, DiscardWithin, Item, Outcome, Revive,
    ReviveAll,
};

impl Queue {
    fn revive(&mut self, cx: &mut Context<'_>, id: Index) -> bool {
        let key = self.dead.get(&id).and_then(Task::key);
        if key.is_some_and(|key| self.keys.get(key).is_some()) {
            return false;
        }
        let undo = self.dead.get(&id).and_then(Task::undo);
        if undo.is_some_and(|undo| undo.record.has_started || undo.record.is_removed) {
            return false;
        }
        let Some(mut task) = self.remove_dead(id) else { return false };
        if task.undo().is_some() {
            task.worklog_mut().undo = None;
        }
        task.item.attempts = 0;
        // The due time can be in the future, for example if the attempt timed out and the worker then
        // reported a permanent failure during the task's backoff.
        task.details.due = task.details.due.min(cx.time());
        self.add_waiting(id, task);
        self.lead_group(id);
        true
    }

    fn discard(&mut self, cx: &mut Context<'_>, id: Index) -> bool {
        if self.undos.has_handler && self.dead.get(&id).is_some_and(Task::needs_undo) {
            return false;
        }
        let Some(task) = self.remove_dead(id) else { return false };
        self.remove(cx, id, task, Outcome::Removed);
        true
    }

    /// Applies `change` to the next batch of dead tasks. The batch size is limited, so that one log entry
    /// doesn't do too much work.
    fn in_bulk(
        &mut self,
        cx: &mut Context<'_>,
        from: Option<Cursor>,
        change: fn(&mut Self, &mut Context<'_>, Index) -> bool,
    ) -> BulkProgress {
        self.extend();
        let last = self.dead.get_max().map_or(Index::ZERO, |(id, _)| *id);
        let Cursor { after, through } = from.unwrap_or(Cursor { after: Index::ZERO, through: last });
        // Limit the batch by size as well as by count, because watchers receive the value of each discarded
        // task.
        let ids = page(&self.dead, after).map(|(id, _)| id).take_while(|id| *id <= through);
        let ids = Vec::from_iter(ids.take(BATCH_TASKS));
        let tasks = ids.iter().filter(|id| change(self, cx, **id)).count() as u64;
        let is_followed = |last: &&Index| {
            self.dead.range((Excluded(**last), Unbounded)).next().is_some_and(|(id, _)| *id <= through)
        };
        BulkProgress {
            tasks,
            next: ids.last().filter(is_followed).map(|last| Cursor { after: *last, through }),
        }
    }
}

impl Apply<Revive> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Revive { item: id }: Revive) -> bool {
        let is_revived = self.revive(cx, id);
        if is_revived {
            self.serve(cx);
        }
        is_revived
    }
}

impl Apply<ReviveAll> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, ReviveAll { from }: ReviveAll) -> BulkProgress {
        let progress = self.in_bulk(cx, from, Self::revive);
        self.serve(cx);
        progress
    }
}

impl Apply<Discard> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Discard { item: id }: Discard) -> bool {
        self.discard(cx, id)
    }
}

impl Apply<DiscardWithin> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, DiscardWithin { item: id }: DiscardWithin) -> bool {
        self.discard(cx, id)
    }
}

impl Apply<DiscardAll> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, DiscardAll { from }: DiscardAll) -> BulkProgress {
        let progress = self.in_bulk(cx, from, Self::discard);
        cx.audit_emptying("discard-all", progress.tasks as usize);
        progress
    }
}

impl Answer<Dead> for Queue {
    fn answer(&self, _: &QueryContext, Dead { after }: Dead) -> Vec<(Index, Item)> {
        page(&self.dead, after).map(|(id, task)| (id, task.item.clone())).collect()
    }
}
