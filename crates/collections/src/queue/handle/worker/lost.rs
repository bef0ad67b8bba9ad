//! The attempts that this process has lost with its session, and has outlived.
//!
//! The queue sees only that a session has ended. It would take two outages for two crashes, and suspect the tasks.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use atomix_resource::{Handle, Index, ResourceError};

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

/// The attempts that the queue has not been told of, each with the id of its task. Clones share them.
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

    /// Immediately tells the queue. The attempts stay for a later call, unless the future gets the reply.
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
            // Servers up to 0.1.2 lack the command, so a retry would not help.
            if matches!(report.await, Ok(_) | Err(ResourceError::NotUnderstood { .. })) {
                unconfirmed.attempts.clear();
            }
        }
    }
}

/// Attempts of a report that is in progress. Dropping them puts them back.
struct Unconfirmed {
    attempts: Vec<(Index, u32)>,
    lost: LostAttempts,
}

impl Drop for Unconfirmed {
    fn drop(&mut self) {
        self.lost.add(self.attempts.drain(..));
    }
}
