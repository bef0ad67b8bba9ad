//! A task that the application took from a task queue without using a worker.

use std::fmt;
use std::ops::Deref;
use std::panic::Location;
use std::pin::pin;
use std::time::Duration;

use atomix_resource::fencing::{Fencing, FencingToken};
use atomix_resource::grant::{Denied, Lost, Refusal, Wait};
use atomix_resource::{ClusterId, HeldBack, Joinable, LocalTime, Transaction};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::{Instrument, Span};

use super::Worker;
use super::attempt::Attempt;
use super::claim::{Claimant, TaskClaim};
use super::failure::Failure;
use super::measuring::Ending;
use super::undoing::encode_result;
use crate::queue::error::QueueError;
use crate::queue::handle::tasks::DistributedTaskQueue;
use crate::queue::handle::within::TakenWithin;

/// A task that you [took](DistributedTaskQueue::take) from a task queue to process without a worker. It
/// dereferences to the task's value.
///
/// You should report the result by calling [`TakenTask::done`], [`TakenTask::fail`] or
/// [`TakenTask::give_back`]. Dropping a `TakenTask`, for example through `?` or a panic, counts as a failed
/// attempt.
#[must_use = "dropping the task counts as a failed attempt"]
pub struct TakenTask<T> {
    task: T,
    claim: ClaimGuard,
}

/// Wraps a claim, and reports a failed attempt when it is dropped, unless a transaction completed the task.
/// The claim is `None` only after [`ClaimGuard::take`].
struct ClaimGuard(Option<TaskClaim>);

impl ClaimGuard {
    fn get(&self) -> &TaskClaim {
        self.0.as_ref().expect("only a report takes the claim")
    }

    fn take(mut self) -> TaskClaim {
        self.0.take().expect("only a report takes the claim")
    }
}

impl Drop for ClaimGuard {
    fn drop(&mut self) {
        let Some(mut claimed) = self.0.take() else { return };
        if claimed.attempt.0.completion.is_done() {
            claimed.hold.ended();
        } else {
            claimed.measurement.end(if claimed.hold.loss().is_some() {
                Ending::Lost
            } else {
                Ending::Failed
            });
            claimed.note_if_lost();
            let fail =
                claimed.failing(Failure::new("the application dropped the task without reporting a result"));
            claimed.attempt.0.queue.command_detached(&fail);
        }
    }
}

