//! Finds a full quota, disk or queue among the sources of an error.

use std::error::Error;
use std::iter::successors;

use atomix_session::NotDone;

/// The source of an error that a full queue has caused.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the queue is full")]
pub struct FullQueue;

/// Returns whether an error of a handler says that a full quota, disk or queue has refused a write.
#[must_use]
pub fn is_shortage(error: &(dyn Error + 'static)) -> bool {
    // A faulty error could be its own source.
    successors(Some(error), |error| (*error).source()).take(16).any(|error| {
        error.is::<FullQueue>()
            || matches!(error.downcast_ref::<NotDone>(), Some(NotDone::Full | NotDone::OverQuota))
    })
}

/// Returns the source for a released variant that keeps only the text of one of Atomix's errors.
#[must_use]
pub fn named_in(text: &str) -> Option<&'static (dyn Error + 'static)> {
    let causes: [&'static (dyn Error + 'static); 3] = [&FullQueue, &NotDone::Full, &NotDone::OverQuota];
    // A program's own resource has worded what follows `refused`.
    causes.into_iter().find(|cause| !text.starts_with("refused: ") && text.contains(&cause.to_string()))
}
