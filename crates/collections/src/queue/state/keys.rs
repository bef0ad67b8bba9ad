//! The keys of tasks. A key has at most one task that can run, and one *successor* that waits for its end.

use atomix_resource::{Context, Index};
use bytes::Bytes;
use imbl::OrdMap;

use super::Queue;
use super::task::Task;
use crate::queue::op::QueueEvent;

/// The keys of the tasks that wait or are in progress.
#[derive(Clone, Debug, Default)]
pub(super) struct TaskKeys {
    first: OrdMap<String, Index>,
    /// The successor of each first task that has one.
    successors: OrdMap<Index, Index>,
}

/// What a key means for a new task.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    Free,
    /// The task waits for the end of this one.
    After(Index),
    /// This task stands for it.
    Taken(Index),
}

impl TaskKeys {
    pub(super) fn of<'a>(tasks: impl Iterator<Item = (&'a Index, &'a Task)>) -> Self {
        let mut keys = TaskKeys::default();
        tasks.for_each(|(id, task)| keys.insert(*id, task));
        keys
    }

    pub(super) fn bytes(&self) -> usize {
        self.first.len() * size_of::<(String, Index)>()
    }

    pub(super) fn get(&self, key: &str) -> Option<Index> {
        self.first.get(key).copied()
    }

    pub(super) fn successor_of(&self, id: Index) -> Option<Index> {
        self.successors.get(&id).copied()
    }

    pub(super) fn insert(&mut self, id: Index, task: &Task) {
        let Some(key) = task.key() else { return };
        match task.predecessor() {
            Some(first) => self.successors.insert(first, id),
            None => self.first.insert(key.to_owned(), id),
        };
    }

    /// Removes a task. Returns its successor, which has the key from now on.
    fn remove(&mut self, id: Index, task: &Task) -> Option<Index> {
        let key = task.key()?;
        if self.get(key) != Some(id) {
            self.successors.remove(&task.predecessor()?);
            return None;
        }
        let successor = self.successors.remove(&id);
        match successor {
            Some(successor) => self.first.insert(key.to_owned(), successor),
            None => self.first.remove(key),
        };
        successor
    }
}

impl Queue {
    /// Returns the tasks that the present transaction is still to complete.
    pub(super) fn ending(&self, cx: &Context<'_>) -> Vec<Index> {
        let mut tasks =
            Vec::from_iter(cx.completions().iter().filter_map(|owner| Some(self.grants.get(owner)?.task)));
        tasks.sort_unstable();
        tasks.dedup();
        tasks
    }

    /// Decides about a new task with a key. `ending` are the tasks whose keys count as free.
    pub(super) fn admission(&self, key: &str, is_rerun: bool, ending: &[Index]) -> Admission {
        let Some(first) = self.keys.get(key) else { return Admission::Free };
        let may_follow =
            ending.binary_search(&first).is_ok() || (is_rerun && self.owners.contains_key(&first));
        match self.keys.successor_of(first) {
            Some(successor) => Admission::Taken(successor),
            None if may_follow => Admission::After(first),
            None => Admission::Taken(first),
        }
    }

    /// Gives a waiting task the value of a rerun that it stands for.
    pub(super) fn replace_value(&mut self, cx: &mut Context<'_>, id: Index, value: Bytes) {
        let Some(mut task) = self.waiting.remove(id) else { return };
        if task.item.value != value {
            let former = std::mem::replace(&mut task.item.value, value.clone());
            self.watchers.tell(cx, [()], &QueueEvent::Removed(former));
            self.watchers.tell(cx, [()], &QueueEvent::Added(value));
            task.forget_decliners();
            self.health.forget_task(id);
        }
        self.waiting.insert(id, task);
    }

    /// Frees the key of a task that has ended, or passes it to the successor.
    pub(super) fn free_key(&mut self, id: Index, task: &Task) {
        if let Some(successor) = self.keys.remove(id, task) {
            self.waiting.change(successor, |additions| additions.predecessor = None);
        }
    }
}
