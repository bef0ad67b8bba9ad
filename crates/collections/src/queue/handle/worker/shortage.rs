//! The delay of tasks whose handlers meet backpressure from Atomix.
//!
//! Such attempts do not count, so the queue's backoff would not grow. The worker itself never pauses, because its
//! next task may not need what is full.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use atomix_resource::{Index, LocalTime};

const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(30);
const MAX_REMEMBERED_TASKS: usize = 1024;

/// The shortage that a worker has met, if any. Clones share it.
#[derive(Clone, Default)]
pub(in crate::queue::handle) struct Shortage(Arc<Mutex<Option<Failures>>>);

struct Failures {
    first: LocalTime,
    last: LocalTime,
    tasks: BTreeSet<Index>,
}

impl Shortage {
    fn lock(&self) -> MutexGuard<'_, Option<Failures>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the delay of the task, which is as long as the shortage has lasted.
    pub(super) fn note_failure(&self, task: Index, now: LocalTime) -> Duration {
        let mut shortage = self.lock();
        // Other workers may have done all tasks of an earlier shortage.
        shortage.take_if(|failures| now.since(failures.last) > 2 * MAX_DELAY);
        let failures = shortage.get_or_insert(Failures { first: now, last: now, tasks: BTreeSet::new() });
        failures.last = now;
        if failures.tasks.len() < MAX_REMEMBERED_TASKS {
            failures.tasks.insert(task);
        }
        now.since(failures.first).clamp(MIN_DELAY, MAX_DELAY)
    }

    /// Only a task that has met the shortage shows that it is over.
    pub(super) fn note_success(&self, task: Index) {
        self.lock().take_if(|failures| failures.tasks.contains(&task));
    }
}
