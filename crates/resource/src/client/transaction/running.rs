//! Runs a transaction's closure, and retries it until an attempt finishes without a conflict.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;

use atomix_protocol::LocalTime;
use atomix_session::Session;

use super::Transaction;
use super::draft::{Draft, SharedDraft};
use super::error::{Part, TransactionError};
use super::reservation::Reservation;
use crate::client::own_writes::ClosureLog;
use crate::client::reservations::{Update, Updates};
use crate::client::retry::pause_after_conflict;
use crate::error::ResourceError;

/// How long to keep retrying a closure, measured from its first conflict. If the closure has to queue behind
/// this client's other closures, the timeout restarts after that wait.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn run<T, E, F>(mut closure: impl FnMut(Transaction) -> F) -> Result<T, E>
where
    E: From<TransactionError>,
    F: Future<Output = Result<T, E>>,
{
    // This function is compiled once per closure, so as much logic as possible lives in `Attempts`.
    let queue = OnceLock::new();
    let mut attempts = Attempts::new(&queue);
    loop {
        let transaction = attempts.begin();
        let attempt = attempts.enter(|| closure(transaction));
        let result = attempts.until_conflict(pin!(attempt)).await;
        let conflict = match (result, attempts.end()) {
            (_, Some(conflict)) => conflict,
            (Some(Err(error)), None) => return Err(error),
            (Some(Ok(value)), None) => match attempts.commit().await {
                Ok(()) => return Ok(value),
                Err(conflict @ TransactionError::Conflict(_)) => conflict,
                Err(error) => return Err(error.into()),
            },
            (None, None) => unreachable!("only a conflict ends an attempt early"),
        };
        attempts.prepare_retry(conflict).await?;
    }
}

/// The queue in which a client's conflicting closures wait their turn, paired with the session that provides
/// the clock.
type Queue = OnceLock<(Arc<Updates>, Arc<dyn Session>)>;

/// The state that one closure keeps across its attempts.
struct Attempts<'a> {
    /// The draft of the running attempt.
    shared: Option<SharedDraft>,
    log: Arc<ClosureLog>,
    queue: &'a Queue,
    /// Set once the closure has reached the front of `queue`. It keeps that position until this is dropped.
    place: Option<Update<'a>>,
    reservation: Reservation,
    conflicts: Conflicts,
    /// Holds the draft while the closure isn't running.
    draft: Draft,
}

impl<'a> Attempts<'a> {
    fn new(queue: &'a Queue) -> Self {
        Attempts {
            shared: None,
            log: Arc::default(),
            queue,
            place: None,
            reservation: Reservation::default(),
            conflicts: Conflicts::default(),
            draft: Draft::default(),
        }
    }

    /// Starts an attempt, and returns the `Transaction` to pass to the closure.
    fn begin(&mut self) -> Transaction {
        let mut draft = std::mem::take(&mut self.draft);
        self.log.begin_attempt(draft.reads.asked_at);
        draft.runner = Some(Waker::noop().clone());
        draft.closure = Arc::downgrade(&self.log);
        Transaction { draft: self.shared.insert(SharedDraft::new(draft)).clone() }
    }

    /// Polls the closure's future to completion. Returns `None` early if a read finds a conflict, in which
    /// case the future is abandoned.
    async fn until_conflict<F: Future>(&mut self, mut attempt: Pin<&mut F>) -> Option<F::Output> {
        poll_fn(move |cx| {
            self.wake_at_conflict(cx.waker());
            match self.enter(|| attempt.as_mut().poll(cx)) {
                Poll::Ready(result) => Poll::Ready(Some(result)),
                Poll::Pending if self.has_conflict() => Poll::Ready(None),
                Poll::Pending => Poll::Pending,
            }
        })
        .await
    }

    /// Runs `code`, which calls the closure or polls its future.
    fn enter<T>(&self, code: impl FnOnce() -> T) -> T {
        self.running().enter(|| self.log.enter(code))
    }

    fn running(&self) -> &SharedDraft {
        self.shared.as_ref().expect("an attempt should have started")
    }

    fn wake_at_conflict(&self, waker: &Waker) {
        self.running().lock().runner = Some(waker.clone());
    }

