//! The lifecycle of a worker's claim: requesting a task, running a handler while the claim is valid, and
//! reporting the result.

use std::any::type_name;
use std::future::ready;
use std::panic::{Location, catch_unwind};
use std::pin::pin;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use atomix_resource::encoding::decode_value;
use atomix_resource::generated::Outline;
use atomix_resource::grant::{Denied, Hold, Loss, Requests, Wait};
use atomix_resource::shortage::Exhausted;
use atomix_resource::{Backoff, Call, HeldBack, LocalTime, ResourceError};
use futures_util::future::{BoxFuture, Either, select};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tracing::Instrument;

use super::attempt::{Attempt, Inner, Phase};
use super::calling::unless_panic;
use super::failure::Failure;
use super::lost::LostAttempts;
use super::measuring::{Ending, Measurement};
use super::rejections::Rejections;
use super::requesting::Request;
use super::room::Waiting;
use super::shortage::Shortage;
use super::storing::store;
use super::undoing::EncodedResult;
use crate::queue::error::QueueError;
use crate::queue::handle::tasks::DistributedTaskQueue;
use crate::queue::handle::within::Completion;
use crate::queue::op::{Complete, Done, Dropped, Fail, Given, Leave, Reader, Retry, Returned};
use crate::queue::settings::milliseconds;
use crate::queue::state::Queue;

/// A task that the queue delivered to this client. Dropping the claim returns the task to the queue, which
/// counts as an interruption.
pub(super) struct TaskClaim {
    pub(super) hold: Hold,
    pub(super) attempt: Attempt,
    pub(super) measurement: Measurement,
    lost: LostAttempts,
    shortage: Shortage,
}

/// A pending report of an attempt's result. It resolves to whether this client still owned the task.
pub(super) type Report = BoxFuture<'static, Result<bool, QueueError>>;

/// Describes the code that is claiming tasks.
#[derive(Clone)]
pub(super) struct Claimant {
    /// The source location of the application's call, which identifies the claim in logs and errors.
    pub(super) location: &'static Location<'static>,
    pub(super) phase: Option<watch::Receiver<Phase>>,
    /// Whether the code has an undo handler.
    pub(super) undoes: bool,
}

impl<T: DeserializeOwned> DistributedTaskQueue<T> {
    /// Immediately requests a task. First reports any attempts that were interrupted when an earlier session
    /// was lost.
    pub(super) fn claim(
        &self,
        claimant: &Claimant,
        wait: Wait,
        until: Option<LocalTime>,
    ) -> impl Future<Output = Result<TaskClaim, Denied>> + Send + use<T> {
        let queue = self.requests().clone();
        let phase = claimant.phase.clone();
        let reader = self.reader.get().copied().unwrap_or(Reader::ANY);
        let (lost, shortage) = (self.lost.clone(), self.shortage.clone());
        let acquittal = lost.report(queue.handle());
        let Claimant { location, undoes, .. } = *claimant;
        let upgrade = self.upgrade.clone();
        let request = Request { queue: queue.clone(), upgrade, location, reader, undoes, wait, until };
        let request = self.handle().check_owners().map(|()| request.send());
        async move {
            let request = request?;
            // Stop waiting for the report of lost attempts once the request has a result, because the report
            // has no timeout.
            let answer = match select(pin!(acquittal), pin!(request)).await {
                Either::Left(((), request)) => request.await,
                Either::Right((answer, _)) => answer,
            };
            let (hold, Given::Item(item)) = answer? else {
                return Err(ResourceError::Undecodable.into());
            };
            let (ticket, tail) =
                postcard::take_from_bytes(&item.value).map_err(|_| ResourceError::Undecodable)?;
            let (extras, tail) = postcard::take_from_bytes(tail).unwrap_or_default();
            let is_undo = postcard::from_bytes(tail).is_ok_and(|(_, is_undo): (u64, bool)| is_undo);
            let present = queue.handle().pinned();
            if !Arc::ptr_eq(present.session(), hold.session()) {
                return Err(queue.handle().session_ended().into());
            }
            let rejections = Rejections::new(Waiting::new(present.clone(), phase.clone()));
            let inner = Inner {
                queue: present,
                request: hold.request(),
                hold: hold.downgrade(),
                number: item.attempts,
                ticket,
                extras,
                waited: postcard::from_bytes(tail).ok().map(Duration::from_millis).filter(|_| !is_undo),
                is_undo,
                steps: AtomicU64::new(0),
                rejections,
                phase,
                completion: Completion::default(),
                spawned: OnceLock::new(),
            };
            let attempt = Attempt(Arc::new(inner));
            Ok(TaskClaim { hold, measurement: Measurement::start(&attempt), attempt, lost, shortage })
        }
    }

