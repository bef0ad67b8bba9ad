//! A map of tasks that keeps running totals of their sizes.

use std::ops::Deref;

use atomix_resource::Index;
use imbl::OrdMap;

use super::task::Task;
use super::worklog::Worklog;

/// A map from IDs to tasks, which tracks their total size in a snapshot and in memory.
#[derive(Clone, Debug, Default)]
pub(super) struct TaskMap {
    tasks: OrdMap<Index, Task>,
    /// Invariant: the sum of [`Task::stored_bytes`].
    bytes: usize,
    /// Invariant: the sum of [`Task::memory`].
    memory: usize,
    /// Invariant: the part of `memory` that steps use.
    step_memory: usize,
}

impl TaskMap {
    pub(super) fn insert(&mut self, id: Index, task: Task) {
        self.bytes += task.stored_bytes();
        self.memory += task.memory();
        self.step_memory += task.worklog().map_or(0, Worklog::step_memory);
        if let Some(replaced) = self.tasks.insert(id, task) {
            self.subtract(&replaced);
        }
    }

    pub(super) fn remove(&mut self, id: &Index) -> Option<Task> {
        self.tasks.remove(id).inspect(|task| self.subtract(task))
    }

    fn subtract(&mut self, task: &Task) {
        self.bytes -= task.stored_bytes();
        self.memory -= task.memory();
        self.step_memory -= task.worklog().map_or(0, Worklog::step_memory);
    }

    /// Returns a mutable reference to a task. The caller must not change the task's size, because the totals
    /// aren't updated.
    pub(super) fn get_mut(&mut self, id: &Index) -> Option<&mut Task> {
        self.tasks.get_mut(id)
    }

    /// Returns the approximate size of all tasks in a snapshot.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the approximate memory use of all tasks.
    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    pub(super) fn step_memory(&self) -> usize {
        self.step_memory
    }
}

impl Deref for TaskMap {
    type Target = OrdMap<Index, Task>;

    fn deref(&self) -> &Self::Target {
        &self.tasks
    }
}

impl FromIterator<(Index, Task)> for TaskMap {
    fn from_iter<I: IntoIterator<Item = (Index, Task)>>(tasks: I) -> Self {
        let mut map = TaskMap::default();
        for (id, task) in tasks {
            map.insert(id, task);
        }
        map
    }
}