    fn has_conflict(&self) -> bool {
        matches!(self.running().lock().error, Some(TransactionError::Conflict(_)))
    }

    /// Takes the draft back from the closure. Returns the conflict that one of its reads found, if any.
    fn end(&mut self) -> Option<TransactionError> {
        self.draft = self.running().take();
        self.draft.error.clone().filter(|error| matches!(error, TransactionError::Conflict(_)))
    }

    async fn commit(&mut self) -> Result<(), TransactionError> {
        // Release the snapshot now. If the commit conflicts, the next attempt needs a newer state anyway, and
        // may not start for a long time.
        self.draft.reads.snapshot = None;
        self.reservation.wait_for_reservations(&mut self.draft).await;
        let submitted = self.draft.submit()?;
        self.log.end_attempt();
        self.draft.finish(submitted).await.map(drop)
    }

    /// Waits until the next attempt may start. Returns an error if the closure must not be retried.
    async fn prepare_retry(&mut self, conflict: TransactionError) -> Result<(), TransactionError> {
        self.log.end_attempt();
        self.log.allow_retry(conflict.part())?;
        // After a conflict at commit, queue behind this client's other closures that conflicted on the same
        // key. Otherwise, the total number of attempts would grow quadratically with the number of closures.
        if self.place.is_none()
            && self.draft.reads.is_old
            && let Some((part, session)) = conflict.part().zip(self.draft.targets.clock())
        {
            let path = part.path().unwrap_or_default();
            let (updates, session) = self.queue.get_or_init(|| (Updates::at(&*session, path), session));
            self.reservation.end();
            self.place = Some(updates.begin(session, part.encoded_key()).await);
            self.conflicts = Conflicts::default();
        }
        if !self.conflicts.wait_to_retry(&mut self.draft, &mut self.reservation, conflict.part()).await {
            return Err(last_conflict(conflict, &self.log));
        }
        self.draft = std::mem::take(&mut self.draft).for_next_attempt();
        Ok(())
    }
}

/// Returns the error for a closure that is still conflicting when `RETRY_TIMEOUT` elapses.
fn last_conflict(conflict: TransactionError, log: &ClosureLog) -> TransactionError {
    let Some(part) = conflict.part().filter(|_| log.has_written()) else { return conflict };
    let text = format!(
        "the transaction wrote nothing, because the result of {part} kept changing. However, its closure \
         also writes outside the transaction, and each retry may have repeated those writes. Add them to \
         the transaction with `within`, or move them out of the closure"
    );
    ResourceError::PartlyDone(text.into()).into()
}

/// Tracks one closure's conflicts, in order to pace and limit its retries.
#[derive(Default)]
struct Conflicts {
    first: Option<LocalTime>,
    /// The time when the latest attempt started. `None` for the first attempt, because the transaction
    /// doesn't have a session to use as a clock yet.
    attempted_at: Option<LocalTime>,
    count: u32,
    /// The number of conflicts that were found by a commit rather than by a read.
    commits: u32,
}

impl Conflicts {
    /// Waits until the next attempt may start. Returns `false` if `RETRY_TIMEOUT` has elapsed.
    async fn wait_to_retry(
        &mut self,
        draft: &mut Draft,
        reservation: &mut Reservation,
        part: Option<&Part>,
    ) -> bool {
        let Some(clock) = draft.targets.clock() else { return false };
        let now = clock.now();
        if now.since(*self.first.get_or_insert(now)) >= RETRY_TIMEOUT {
            return false;
        }
        let attempt = self.attempted_at.map_or(Duration::ZERO, |begin| now.since(begin));
        // Pause only if the commit found the conflict and the closure has no reservation. If a read found the
        // conflict, the draft already has fresh replies, and pausing would only let them become stale.
        let is_of_commit = draft.reads.is_old;
        self.count += 1;
        self.commits += u32::from(is_of_commit);
        if !reservation.follow_conflict(draft, part, self.count, attempt).await && is_of_commit {
            pause_after_conflict(&*clock, attempt, self.commits, draft.reads.index.0).await;
        }
        self.attempted_at = Some(clock.now());
        true
    }
}