    /// Waits for a task, retrying the request until it succeeds or fails permanently.
    pub(super) async fn next_claim(&self, claimant: &Claimant) -> Result<TaskClaim, QueueError> {
        persist(self.requests(), || self.claim(claimant, Wait::Forever, None)).await
    }

    /// Decodes a claimed task. If decoding fails, the returned failure tells the queue to leave the task for
    /// a worker that can decode it.
    pub(super) fn decode(&self, attempt: &Attempt) -> Result<T, Failure> {
        decode_value(&attempt.0.ticket.value).map_err(|reason| Failure {
            retry: Retry::Unreadable(*self.reader.get_or_init(reader_of::<T>)),
            ..Failure::new(format_args!("a worker can't decode the task as `{}`: {reason}", type_name::<T>()))
        })
    }
}

/// Returns a hash of a type's name, fields and variants. If two types have the same hash, the only
/// consequence is a longer wait for tasks that just one of them can decode.
fn reader_of<T: DeserializeOwned>() -> Reader {
    // Building the outline runs the application's `Deserialize` code on made-up values, so it may panic.
    let outline = catch_unwind(|| Outline::default().with::<T>().lines()).unwrap_or_default();
    let bytes = type_name::<T>().bytes().chain(outline.bytes());
    Reader(bytes.fold(0u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into())).max(1))
}

/// Retries a request after transient errors and session recoveries, until it succeeds or fails permanently.
pub(in crate::queue::handle) async fn persist<G, F>(
    queue: &Requests<Queue>,
    mut request: impl FnMut() -> F,
) -> Result<G, QueueError>
where
    F: Future<Output = Result<G, Denied>>,
{
    let mut backoff = Backoff::default();
    loop {
        let denied = match request().await {
            Ok(granted) => return Ok(granted),
            Err(denied) => denied,
        };
        queue.wait_to_retry(denied, &mut backoff).await?;
    }
}

/// Runs a handler for as long as this client holds its task. Returns `None` if the handler was dropped
/// because the task was lost.
///
/// A handler that finished keeps its result, even if the grant lapsed during its last poll. The queue then
/// decides whether to accept the report. Without a report, the finished task would certainly run again.
pub(super) async fn run_handler<F: Future>(hold: &Hold, handler: F) -> Option<F::Output> {
    let mut result = None;
    // Catch panics here as well, because the handler's destructors can panic.
    let _ = unless_panic(hold.run(async { result = Some(handler.await) })).await;
    result
}

impl TaskClaim {
    /// Runs a handler while this client owns the task, and submits the report of its result. Returns `None`
    /// if the handler was dropped because the task was lost.
    pub(super) async fn run(
        mut self,
        handler: impl Future<Output = Result<Option<EncodedResult>, Failure>> + Unpin,
    ) -> Option<(Report, HeldBack)> {
        let handler = handler.instrument(self.measurement.span.clone());
        let handler = self.attempt.0.rejections.clone().watch(handler);
        let handling = async {
            match select(pin!(unless_panic(handler)), pin!(self.attempt.reaches(Phase::Cancelling))).await {
                Either::Left((result, _)) => Some(result.flatten()),
                Either::Right(_) => None,
            }
        };
        let Some(result) = run_handler(&self.hold, handling).await else {
            self.measurement.end(Ending::Lost);
            self.note_if_lost();
            let queue = self.attempt.0.queue.path();
            let task = self.attempt.id().0;
            tracing::warn!(
                queue,
                task,
                attempt = self.attempt.number(),
                "canceled the task's handler because the worker no longer holds the task"
            );
            self.leave_once_stopped();
            return None;
        };
        if result.is_none() {
            self.hold.note_canceled();
        }
        Some(HeldBack::collect(|| match result {
            Some(result) => self.report(result),
            None if self.is_single_attempt() => self
                .report(Err(Failure::new("the task's only attempt was canceled because the worker stopped"))),
            None => self.give_back(),
        }))
    }

    /// Gives up a lost task. If the task was aborted, this lets its group continue, so it must not happen
    /// while a spawned handler is still running on another thread.
    fn leave_once_stopped(self) {
        let Inner { queue, request, spawned, .. } = &*self.attempt.0;
        if self.hold.loss() == Some(Loss::Withdrawn)
            && let Some(handler) = spawned.get().and_then(Weak::upgrade)
        {
            handler.leave_when_dropped(queue.clone(), *request);
            self.hold.ended();
        }
    }

