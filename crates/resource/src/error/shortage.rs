//! Detects errors that were caused by a full quota, disk or queue.

use std::error::Error;
use std::iter::successors;

use atomix_session::NotDone;

/// The `source` of an error that was caused by a full queue.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the queue is full")]
pub struct FullQueue;

/// What was full when a write was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exhausted {
    /// A queue has reached its capacity.
    Queue,
    /// The servers' disks are full.
    Disks,
    /// The cluster's state has reached its quota.
    Quota,
}

impl Exhausted {
    /// Returns what was full, according to `error` or one of its sources.
    #[must_use]
    pub fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        // Limit the depth, because a faulty error could be its own source.
        let mut chain = successors(Some(error), |error| (*error).source()).take(16);
        chain.find_map(|error| match error.downcast_ref() {
            Some(NotDone::Full) => Some(Exhausted::Disks),
            Some(NotDone::OverQuota) => Some(Exhausted::Quota),
            _ => error.is::<FullQueue>().then_some(Exhausted::Queue),
        })
    }

    /// Returns the error that [`Exhausted::of`] finds in a chain of sources.
    pub(super) fn as_source(self) -> &'static (dyn Error + 'static) {
        match self {
            Exhausted::Queue => &FullQueue,
            Exhausted::Disks => &NotDone::Full,
            Exhausted::Quota => &NotDone::OverQuota,
        }
    }
}

/// Returns `true` if `error` or one of its sources reports that a write was rejected because a quota, disk or
/// queue is full.
///
/// Workers use this function to classify the errors that handlers return.
#[must_use]
pub fn is_shortage(error: &(dyn Error + 'static)) -> bool {
    Exhausted::of(error).is_some()
}
