//! Runs on clients: the attempts at a closure, until one has no conflict.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;

use atomix_protocol::LocalTime;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

use super::Transaction;
use super::draft::{Draft, SharedDraft};
use super::error::TransactionError;
use crate::error::ResourceError;
use crate::own_writes::ClosureLog;
use crate::turns::Updates;

/// Time after which no further attempt begins. It counts from the first conflict, or from the first turn.
const PATIENCE: Duration = Duration::from_secs(30);
/// Longest pause between two attempts.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Most times that the pause doubles.
const MOST_DOUBLINGS: u32 = 8;

pub(super) async fn run<T, E, F>(mut closure: impl FnMut(Transaction) -> F) -> Result<T, E>
where
    E: From<TransactionError>,
    F: Future<Output = Result<T, E>>,
{
    let mut draft = Draft::default();
    let mut conflicts = Conflicts::default();
    let queue = OnceLock::new();
    let mut turn = None;
    let log = Arc::<ClosureLog>::default();
    loop {
        log.begin_attempt(draft.reads.asked_at);
        draft.runner = Some(Waker::noop().clone());
        draft.closure = Arc::downgrade(&log);
        let shared = SharedDraft::new(draft);
        let attempt = log.enter(|| closure(Transaction { draft: shared.clone() }));
        let result = until_conflict(&shared, &log, attempt).await;
        draft = shared.take();
        let error = match (result, draft.error.clone()) {
            (_, Some(conflict @ TransactionError::Conflict(_))) => conflict,
            (Some(Err(error)), _) => return Err(error),
            (Some(Ok(value)), _) => {
                let submitted = draft.submit()?;
                log.end_attempt();
                match draft.finish(submitted).await {
                    Ok(_) => return Ok(value),
                    Err(conflict @ TransactionError::Conflict(_)) => conflict,
                    Err(error) => return Err(error.into()),
                }
            }
            (None, _) => unreachable!("only a conflict ends an attempt early"),
        };
        log.end_attempt();
        log.allow_retry(error.part()).map_err(TransactionError::from)?;
        // Closures of one client that collide wait for each other. Otherwise their attempts would grow with
        // the square of their number.
        if turn.is_none()
            && draft.reads.is_old
            && let Some((part, session)) = error.part().zip(draft.targets.clock())
        {
            let path = part.path().unwrap_or_default();
            let (updates, session) = queue.get_or_init(|| (Updates::at(&*session, path), session));
            turn = Some(updates.begin(session, part.encoded_key()).await);
            conflicts = Conflicts::default();
        }
        if !conflicts.outlast(&mut draft).await {
            return Err(last_conflict(error, &log).into());
        }
        draft = draft.for_next_attempt();
    }
}

/// Returns the error of a closure whose time for attempts is over.
fn last_conflict(conflict: TransactionError, log: &ClosureLog) -> TransactionError {
    let Some(part) = conflict.part().filter(|_| log.has_written()) else { return conflict };
    let text = format!(
        "the transaction has written nothing, because the result of {part} kept changing; but each run of \
         its closure may have repeated its writes outside the transaction; make them a part of the \
         transaction with `within`, or move them out of the closure"
    );
    ResourceError::PartlyDone(text).into()
}

/// Runs an attempt. `None` if a read has found a conflict, which drops the attempt.
async fn until_conflict<F: Future>(
    draft: &SharedDraft,
    log: &Arc<ClosureLog>,
    attempt: F,
) -> Option<F::Output> {
    let mut attempt = pin!(attempt);
    poll_fn(|cx| {
        draft.lock().runner = Some(cx.waker().clone());
        match log.enter(|| attempt.as_mut().poll(cx)) {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending if matches!(draft.lock().error, Some(TransactionError::Conflict(_))) => {
                Poll::Ready(None)
            }
            Poll::Pending => Poll::Pending,
        }
    })
    .await
}

/// The conflicts of one closure so far.
#[derive(Default)]
struct Conflicts {
    first: Option<LocalTime>,
    /// When the last attempt began. `None` for the first one, which has no session at its beginning.
    attempted_at: Option<LocalTime>,
    /// Number of commits that have had a conflict.
    commits: u32,
}

impl Conflicts {
    /// Waits until the next attempt may begin. Returns `false` if the time for attempts is over.
    async fn outlast(&mut self, draft: &mut Draft) -> bool {
        let Some(clock) = draft.targets.clock() else { return false };
        let now = clock.now();
        if now.since(*self.first.get_or_insert(now)) >= PATIENCE {
            return false;
        }
        // After a conflict of a read, the draft has the new replies. A pause would only make them old.
        if draft.reads.is_old {
            self.commits += 1;
            let attempt = self.attempted_at.map_or(Duration::ZERO, |begin| now.since(begin));
            let window = attempt.saturating_mul(1 << self.commits.min(MOST_DOUBLINGS)).min(LONGEST_PAUSE);
            // Attempts that have collided must pause for different times. Each commit has an index of its
            // own.
            let share = Xoshiro256PlusPlus::seed_from_u64(draft.reads.index.0).next_u32();
            if !window.is_zero() {
                clock.sleep_until(now + window * share / u32::MAX).await;
            }
        }
        self.attempted_at = Some(clock.now());
        true
    }
}
