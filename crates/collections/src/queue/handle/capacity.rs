//! Distinguishes a queue that is temporarily full from a batch that could never fit into it.
//!
//! The servers reject both in the same way, so the client looks up the queue's capacity after a rejection.

use std::collections::BTreeSet;
use std::fmt;

use atomix_resource::Handle;

use super::tasks::status;
use super::worker::rejections;
use crate::queue::op::NewTask;
use crate::queue::settings::QueueSettings;
use crate::queue::state::Queue;

/// Counts the tasks that a batch or a transaction needs the queue to hold at the same time.
#[derive(Default)]
pub(super) struct Demand {
    without_key: u64,
    /// The distinct deduplication keys. Tasks with the same key count as one task.
    keys: BTreeSet<String>,
    /// Whether the transaction also completes a task in this queue. That may be the task that the current
    /// handler is running.
    completes_task: bool,
}

impl Demand {
    pub(super) fn add(&mut self, task: &NewTask) {
        match &task.key {
            Some(key) => drop(self.keys.insert(key.clone())),
            None => self.without_key += 1,
        }
    }

    /// Counts a `pop`, which may remove a task that the same transaction added before it. Removing any other
    /// task makes no difference, because a batch is only oversized if it wouldn't fit into an empty queue.
    pub(super) fn pop(&mut self) {
        match self.without_key.checked_sub(1) {
            Some(fewer) => self.without_key = fewer,
            None => drop(self.keys.pop_first()),
        }
    }

    pub(super) fn cancel_by_key(&mut self, key: &str) {
        self.keys.remove(key);
    }

    pub(super) fn complete_task(&mut self) {
        self.completes_task = true;
    }

    pub(super) fn task_count(&self) -> u64 {
        self.without_key + self.keys.len() as u64
    }

    /// Returns whether the caller is a handler whose own task is in `queue`, leaving one less slot for the
    /// batch.
    ///
    /// The result is `false` for a batch with keys, because one of its tasks may be a duplicate of the
    /// handler's task.
    pub(super) fn competes_with_handler(&self, queue: &Handle<Queue>) -> bool {
        self.keys.is_empty() && !self.completes_task && rejections::is_handler_of(queue.path())
    }
}

/// A batch that the queue would reject even if workers had finished all other tasks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Oversized {
    task_count: u64,
    capacity: u64,
}

impl Oversized {
    /// Checks whether a batch that `queue` rejected with `Full` is too large to ever fit, and records the
    /// result for workers. Returns `None` if the batch may fit later, or if the capacity can't be read.
    pub(super) async fn check(queue: &Handle<Queue>, task_count: u64, competes: bool) -> Option<Oversized> {
        // A single task is never treated as oversized. A queue with a capacity of zero simply counts as full.
        let found = if task_count > 1 { status(queue).await.ok() } else { None };
        let capacity = found.and_then(|found| QueueSettings::from(found.settings).get_capacity());
        let oversized = capacity
            .filter(|capacity| task_count + u64::from(competes) > *capacity)
            .map(|capacity| Oversized { task_count, capacity });
        rejections::note(oversized);
        oversized
    }
}

impl fmt::Display for Oversized {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Oversized { task_count, capacity } = self;
        write!(f, "a batch of {task_count} can never fit, because the queue's capacity is {capacity}")?;
        if task_count <= capacity {
            f.write_str(" and the running task counts toward it")?;
        }
        f.write_str("; submit fewer at a time, or raise the capacity")
    }
}
