//! Lets a handler's submission wait for free space in a full queue.
//!
//! A handler that fails because a queue is full is postponed, and runs again from the top. That costs nothing
//! if it hasn't submitted anything yet. Otherwise, every run would repeat the same first submissions, fill the
//! queue with them, and never get further.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use atomix_resource::{Backoff, Handle};
use futures_util::future::{Either, select};

use super::attempt::{Phase, reaches};
use super::rejections::{self, Rejections};
use crate::queue::error::QueueError;
use crate::queue::state::Queue;

/// The longest wait in a client that has no operation timeout. Handlers that submit to each other's queues
/// could otherwise wait forever.
const DEFAULT_LIMIT: Duration = Duration::from_secs(30);

/// Records that the current handler, if there is one, has submitted something.
pub(in crate::queue::handle) fn note_submission() {
    if let Some(attempt) = rejections::current() {
        attempt.has_submitted.store(true, Relaxed);
    }
}

/// Immediately calls `submit`. If the caller is a handler that should wait for free space, calls it again for
/// as long as it fails with [`QueueError::Full`].
pub(in crate::queue::handle) fn with_room<T, F, S>(
    queue: &Handle<Queue>,
    submit: S,
) -> impl Future<Output = Result<T, QueueError>> + Send + use<T, F, S>
where
    T: Send,
    F: Future<Output = Result<T, QueueError>> + Send,
    S: Fn(&Handle<Queue>) -> F + Send,
{
    let first = submit(queue);
    match rejections::current() {
        None => Either::Left(first),
        Some(attempt) => Either::Right(Box::pin(repeat(attempt, queue.clone(), first, submit))),
    }
}

async fn repeat<T, F: Future<Output = Result<T, QueueError>>>(
    attempt: Arc<Rejections>,
    queue: Handle<Queue>,
    first: F,
    submit: impl Fn(&Handle<Queue>) -> F,
) -> Result<T, QueueError> {
    let mut result = first.await;
    let mut deadline = None;
    let mut backoff = Backoff::default();
    // The handler's own queue may have no other worker, so nothing might ever free space there.
    while matches!(result, Err(QueueError::Full))
        && attempt.has_submitted.load(Relaxed)
        && attempt.queue != queue.path()
        && attempt.oversized().is_none()
    {
        let session = queue.session();
        let limit = session.operation_timeout().unwrap_or(DEFAULT_LIMIT);
        let deadline = *deadline.get_or_insert(session.now() + limit);
        let stopping = Box::pin(reaches(attempt.phase.clone(), Phase::Stopping));
        let give_up = select(stopping, session.sleep_until(deadline));
        if let Either::Left(_) = select(give_up, Box::pin(backoff.pause(&**session))).await {
            break;
        }
        let next = submit(&queue);
        result = next.await;
    }
    if result.is_ok() {
        attempt.has_submitted.store(true, Relaxed);
    }
    result
}
