//! The tasks that wait, and the order in which they are handed out.
//!
//! Tasks with the same priority and the same decliners form a *lane*, which is ordered by the time at which
//! they are due. So only the first task of each lane is a candidate, and a delay ends without any change of
//! the state.

use std::cmp::Reverse;
use std::iter::successors;
use std::ops::Bound::{Excluded, Included, Unbounded};

use atomix_resource::{ClusterTime, Index};
use imbl::{OrdMap, OrdSet};

use super::task::{Decliners, Task};
use super::task_map::TaskMap;
use crate::queue::op::Reader;

/// The place of a task in the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    priority: Reverse<i8>,
    decliners: Decliners,
    due: ClusterTime,
    id: Index,
}

impl SortKey {
    fn of(id: Index, task: &Task) -> Self {
        let priority = Reverse(task.details.priority);
        let due = task.details.due;
        SortKey { priority, decliners: task.decliners(), due, id }
    }

    /// Returns the last possible place of this lane at a time.
    fn last_at(self, due: ClusterTime) -> Self {
        SortKey { due, id: Index(u64::MAX), ..self }
    }

    fn end_of_lane(self) -> Self {
        self.last_at(ClusterTime(u64::MAX))
    }
}

/// The tasks that wait.
#[derive(Clone, Debug, Default)]
pub(super) struct WaitingTasks {
    tasks: TaskMap,
    /// Invariant: derived from `tasks`.
    order: OrdSet<SortKey>,
}

impl WaitingTasks {
    pub(super) fn len(&self) -> usize {
        self.tasks.len()
    }

    /// Returns about the bytes that the tasks have in a snapshot.
    pub(super) fn bytes(&self) -> usize {
        self.tasks.bytes()
    }

    /// Returns all tasks by their ids.
    pub(super) fn tasks(&self) -> &OrdMap<Index, Task> {
        &self.tasks
    }

    pub(super) fn insert(&mut self, id: Index, task: Task) {
        self.order.insert(SortKey::of(id, &task));
        self.tasks.insert(id, task);
    }

    pub(super) fn remove(&mut self, id: Index) -> Option<Task> {
        let task = self.tasks.remove(&id)?;
        self.order.remove(&SortKey::of(id, &task));
        Some(task)
    }

    /// Returns the first place of each lane, from the highest priority down.
    fn heads(&self) -> impl Iterator<Item = SortKey> {
        let next =
            |head: &SortKey| self.order.range((Excluded(head.end_of_lane()), Unbounded)).next().copied();
        successors(self.order.get_min().copied(), next)
    }

    /// Returns the task that a reader gets next. [`Reader::ANY`] gets a task if any reader does.
    pub(super) fn next(&self, reader: Reader, now: ClusterTime) -> Option<Index> {
        // A task that other readers can't decode goes first, because only this one may be able to.
        let rank = |head: &SortKey| (!head.decliners.welcomes(reader), head.due, head.id);
        let mut best: Option<SortKey> = None;
        for head in self.heads() {
            if best.is_some_and(|best| best.priority != head.priority) {
                break;
            }
            let is_candidate = head.due <= now || head.decliners.welcomes(reader);
            if is_candidate && best.is_none_or(|best| rank(&head) < rank(&best)) {
                best = Some(head);
            }
        }
        best.map(|best| best.id)
    }

    /// Returns the next time at which the first task of a lane becomes due.
    pub(super) fn next_due(&self, now: ClusterTime) -> Option<ClusterTime> {
        self.heads().map(|head| head.due).filter(|due| *due > now).min()
    }

    /// Counts the tasks that are delayed, and those that a worker could not decode. The cost grows with both
    /// numbers.
    pub(super) fn held_back(&self, now: ClusterTime) -> (usize, usize) {
        let mut delayed = 0;
        let mut unreadable = 0;
        for head in self.heads() {
            if head.decliners.is_empty() {
                delayed +=
                    self.order.range((Excluded(head.last_at(now)), Included(head.end_of_lane()))).count();
            } else {
                unreadable += self.order.range(head..=head.end_of_lane()).count();
            }
        }
        (delayed, unreadable)
    }
}
