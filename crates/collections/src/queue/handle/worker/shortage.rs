//! Chooses the delay for tasks that are postponed because of a *shortage*, which is a full Atomix queue,
//! quota or disk.
//!
//! These runs don't use up attempts, so the queue's own backoff wouldn't grow. Only the task is delayed. The
//! worker never pauses, because its next task may not be affected by the shortage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use atomix_resource::{Index, LocalTime};

const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(30);
const MAX_REMEMBERED_TASKS: usize = 1024;
/// The worker warns when it has postponed a task this many times, and again whenever the count doubles.
const FIRST_WARNING: u32 = 3;

/// Tracks the current shortage, if there is one. Clones share the same state.
#[derive(Clone, Default)]
pub(in crate::queue::handle) struct Shortage(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    current: Option<Failures>,
    /// The number of times each task was postponed. The counts are kept after a shortage ends, because a task
    /// that fills a queue on its own can keep failing while other tasks succeed.
    postponements: BTreeMap<Index, u32>,
}

struct Failures {
    first: LocalTime,
    last: LocalTime,
    tasks: BTreeSet<Index>,
}

impl Shortage {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a task failed because of a shortage, and returns how long to postpone it. The delay
    /// equals the duration of the shortage so far, clamped between `MIN_DELAY` and `MAX_DELAY`.
    pub(super) fn note_failure(&self, task: Index, now: LocalTime) -> Duration {
        let shortage = &mut self.lock().current;
        // After a long gap, assume that this is a new shortage. Other workers may have completed all the
        // tasks that the previous one affected.
        shortage.take_if(|failures| now.since(failures.last) > 2 * MAX_DELAY);
        let failures = shortage.get_or_insert(Failures { first: now, last: now, tasks: BTreeSet::new() });
        failures.last = now;
        if failures.tasks.len() < MAX_REMEMBERED_TASKS {
            failures.tasks.insert(task);
        }
        now.since(failures.first).clamp(MIN_DELAY, MAX_DELAY)
    }

    /// Counts a postponement of `task`. Returns the task's total if the worker should warn about it now.
    pub(super) fn count_postponement(&self, task: Index) -> Option<u32> {
        let counts = &mut self.lock().postponements;
        if counts.len() >= MAX_REMEMBERED_TASKS && !counts.contains_key(&task) {
            // Evict the newest task. The older ones then keep their counts and eventually trigger a warning,
            // no matter how many tasks are waiting.
            counts.pop_last();
        }
        let count = counts.entry(task).or_default();
        *count = count.saturating_add(1);
        (count.is_multiple_of(FIRST_WARNING) && (*count / FIRST_WARNING).is_power_of_two()).then_some(*count)
    }

    /// Records that a task succeeded. This ends the current shortage only if the task was affected by it.
    pub(super) fn note_success(&self, task: Index) {
        let mut state = self.lock();
        state.postponements.remove(&task);
        state.current.take_if(|failures| failures.tasks.contains(&task));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_about_one_task_become_rarer_and_ignore_other_tasks() {
        let shortage = Shortage::default();
        let warnings = (2..30).filter_map(|other| {
            assert_eq!(shortage.count_postponement(Index(other)), None);
            shortage.note_success(Index(other));
            shortage.count_postponement(Index(1))
        });
        assert_eq!(Vec::from_iter(warnings), [3, 6, 12, 24]);
    }
}