    /// Records the attempt as lost if its session ended or may have ended. We later report this to the queue,
    /// so that it doesn't mistake the lost session for a crash.
    pub(super) fn note_if_lost(&self) {
        if matches!(self.hold.loss(), Some(Loss::Lapsed | Loss::SessionEnded(_))) {
            self.lost.add([(self.attempt.id(), self.attempt.number())]);
        }
    }

    /// Immediately reports the attempt's result, unless a transaction already completed the task.
    pub(super) fn report(mut self, result: Result<Option<EncodedResult>, Failure>) -> Report {
        let Inner { queue, request, completion, .. } = &*self.attempt.0;
        if result.is_ok() {
            self.shortage.note_success(self.attempt.id());
        }
        if completion.is_done() {
            self.hold.ended();
            return Box::pin(ready(Ok(true)));
        }
        let call = match result {
            Ok(Some(result)) => return self.complete(result),
            Ok(None) => {
                self.measurement.end(Ending::Done);
                queue.reserved().command(&Done { request: *request })
            }
            Err(failure) => {
                let fail = self.failing(failure);
                self.measurement.end(Ending::of(fail.retry));
                queue.reserved().command(&fail)
            }
        };
        self.end_with(call)
    }

    /// Immediately completes the task with a result. If the cluster rejects that, completes it without one.
    fn complete(mut self, result: EncodedResult) -> Report {
        self.measurement.end(Ending::Done);
        self.note_if_lost();
        let request = self.attempt.0.request;
        if let Err(dropped) = &result {
            self.warn_of(*dropped);
        }
        let call = store(&self.attempt.0.queue, Complete { request, result });
        Box::pin(async move {
            let has_counted = match call.await {
                Err(error) if error.is_not_done() => {
                    let queue = self.attempt.0.queue.reserved();
                    let call = match Dropped::of(&error).inspect(|dropped| self.warn_of(*dropped)) {
                        Some(dropped) => queue.command(&Complete { request, result: Err(dropped) }),
                        None => queue.command(&Done { request }),
                    };
                    call.await?.1
                }
                reply => reply?,
            };
            self.hold.ended();
            Ok(has_counted)
        })
    }

    fn warn_of(&self, dropped: Dropped) {
        let (queue, task) = (self.attempt.0.queue.path(), self.attempt.id().0);
        tracing::warn!(queue, task, task_text = %task, "completing a task without its result, because {dropped}");
    }

    /// Immediately returns the task to the queue, without using up an attempt.
    pub(super) fn give_back(mut self) -> Report {
        self.measurement.end(Ending::Canceled);
        let Inner { queue, request, .. } = &*self.attempt.0;
        let call = queue.reserved().command(&Leave { request: *request, because: Returned::Cancelled });
        self.end_with(call)
    }

    /// Logs a failure, and returns the command that reports it. A failure that was caused by a full queue,
    /// quota or disk normally becomes a postponement.
    pub(super) fn failing(&self, mut failure: Failure) -> Fail {
        if failure.exhausted == Some(Exhausted::Queue)
            && let Some(oversized) = self.attempt.0.rejections.oversized()
        {
            failure = Failure::new(format_args!("{failure}: {oversized}"));
        }
        let Failure { text, mut retry, exhausted } = failure;
        let queue = self.attempt.0.queue.path();
        let task = self.attempt.id().0;
        let attempt = self.attempt.number();
        if !matches!(retry, Retry::Postponed(_)) {
            // Log the ID as text too, because a JSON parser may round a large number.
            tracing::warn!(queue, task, attempt, error = text, task_text = %task, "a task attempt failed");
        }
        if exhausted.is_some() && !self.is_single_attempt() {
            let delay = self.shortage.note_failure(self.attempt.id(), self.hold.session().now());
            retry = Retry::Postponed(milliseconds(delay));
            if let Some(times) = self.shortage.count_postponement(self.attempt.id()) {
                tracing::warn!(
                    queue,
                    task,
                    times,
                    error = text,
                    task_text = %task,
                    "a task keeps being postponed because a queue, quota or disk is full, and every run repeats \
                     its handler's earlier writes; free some space, or have the handler save its progress in \
                     the same transaction as each batch of writes"
                );
            }
        }
        Fail { request: self.attempt.0.request, error: text, retry }
    }

    /// Returns whether the queue allows only one attempt. In that case, the worker must not run the task
    /// again unless the handler asks for it.
    fn is_single_attempt(&self) -> bool {
        self.attempt.is_last() && self.attempt.number() == 1
    }

    fn end_with(self, call: Call<bool>) -> Report {
        self.note_if_lost();
        Box::pin(async move {
            // If the command fails, `self.hold` is dropped, which returns the task to the queue unless the
            // command took effect after all.
            let (_, has_counted) = call.await?;
            self.hold.ended();
            Ok(has_counted)
        })
    }
}
