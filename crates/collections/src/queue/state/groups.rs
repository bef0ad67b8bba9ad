//! Task groups, which run a limited number of tasks at a time, in order of ID (L26).
//!
//! Each group has up to that many *current* tasks, which remain current until they are completed,
//! dead-lettered or removed. The group's other tasks are *behind* them and aren't in any lane, so a delivery
//! never has to scan past them. If the limit was lowered, a group can have more current tasks, but all of them
//! are in progress once the new limit has been applied to that group.

use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use atomix_resource::{Answer, Apply, CommandContext, Context, Index, QueryContext, TimerId};
use imbl::OrdSet;
use sha2::{Digest, Sha256};

use super::task::Task;
use super::{BYTES_PER_ENTRY, Queue};
use crate::queue::op::{BATCH_TASKS, BulkProgress, CancelGroup, Cursor, GroupInfo, ListGroups};

/// A page of groups ends once it has this many groups, or has counted this many tasks.
const PAGE: (usize, u64) = (200, 100_000);

/// A hash of a group's name, which can be compared without following a pointer.
type GroupId = u128;

fn id_of(group: &str) -> GroupId {
    Sha256::digest(group).iter().take(size_of::<GroupId>()).fold(0, |id, byte| id << 8 | GroupId::from(*byte))
}

/// A task's position in its group. The current tasks sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct GroupPosition {
    group: GroupId,
    is_behind: bool,
    id: Index,
}

impl GroupPosition {
    fn of(id: Index, task: &Task) -> Option<Self> {
        Some(GroupPosition { group: id_of(task.group()?), is_behind: task.additions()?.is_behind, id })
    }
}

/// The positions of all grouped tasks that are waiting or in progress.
#[derive(Clone, Debug, Default)]
pub(super) struct Groups(OrdSet<GroupPosition>);

impl Groups {
    /// Builds the index from tasks whose `is_behind` flags are already set.
    pub(super) fn of<'a>(tasks: impl Iterator<Item = (&'a Index, &'a Task)>) -> Self {
        Groups(tasks.filter_map(|(id, task)| GroupPosition::of(*id, task)).collect())
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len() * size_of::<GroupPosition>()
    }

    /// Returns a group's current tasks, or those that are behind them, in order of ID.
    fn members(&self, group: GroupId, is_behind: bool) -> impl DoubleEndedIterator<Item = Index> {
        let at = |id| GroupPosition { group, is_behind, id };
        self.0.range(at(Index::ZERO)..=at(Index(u64::MAX))).map(|position| position.id)
    }

    fn current_count(&self, group: GroupId) -> usize {
        self.members(group, false).count()
    }

    /// Returns the first group that sorts after `group`, or the very first one for `None`.
    fn after(&self, group: Option<GroupId>) -> Option<GroupId> {
        let last = group.map(|group| GroupPosition { group, is_behind: true, id: Index(u64::MAX) });
        self.0.range((last.map_or(Unbounded, Excluded), Unbounded)).next().map(|position| position.group)
    }

    /// Adds a new or revived task to its group. The task is current if the group has fewer than `limit`
    /// tasks.
    pub(super) fn join(&mut self, id: Index, task: &mut Task, limit: usize) {
        let Some(group) = task.group().map(id_of) else { return };
        let is_behind = self.members(group, true).next().is_some() || self.current_count(group) >= limit;
        task.additions_mut().is_behind = is_behind;
        self.0.insert(GroupPosition { group, is_behind, id });
    }
}

impl Queue {
    pub(super) fn group_limit(&self) -> usize {
        self.policy.group_concurrency.unwrap_or(1) as usize
    }

    /// Makes a waiting task current, or puts it behind the current tasks.
    fn place(&mut self, group: GroupId, id: Index, is_behind: bool) {
        self.groups.0.remove(&GroupPosition { group, is_behind: !is_behind, id });
        self.groups.0.insert(GroupPosition { group, is_behind, id });
        self.waiting.change(id, |additions| additions.is_behind = is_behind);
    }

    /// Makes a revived task current, in place of a newer task that hasn't begun yet.
    pub(super) fn lead_group(&mut self, id: Index) {
        let tasks = self.waiting.tasks();
        let own = tasks.get(&id).and_then(|task| GroupPosition::of(id, task));
        let Some(GroupPosition { group, is_behind: true, .. }) = own else { return };
        let may_yield = |other: &Index| *other > id && tasks.get(other).is_some_and(|task| !has_begun(task));
        let Some(other) = self.groups.members(group, false).rfind(may_yield) else { return };
        self.place(group, other, true);
        self.place(group, id, false);
    }

    /// Removes a finished task from its group. If it was current, the next task takes its place.
    pub(super) fn leave_group(&mut self, cx: &Context<'_>, id: Index, task: &Task) {
        let left = GroupPosition::of(id, task).and_then(|position| self.groups.0.remove(&position));
        if let Some(GroupPosition { group, is_behind: false, .. }) = left {
            self.fill_group(cx, group);
        }
    }

