//! Tells the queue when attempts were interrupted by a lost session rather than by a crash.
//!
//! The queue only sees that a session ended. Without these reports, it would mistake two outages for two
//! crashes, and suspect the tasks of causing them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_resource::{Handle, Index};

use crate::queue::handle::tasks::DistributedTaskQueue;
use crate::queue::op::{Acquit, BATCH_TASKS};
use crate::queue::state::Queue;

impl<T> DistributedTaskQueue<T> {
    /// Tells this handle about attempts that were interrupted even though the process didn't crash, so that
    /// the queue won't suspect their tasks of causing a crash.
    ///
    /// Use this method for attempts that the process lost while it was using another handle. Each entry is a
    /// task ID and an attempt number.
    #[doc(hidden)]
    pub fn note_outlived(&self, attempts: Vec<(Index, u32)>) {
        self.lost.add(attempts);
    }
}

/// The lost attempts that haven't been reported to the queue yet, as pairs of a task ID and an attempt
/// number. Clones share the same list.
#[derive(Clone, Default)]
pub(in crate::queue::handle) struct LostAttempts(Arc<Mutex<Vec<(Index, u32)>>>);

impl LostAttempts {
    fn lock(&self) -> MutexGuard<'_, Vec<(Index, u32)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, attempts: impl IntoIterator<Item = (Index, u32)>) {
        let mut all = self.lock();
        let room = BATCH_TASKS - all.len();
        all.extend(attempts.into_iter().take(room));
    }

    /// Immediately reports the lost attempts to the queue. If the command fails or the future is dropped
    /// before the response arrives, the attempts are kept for the next call.
    pub(super) fn report(&self, queue: &Handle<Queue>) -> impl Future<Output = ()> + Send + use<> {
        let attempts = std::mem::take(&mut *self.lock());
        let report = (!attempts.is_empty()).then(|| {
            (
                queue.command(&Acquit { attempts: attempts.clone() }),
                Unconfirmed { attempts, lost: self.clone() },
            )
        });
        async move {
            let Some((report, mut unconfirmed)) = report else { return };
            if report.await.is_ok() {
                unconfirmed.attempts.clear();
            }
        }
    }
}

/// The attempts in a report that hasn't been confirmed yet. Dropping this value returns them to the list of
/// lost attempts.
struct Unconfirmed {
    attempts: Vec<(Index, u32)>,
    lost: LostAttempts,
}

impl Drop for Unconfirmed {
    fn drop(&mut self) {
        self.lost.add(self.attempts.drain(..));
    }
}
