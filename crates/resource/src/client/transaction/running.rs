//! Runs on clients: the attempts at a closure, until one has no conflict.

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
use super::turn::Turn;
use crate::client::own_writes::ClosureLog;
use crate::client::retry::pause_after_conflict;
use crate::client::turns::{Update, Updates};
use crate::error::ResourceError;

/// Time after which no further attempt begins. It counts from the first conflict, or from the end of the wait
/// behind the client's other closures.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn run<T, E, F>(mut closure: impl FnMut(Transaction) -> F) -> Result<T, E>
where
    E: From<TransactionError>,
    F: Future<Output = Result<T, E>>,
{
    // Programs compile this function once for each closure. So all other steps are in `Attempts`.
    let queue = OnceLock::new();
    let mut attempts = Attempts::new(&queue);
    loop {
        let transaction = attempts.begin();
        let attempt = attempts.log.enter(|| closure(transaction));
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

/// The line in which the closures of a client wait for each other, and the session that is its clock.
type Queue = OnceLock<(Arc<Updates>, Arc<dyn Session>)>;

/// The state of one closure between its attempts.
struct Attempts<'a> {
    /// The draft of the running attempt.
    shared: Option<SharedDraft>,
    log: Arc<ClosureLog>,
    queue: &'a Queue,
    /// The first place in that line, once the closure has it.
    place: Option<Update<'a>>,
    turn: Turn,
    conflicts: Conflicts,
    /// The draft, while no attempt runs.
    draft: Draft,
}

impl<'a> Attempts<'a> {
    fn new(queue: &'a Queue) -> Self {
        Attempts {
            shared: None,
            log: Arc::default(),
            queue,
            place: None,
            turn: Turn::default(),
            conflicts: Conflicts::default(),
            draft: Draft::default(),
        }
    }

    /// Begins an attempt, and returns the argument of its closure.
    fn begin(&mut self) -> Transaction {
        let mut draft = std::mem::take(&mut self.draft);
        self.log.begin_attempt(draft.reads.asked_at);
        draft.runner = Some(Waker::noop().clone());
        draft.closure = Arc::downgrade(&self.log);
        Transaction { draft: self.shared.insert(SharedDraft::new(draft)).clone() }
    }

    /// Runs an attempt. `None` if a read has found a conflict, so that the caller drops the attempt.
    async fn until_conflict<F: Future>(&mut self, mut attempt: Pin<&mut F>) -> Option<F::Output> {
        poll_fn(move |cx| {
            self.wake_at_conflict(cx.waker());
            match self.log.enter(|| attempt.as_mut().poll(cx)) {
                Poll::Ready(result) => Poll::Ready(Some(result)),
                Poll::Pending if self.has_conflict() => Poll::Ready(None),
                Poll::Pending => Poll::Pending,
            }
        })
        .await
    }

    fn running(&self) -> &SharedDraft {
        self.shared.as_ref().expect("an attempt has begun")
    }

    fn wake_at_conflict(&self, waker: &Waker) {
        self.running().lock().runner = Some(waker.clone());
    }

    fn has_conflict(&self) -> bool {
        matches!(self.running().lock().error, Some(TransactionError::Conflict(_)))
    }

    /// Takes the draft back from the attempt. Returns the conflict that one of its reads has found.
    fn end(&mut self) -> Option<TransactionError> {
        self.draft = self.running().take();
        self.draft.error.clone().filter(|error| matches!(error, TransactionError::Conflict(_)))
    }

    async fn commit(&mut self) -> Result<(), TransactionError> {
        // No later attempt can use the snapshot, and the wait for one may be long.
        self.draft.reads.snapshot = None;
        self.turn.wait_for_reservations(&mut self.draft).await;
        let submitted = self.draft.submit()?;
        self.log.end_attempt();
        self.draft.finish(submitted).await.map(drop)
    }

    /// Waits until the next attempt may begin. Fails if none may follow.
    async fn prepare_retry(&mut self, conflict: TransactionError) -> Result<(), TransactionError> {
        self.log.end_attempt();
        self.log.allow_retry(conflict.part())?;
        // Closures of one client that collide wait for each other. Otherwise their attempts would grow with
        // the square of their number.
        if self.place.is_none()
            && self.draft.reads.is_old
            && let Some((part, session)) = conflict.part().zip(self.draft.targets.clock())
        {
            let path = part.path().unwrap_or_default();
            let (updates, session) = self.queue.get_or_init(|| (Updates::at(&*session, path), session));
            self.turn.end();
            self.place = Some(updates.begin(session, part.encoded_key()).await);
            self.conflicts = Conflicts::default();
        }
        if !self.conflicts.wait_to_retry(&mut self.draft, &mut self.turn, conflict.part()).await {
            return Err(last_conflict(conflict, &self.log));
        }
        self.draft = std::mem::take(&mut self.draft).for_next_attempt();
        Ok(())
    }
}

/// Returns the error of a closure whose time for attempts is over.
fn last_conflict(conflict: TransactionError, log: &ClosureLog) -> TransactionError {
    let Some(part) = conflict.part().filter(|_| log.has_written()) else { return conflict };
    let text = format!(
        "the transaction wrote nothing, because the result of {part} kept changing. However, its closure \
         also writes outside the transaction, and each retry may have repeated those writes. Add them to \
         the transaction with `within`, or move them out of the closure"
    );
    ResourceError::PartlyDone(text).into()
}

/// The conflicts of one closure so far.
#[derive(Default)]
struct Conflicts {
    first: Option<LocalTime>,
    /// When the last attempt began. `None` for the first one, which has no session at its beginning.
    attempted_at: Option<LocalTime>,
    count: u32,
    /// Number of commits that have had a conflict.
    commits: u32,
}

impl Conflicts {
    /// Waits until the next attempt may begin. Returns `false` if the time for attempts is over.
    async fn wait_to_retry(&mut self, draft: &mut Draft, turn: &mut Turn, part: Option<&Part>) -> bool {
        let Some(clock) = draft.targets.clock() else { return false };
        let now = clock.now();
        if now.since(*self.first.get_or_insert(now)) >= RETRY_TIMEOUT {
            return false;
        }
        let attempt = self.attempted_at.map_or(Duration::ZERO, |begin| now.since(begin));
        // After a conflict of a read, the draft has the new replies. A pause would only make them old.
        let is_of_commit = draft.reads.is_old;
        self.count += 1;
        self.commits += u32::from(is_of_commit);
        if !turn.follow_conflict(draft, part, self.count, attempt).await && is_of_commit {
            pause_after_conflict(&*clock, attempt, self.commits, draft.reads.index.0).await;
        }
        self.attempted_at = Some(clock.now());
        true
    }
}