/// # Taking tasks without a worker
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Waits until a task is available and takes it, so that you can process it in your own loop.
    ///
    /// Use this method only if you need a custom loop, for example to collect tasks into batches. Otherwise,
    /// use a [`worker`](DistributedTaskQueue::worker).
    ///
    /// If a task can't be decoded, this method leaves it for another client and keeps waiting. The wait
    /// starts when you first poll the future, and continues if the client recovers from a lost session.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::QueueSettings;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let numbers: DistributedTaskQueue<u32> = DistributedTaskQueue::open(&session, "/numbers", QueueSettings::default()).await?;
    /// numbers.submit(&7).await?;
    /// let task = numbers.take().await?;
    /// assert_eq!((*task, task.attempt().number()), (7, 1));
    /// assert!(task.done().await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`QueueError::TooManyWait`] if too many requests are already waiting for a task.
    ///
    /// You can safely retry after any error. If the servers had already delivered a task, it returns to the
    /// queue.
    ///
    /// # Cancel safety
    /// Dropping the future doesn't use up an attempt.
    #[track_caller]
    pub fn take(&self) -> impl Future<Output = Result<TakenTask<T>, QueueError>> + Send + use<T> {
        let take = self.take_within(Location::caller(), Wait::Forever);
        async move { Ok(take.await?) }
    }

    /// Waits up to `limit` for a task and takes it, so that you can process it in your own loop. Returns
    /// `None` if no task became available in that time.
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedTaskQueue::take`].
    ///
    /// With a `limit` of zero, it also fails if the cluster is unreachable for longer than the operation
    /// timeout. If `limit` would end during the [waiting period](atomix_resource::NotDone::WaitingPeriod)
    /// after a restore, it fails immediately.
    #[track_caller]
    pub fn take_for(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<Option<TakenTask<T>>, QueueError>> + Send + use<T> {
        let take = self.take_within(Location::caller(), limit.into());
        async move {
            match take.await {
                Err(Denied::Refused(Refusal::Held | Refusal::TimedOut)) => Ok(None),
                taken => Ok(Some(taken?)),
            }
        }
    }

    fn take_within(
        &self,
        location: &'static Location<'static>,
        wait: Wait,
    ) -> impl Future<Output = Result<TakenTask<T>, Denied>> + Send + use<T> {
        let tasks = self.clone();
        let claimant = Claimant { location, phase: None, undoes: false };
        async move {
            tasks
                .requests()
                .keep_waiting(wait, |wait, until| tasks.take_readable(&claimant, wait, until))
                .await
        }
    }

    /// Claims tasks in the current session until one of them can be decoded.
    async fn take_readable(
        &self,
        claimant: &Claimant,
        mut wait: Wait,
        mut until: Option<LocalTime>,
    ) -> Result<TakenTask<T>, Denied> {
        loop {
            let claimed = ClaimGuard(Some(self.claim(claimant, wait, until).await?));
            let report = match self.decode(&claimed.get().attempt) {
                Ok(task) => return Ok(TakenTask { task, claim: claimed }),
                Err(failure) => claimed.take().report(Err(failure)),
            };
            // We can ignore an error here, because any fatal error also makes the next request fail.
            let _ = report.await;
            match until.map(|until| until.since(self.handle().session().now())) {
                Some(Duration::ZERO) => (wait, until) = (Wait::No, None),
                Some(left) => wait = left.into(),
                None => {}
            }
        }
    }
}

impl<T: Serialize + DeserializeOwned> Worker<T> {
    /// Like [`Worker::run_until`], but `handler` reports each result itself, and is never canceled. The
    /// `atomix` command uses this method, because it must stop a child process before it gives up a task.
    #[doc(hidden)]
    pub async fn run_taken_until(
        self,
        stop: impl Future,
        handler: impl AsyncFn(TakenTask<T>),
    ) -> Result<(), QueueError> {
        let (tasks, handler) = (&self.tasks, &handler);
        let start = |claimed: TaskClaim| async move {
            match tasks.decode(&claimed.attempt) {
                Ok(task) => handler(TakenTask { task, claim: ClaimGuard(Some(claimed)) }).await,
                Err(failure) => return Some(HeldBack::collect(|| claimed.report(Err(failure)))),
            }
            None
        };
        self.drive(pin!(stop), start).await
    }
}

impl<T> TakenTask<T> {
    /// Returns the current [`Attempt`], which provides the task's ID and the attempt number, and lets you
    /// extend the visibility timeout.
    #[must_use]
    pub fn attempt(&self) -> &Attempt {
        &self.claim.get().attempt
    }

    /// Returns the [span](crate::queue::set_trace_hooks#spans) of this attempt. [`TakenTask::run`] enters it
    /// for you.
    #[must_use]
    pub fn span(&self) -> &Span {
        &self.claim.get().measurement.span
    }

    /// Returns a handle for completing this task as part of a [transaction](atomix_resource::transaction).
    ///
    /// You must keep the `TakenTask` until the commit returns, because dropping it earlier fails the attempt.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> TakenWithin<'a> {
        self.attempt().within(transaction)
    }

    /// Marks the task as complete, which removes it from the queue. Returns `false` if this client had
    /// already lost the task.
    ///
    /// The call takes effect even if you drop the future.
    ///
    /// # Errors
    /// If the error's `is_not_done()` is true, the task wasn't completed. It returns to the queue, or becomes
    /// dead if it has no attempts left. If `is_unknown()` is true, the task may or may not have been
    /// completed.
    pub fn done(self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.claim.take().report(Ok(None))
    }

    /// Like [`done`](Self::done), but also reports the task's [result](DistributedTaskQueue::result). If the
    /// result [can't be stored](crate::queue::Dropped), the task is completed without it, provided that you
    /// await the future.
    ///
    /// # Errors
    /// This method fails in the same cases as [`TakenTask::done`].
    pub fn done_with<R: Serialize + ?Sized>(
        self,
        result: &R,
    ) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T, R> {
        self.claim.take().report(Ok(Some(encode_result(result))))
    }

    /// Reports that the attempt failed. Returns `false` if this client had already lost the task.
    ///
    /// The [`Failure`] determines whether and when the task is retried.
    ///
    /// # Errors
    /// Returns an error if the cluster didn't confirm the report, for example because the session ended. This
    /// client gives up the task anyway, so the task returns to the queue or becomes dead.
    pub fn fail<F: Into<Failure>>(
        self,
        failure: F,
    ) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T, F> {
        self.claim.take().report(Err(failure.into()))
    }

    /// Returns the task to its position in the queue without using up an attempt. The result is `false` if
    /// this client had already lost the task.
    ///
    /// If the visibility timeout has already expired, the attempt has been counted, and this call doesn't
    /// undo that.
    ///
    /// # Errors
    /// This method fails in the same cases as [`TakenTask::fail`].
    pub fn give_back(self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.claim.take().give_back()
    }

    /// Returns how much longer this client's session is guaranteed to keep the task, even if the client hears
    /// nothing more from the cluster. The result is zero once the task is lost.
    ///
    /// The result doesn't take the queue's visibility timeout or time limit into account, either of which may
    /// expire sooner.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        self.claim.get().hold.valid_for()
    }

    /// Returns a future that resolves when this client loses the task.
    ///
    /// The task is lost when it is delivered again, becomes dead, is removed or aborted, or exceeds its time
    /// limit. It is also lost when the session ended or may have ended.
    pub fn lost(&self) -> Joinable<impl Future<Output = ()> + Send> {
        self.claim.get().hold.lost()
    }

    /// Runs `work` and returns its output, but drops `work` if the task is [lost](TakenTask::lost) first.
    ///
    /// # Errors
    /// Returns [`Lost`] if this client lost the task before `work` finished.
    pub fn run<F: Future>(&self, work: F) -> impl Future<Output = Result<F::Output, Lost>> {
        self.claim.get().hold.run(work.instrument(self.span().clone()))
    }
}

impl<T> Deref for TakenTask<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.task
    }
}

impl<T> Fencing for TakenTask<T> {
    fn fencing_token(&self) -> FencingToken {
        self.attempt().fencing_token()
    }

    fn issuing_cluster(&self) -> Option<ClusterId> {
        self.attempt().issuing_cluster()
    }
}

impl<T: fmt::Debug> fmt::Debug for TakenTask<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TakenTask").field("task", &self.task).field("attempt", self.attempt()).finish()
    }
}
