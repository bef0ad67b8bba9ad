//! Tracks the deduplication keys of tasks.
//!
//! Each key has at most one task that can run, and at most one *successor* that waits for that task to
//! finish.

use atomix_resource::{Context, Feature, Index};
use imbl::OrdMap;

use super::Queue;
use super::task::Task;
use crate::queue::op::QueueEvent;

/// The keys of the tasks that are waiting or in progress.
#[derive(Clone, Debug, Default)]
pub(super) struct TaskKeys {
    first: OrdMap<String, Index>,
    /// Maps the ID of a task in `first` to the ID of its successor, which is a task with the same key that
    /// runs after it.
    successors: OrdMap<Index, Index>,
}

/// Whether a new task can be added, given its deduplication key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    Free,
    /// The new task is added, but it can't run until the task with this ID finishes.
    After(Index),
    /// The new task isn't added, because it is a duplicate of the task with this ID.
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

    /// Removes a task from the index. If another task with the same key was waiting for it, that task now
    /// holds the key, and its ID is returned.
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
    /// Returns the sorted IDs of the tasks that the current transaction is going to complete.
    pub(super) fn ending(&self, cx: &Context<'_>) -> Vec<Index> {
        let mut tasks =
            Vec::from_iter(cx.completions().iter().filter_map(|owner| Some(self.grants.get(owner)?.task)));
        tasks.retain(|id| !self.dead.contains_key(id));
        tasks.sort_unstable();
        tasks.dedup();
        tasks
    }

    /// Decides whether a new task with this key can be added.
    ///
    /// `ending` is a sorted list of tasks that are about to finish. The new task may become the successor of
    /// one of them, or of an aborted task, even if it isn't a rerun.
    pub(super) fn admission(&self, key: &str, is_rerun: bool, ending: &[Index]) -> Admission {
        let Some(first) = self.keys.get(key) else { return Admission::Free };
        let is_ending = ending.binary_search(&first).is_ok() || self.is_aborted(first);
        // A rerun can't be merged into a task with steps, because their outputs belong to the old value.
        let has_begun = || {
            self.owners.contains_key(&first) || self.waiting.tasks().get(&first).is_some_and(Task::has_steps)
        };
        let may_follow = is_ending || (is_rerun && has_begun());
        match self.keys.successor_of(first) {
            Some(successor) => Admission::Taken(successor),
            None if may_follow => Admission::After(first),
            None => Admission::Taken(first),
        }
    }

    /// Merges a rerun into the waiting task that has its key. The task gets the newer value, the higher
    /// priority and the earlier due time.
    pub(super) fn merge_rerun(&mut self, cx: &mut Context<'_>, id: Index, rerun: Task) {
        let Some(mut task) = self.waiting.remove(id) else { return };
        if cx.is_on(Feature::TaskControl) {
            task.details.priority = task.details.priority.max(rerun.details.priority);
            // A task that has already run keeps its time. Otherwise, frequent reruns would defeat its
            // backoff.
            if task.item.returned.is_none() {
                task.details.due = task.details.due.min(rerun.details.due);
            }
        }
        let value = rerun.item.value;
        if task.item.value != value {
            let former = std::mem::replace(&mut task.item.value, value.clone());
            self.watchers.tell(cx, [()], &QueueEvent::Removed(former));
            self.watchers.tell(cx, [()], &QueueEvent::Added(value));
            task.forget_decliners();
            self.health.forget_task(id);
        }
        self.waiting.insert(id, task);
    }

    /// Releases the deduplication key of a finished task. If another task with the same key was waiting for
    /// it, that task gets the key and is unblocked.
    pub(super) fn free_key(&mut self, id: Index, task: &Task) {
        if let Some(successor) = self.keys.remove(id, task) {
            self.waiting.change(successor, |additions| additions.predecessor = None);
        }
    }
}
