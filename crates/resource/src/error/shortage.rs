//! Detects errors that were caused by a full quota, disk or queue.

use std::error::Error;
use std::iter::successors;

use atomix_session::NotDone;

use super::cause::Cause;

/// The `source` of an error that was caused by a full queue.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the queue is full")]
pub struct FullQueue;

/// Returns `true` if `error` or one of its sources reports that a write was rejected because a quota, disk or
/// queue is full.
///
/// Workers use this function to classify the errors that handlers return.
#[must_use]
pub fn is_shortage(error: &(dyn Error + 'static)) -> bool {
    // Limit the depth, because a faulty error could be its own source.
    successors(Some(error), |error| (*error).source()).take(16).any(|error| {
        error.is::<FullQueue>()
            || matches!(error.downcast_ref::<NotDone>(), Some(NotDone::Full | NotDone::OverQuota))
    })
}

/// Returns the full quota, disk or queue that `text` reports, if any. `text` must be the complete message of
/// an Atomix error.
///
/// Some error variants store only the message of the Atomix error that caused them, and can't be changed
/// because they are already released. They use this function to implement `source`.
#[must_use]
pub fn named_in(text: &str) -> Option<&'static (dyn Error + 'static)> {
    Cause::of_message(text)?.shortage()
}