    /// Makes a group's oldest tasks current until the group has reached its limit.
    fn fill_group(&mut self, cx: &Context<'_>, group: GroupId) {
        let free = self.group_limit().saturating_sub(self.groups.current_count(group));
        for next in Vec::from_iter(self.groups.members(group, true).take(free)) {
            let turn = (cx.time(), self.next_number(cx));
            self.waiting.change(next, |additions| additions.turn = turn);
            self.place(group, next, false);
        }
    }

    /// Puts a group's newest waiting tasks behind the others for as long as the group is above its limit.
    fn trim_group(&mut self, cx: &mut Context<'_>, group: GroupId) {
        let excess = self.groups.current_count(group).saturating_sub(self.group_limit());
        let waiting = self.groups.members(group, false).rev().filter(|id| !self.in_hand.contains_key(id));
        for id in Vec::from_iter(waiting.take(excess)) {
            // A late owner could otherwise resume its attempt.
            self.revoke(cx, id);
            self.place(group, id, true);
        }
    }

    /// Adjusts the groups that sort after `last` to a new limit. If they are too many for one log entry, a timer
    /// continues immediately.
    pub(super) fn apply_group_limit(&mut self, cx: &mut Context<'_>, mut last: Option<GroupId>) {
        self.regrouping.clear_all(cx);
        let mut visited = 0;
        while let Some(group) = self.groups.after(last) {
            let before = self.groups.current_count(group);
            self.trim_group(cx, group);
            self.fill_group(cx, group);
            visited += before.max(self.groups.current_count(group));
            if visited >= BATCH_TASKS {
                return self.regrouping.set(cx, group.to_be_bytes(), Duration::ZERO);
            }
            last = Some(group);
        }
    }

    /// Continues [`Queue::apply_group_limit`] if `timer` was set for that.
    pub(super) fn continue_regrouping(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        if let Some(last) = std::iter::from_fn(|| self.regrouping.next_due(cx, timer)).last() {
            self.apply_group_limit(cx, Some(GroupId::from_be_bytes(last)));
        }
    }

    /// Returns a task to the waiting tasks after an attempt, during which its group's limit may have been
    /// lowered. If that put an older task behind it that had already begun, the two change places.
    pub(super) fn requeue(&mut self, cx: &mut Context<'_>, id: Index, task: Task) {
        let group = self.policy.group_concurrency.and_then(|_| task.group()).map(id_of);
        self.waiting.insert(id, task);
        let Some(group) = group else { return };
        self.trim_group(cx, group);
        let is_current = self.groups.0.contains(&GroupPosition { group, is_behind: false, id });
        let goes_first =
            |other: &Index| *other < id && self.waiting.tasks().get(other).is_some_and(has_begun);
        let oldest = self.groups.members(group, true).next();
        if let Some(older) = oldest.filter(|other| is_current && goes_first(other)) {
            self.revoke(cx, id);
            self.place(group, id, true);
            self.place(group, older, false);
        }
    }
}

fn has_begun(task: &Task) -> bool {
    task.item.attempts > 0 || task.has_steps()
}

impl Apply<CancelGroup> for Queue {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        CancelGroup { group, from }: CancelGroup,
    ) -> BulkProgress {
        self.extend();
        let through = from.map(|from| from.through).or(self.extension.last_number).unwrap_or_default();
        // Cancel the current tasks last, so that no other task can start between two batches.
        let group = id_of(&group);
        let members = |is_behind| self.groups.members(group, is_behind).take_while(move |id| *id <= through);
        let (mut batch, mut bytes, mut next) = (Vec::new(), 0, None);
        for id in members(true).chain(members(false)) {
            let Some(task) = self.waiting.tasks().get(&id) else { continue };
            if batch.len() >= BATCH_TASKS || bytes >= BYTES_PER_ENTRY {
                next = Some(Cursor { after: Index::ZERO, through });
                break;
            }
            bytes += task.item.value.len();
            batch.push(id);
        }
        for id in &batch {
            if let Some(task) = self.waiting.remove(*id) {
                self.cancel(cx, *id, task);
            }
        }
        cx.audit_emptying("cancel-group", batch.len());
        self.serve(cx);
        BulkProgress { tasks: batch.len() as u64, next }
    }
}

impl Answer<ListGroups> for Queue {
    fn answer(&self, _: &QueryContext, ListGroups { after }: ListGroups) -> Vec<GroupInfo> {
        let (mut page, mut counted, mut last) = (Vec::new(), 0, after.as_deref().map(id_of));
        while let Some(group) = self.groups.after(last).filter(|_| page.len() < PAGE.0 && counted < PAGE.1) {
            let current = || self.groups.members(group, false);
            let all = (current().count() + self.groups.members(group, true).count()) as u64;
            let running = current().filter(|id| self.in_hand.contains_key(id)).count() as u64;
            let name = current().find_map(|id| self.task(id)?.1.group());
            page.extend(name.map(|name| GroupInfo { name: name.into(), running, waiting: all - running }));
            (counted, last) = (counted + all, Some(group));
        }
        page
    }
}
