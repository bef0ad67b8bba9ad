//! Lets a handler's submission wait for free space in a full queue.
//!
//! A handler that fails because a queue is full is postponed, and runs again from the top. That costs nothing
//! if it hasn't submitted anything yet. Otherwise, every run would repeat the same first submissions, fill
//! the queue with them, and never get further.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Duration;

use atomix_resource::{Backoff, Handle, LocalTime};
use futures_util::future::{Either, select};
use tokio::sync::watch;

use super::attempt::{Phase, reaches};
use super::rejections::{self, Rejections};
use crate::queue::QueueSettings;
use crate::queue::error::QueueError;
use crate::queue::handle::tasks::status;
use crate::queue::state::Queue;

/// The longest wait in a client that has no operation timeout. Handlers that submit to each other's queues
/// could otherwise wait forever.
const DEFAULT_LIMIT: Duration = Duration::from_secs(30);

/// The facts about an attempt that decide whether its submissions wait, and for how long.
pub(super) struct Waiting {
    /// The queue that the attempt's own task is in.
    pub(super) queue: Handle<Queue>,
    phase: Option<watch::Receiver<Phase>>,
    began: LocalTime,
    /// The local time until which the handler's extensions safely cover the visibility timeout.
    extended_until: AtomicU64,
    has_submitted: AtomicBool,
    /// The number of submissions without a result. Those that wait for an outcome may already have added a
    /// task.
    pending: AtomicUsize,
}

/// Returns the part of a timeout that a handler may spend before it stops waiting. The rest lets it report
/// the full queue in time, so that its task is postponed instead of using up an attempt.
fn usable(timeout: Duration) -> Duration {
    timeout - timeout / 4
}

impl Waiting {
    pub(super) fn new(queue: Handle<Queue>, phase: Option<watch::Receiver<Phase>>) -> Self {
        let began = queue.session().now();
        Waiting {
            queue,
            phase,
            began,
            extended_until: 0.into(),
            has_submitted: false.into(),
            pending: 0.into(),
        }
    }

    pub(super) fn note_extension(&self, by: Duration) {
        self.extended_until.fetch_max((self.queue.session().now() + usable(by)).0, Relaxed);
    }

    /// Returns how long the attempt can still wait without timing out, or zero if that can't be determined.
    async fn time_left(&self) -> Duration {
        let Ok(found) = status(&self.queue).await else { return Duration::ZERO };
        let settings = QueueSettings::from(found.settings);
        let end = |timeout| self.began + usable(timeout);
        let extended = LocalTime(self.extended_until.load(Relaxed));
        let by_patience = settings.get_patience().map(|patience| end(patience).max(extended));
        let earliest = settings.get_time_limit().map(end).into_iter().chain(by_patience).min();
        earliest.map_or(Duration::MAX, |end| end.since(self.queue.session().now()))
    }
}

/// Records that the current handler, if there is one, has submitted something.
pub(in crate::queue::handle) fn note_submission() {
    if let Some(attempt) = rejections::current() {
        attempt.waiting.has_submitted.store(true, Relaxed);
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
    // `submit` may use a handle that all clones of the queue share.
    if let Err(error) = queue.check_owners() {
        return Either::Left(Either::Left(ready(Err(error.into()))));
    }
    let first = submit(queue);
    match rejections::current() {
        None => Either::Left(Either::Right(first)),
        Some(attempt) => {
            let follows_another = attempt.waiting.pending.fetch_add(1, Relaxed) > 0;
            Either::Right(Box::pin(repeat(attempt, follows_another, queue.clone(), first, submit)))
        }
    }
}

async fn repeat<T, F: Future<Output = Result<T, QueueError>>>(
    attempt: Arc<Rejections>,
    follows_another: bool,
    queue: Handle<Queue>,
    first: F,
    submit: impl Fn(&Handle<Queue>) -> F,
) -> Result<T, QueueError> {
    let waiting = &attempt.waiting;
    let mut result = first.await;
    let mut deadline = None;
    let mut backoff = Backoff::default();
    // The handler's own queue may have no other worker, so nothing might ever free space there.
    while matches!(result, Err(QueueError::Full))
        && (follows_another || waiting.has_submitted.load(Relaxed))
        && waiting.queue.path() != queue.path()
        && attempt.oversized().is_none()
    {
        let session = queue.session();
        let end = match deadline {
            Some(end) => end,
            None => {
                let left = waiting.time_left().await;
                *deadline
                    .insert(session.now() + left.min(session.operation_timeout().unwrap_or(DEFAULT_LIMIT)))
            }
        };
        let stopping = Box::pin(reaches(waiting.phase.clone(), Phase::Stopping));
        let give_up = select(stopping, session.sleep_until(end));
        if let Either::Left(_) = select(give_up, Box::pin(backoff.pause(&**session))).await {
            break;
        }
        let next = submit(&queue);
        result = next.await;
    }
    waiting.has_submitted.fetch_or(result.is_ok(), Relaxed);
    waiting.pending.fetch_sub(1, Relaxed);
    result
}
