//! The figures that a queue provides for metrics: how its attempts ended, and how long tasks waited.

use std::fmt;

use atomix_resource::{Answer, ClusterTime, QueryContext};

use super::Queue;
use super::task::Task;
use crate::queue::op::Waited;
use crate::queue::settings::milliseconds;

/// What has happened in a queue since this server created it or loaded it from a snapshot.
///
/// Snapshots don't include the counts, so they differ between servers and must never affect a decision.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    pub(super) completed: u64,
    /// The number of times a task used up an attempt without being completed.
    pub(super) failed: u64,
    pub(super) dead_lettered: u64,
    /// The number of tasks that were canceled, aborted or cleared.
    pub(super) canceled: u64,
}

/// Prints no counts, so that equal states have the same output.
impl fmt::Debug for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tally").finish_non_exhaustive()
    }
}

/// Returns how many milliseconds a task had been due when it was delivered. Returns `None` for an item that
/// has no timestamps, because it was added before the queue was extended.
pub(super) fn waited_ms(task: &Task, delivered: ClusterTime) -> Option<u64> {
    task.details.added.map(|_| milliseconds(delivered.since(task.details.due)))
}

impl Answer<Waited> for Queue {
    fn answer(&self, _: &QueryContext, Waited { token }: Waited) -> Option<u64> {
        let grant = self.grants.get(self.tokens.get(&token)?)?;
        waited_ms(self.in_hand.get(&grant.task)?, grant.lease?.since)
    }
}
