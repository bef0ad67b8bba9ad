//! The pace of a worker whose handlers meet backpressure from Atomix.
//!
//! Such attempts do not count. Without pauses, the worker would repeat their side effects as fast as it can.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use atomix_resource::LocalTime;

const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(30);
/// A worker's pause between two tasks is this part of a task's delay.
const PAUSES_PER_DELAY: u32 = 10;

/// The first and the last failure from backpressure since the last success. Clones share them.
#[derive(Clone, Default)]
pub(in crate::queue::handle) struct Shortage(Arc<Mutex<Option<(LocalTime, LocalTime)>>>);

fn delay((first, last): (LocalTime, LocalTime)) -> Duration {
    last.since(first).clamp(MIN_DELAY, MAX_DELAY)
}

impl Shortage {
    fn lock(&self) -> MutexGuard<'_, Option<(LocalTime, LocalTime)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a failure. Returns the delay of its task, which is as long as the shortage has lasted.
    pub(super) fn note(&self, now: LocalTime) -> Duration {
        let mut failures = self.lock();
        let first = failures.map_or(now, |(first, _)| first);
        delay(*failures.insert((first, now)))
    }

    pub(super) fn end(&self) {
        *self.lock() = None;
    }

    /// Returns the time before which the worker requests no task.
    pub(super) fn pause_end(&self) -> Option<LocalTime> {
        self.lock().map(|(first, last)| last + delay((first, last)) / PAUSES_PER_DELAY)
    }
}
