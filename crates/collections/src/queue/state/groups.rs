//! Task groups, whose tasks run one at a time in order of ID (L26).
//!
//! Each group has one *current* task, which remains current until it is completed, dead-lettered or removed.
//! The group's other tasks are *behind* it and aren't in any lane, so a delivery never has to scan past them.

use atomix_resource::{Context, Index};
use imbl::OrdSet;
use sha2::{Digest, Sha256};

use super::Queue;
use super::task::Task;

/// A hash of a group's name, which can be compared without following a pointer.
type GroupId = u128;

fn id_of(group: &str) -> GroupId {
    Sha256::digest(group).iter().take(size_of::<GroupId>()).fold(0, |id, byte| id << 8 | GroupId::from(*byte))
}

/// A task's position in its group. The current task sorts first.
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

    fn first(&self, group: GroupId) -> Option<GroupPosition> {
        let start = GroupPosition { group, is_behind: false, id: Index::ZERO };
        self.0.range(start..).next().filter(|first| first.group == group).copied()
    }

    /// Adds a new or revived task to its group. If the group was empty, the task becomes its current task
    /// (the one that may run).
    pub(super) fn join(&mut self, id: Index, task: &mut Task) {
        let Some(group) = task.group().map(id_of) else { return };
        let is_behind = self.first(group).is_some();
        task.additions_mut().is_behind = is_behind;
        self.0.insert(GroupPosition { group, is_behind, id });
    }

    /// Removes a task from its group. Returns the task that becomes current as a result, if any.
    fn leave(&mut self, id: Index, task: &Task) -> Option<Index> {
        let left = self.0.remove(&GroupPosition::of(id, task)?).filter(|left| !left.is_behind)?;
        let next = self.first(left.group)?;
        self.0.remove(&next);
        self.0.insert(GroupPosition { is_behind: false, ..next });
        Some(next.id)
    }
}

impl Queue {
    /// Moves a revived task to the front of its group, provided that the task now at the front is newer and
    /// hasn't had an attempt yet.
    pub(super) fn lead_group(&mut self, id: Index) {
        let tasks = self.waiting.tasks();
        let Some(own) = tasks.get(&id).and_then(|task| GroupPosition::of(id, task)) else { return };
        let has_not_begun =
            |first: &GroupPosition| tasks.get(&first.id).is_some_and(|task| task.item.attempts == 0);
        let Some(current) =
            self.groups.first(own.group).filter(|first| first.id > id && has_not_begun(first))
        else {
            return;
        };
        for place in [current, own] {
            self.groups.0.remove(&place);
            self.groups.0.insert(GroupPosition { is_behind: !place.is_behind, ..place });
            self.waiting.change(place.id, |additions| additions.is_behind = !place.is_behind);
        }
    }

    /// Removes a finished task from its group. If it was at the front of the group, the next task is
    /// unblocked.
    pub(super) fn leave_group(&mut self, cx: &Context<'_>, id: Index, task: &Task) {
        let Some(next) = self.groups.leave(id, task) else { return };
        let turn = (cx.time(), self.next_number(cx));
        self.waiting.change(next, |additions| {
            additions.is_behind = false;
            additions.turn = turn;
        });
    }
}
