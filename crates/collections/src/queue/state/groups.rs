//! The tasks of a group run one after the other, in the order of their ids (L26).
//!
//! One task of each group is *current*, from its turn until it is done, dead or removed. The others are *behind*
//! it, and in no lane. So the cost of a task does not depend on how many of them are blocked.

use atomix_resource::{Context, Index};
use imbl::OrdSet;
use sha2::{Digest, Sha256};

use super::Queue;
use super::task::Task;

/// Stands for the name of a group, so that a comparison follows no pointer.
type GroupId = u128;

fn id_of(group: &str) -> GroupId {
    Sha256::digest(group).iter().take(size_of::<GroupId>()).fold(0, |id, byte| id << 8 | GroupId::from(*byte))
}

/// The place of a task in its group. The current task comes first.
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

/// The places of all tasks with a group that wait or are in progress.
#[derive(Clone, Debug, Default)]
pub(super) struct Groups(OrdSet<GroupPosition>);

impl Groups {
    /// Returns the groups of tasks that know their places.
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

    /// Gives a new or revived task its place.
    pub(super) fn join(&mut self, id: Index, task: &mut Task) {
        let Some(group) = task.group().map(id_of) else { return };
        let is_behind = self.first(group).is_some();
        task.additions_mut().is_behind = is_behind;
        self.0.insert(GroupPosition { group, is_behind, id });
    }

    /// Removes a task. Returns the one that becomes current by that.
    fn leave(&mut self, id: Index, task: &Task) -> Option<Index> {
        let left = self.0.remove(&GroupPosition::of(id, task)?).filter(|left| !left.is_behind)?;
        let next = self.first(left.group)?;
        self.0.remove(&next);
        self.0.insert(GroupPosition { is_behind: false, ..next });
        Some(next.id)
    }
}

impl Queue {
    /// Lets a revived task go before the current one of its group, if that is younger and has had no attempt.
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

    /// Lets the next task of a group have its turn, after this one has ended.
    pub(super) fn leave_group(&mut self, cx: &Context<'_>, id: Index, task: &Task) {
        let Some(next) = self.groups.leave(id, task) else { return };
        let turn = (cx.time(), self.next_number(cx));
        self.waiting.change(next, |additions| {
            additions.is_behind = false;
            additions.turn = turn;
        });
    }
}
