//! A task that the program has taken without a worker.

use std::fmt;
use std::ops::Deref;
use std::panic::Location;
use std::time::Duration;

use atomix_resource::fencing::{Fencing, FencingToken};
use atomix_resource::grant::{Denied, Lost, Refusal, Wait};
use atomix_resource::{Joinable, LocalTime, Transaction};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::attempt::Attempt;
use super::claim::{Claimant, TaskClaim};
use super::failure::Failure;
use crate::queue::error::QueueError;
use crate::queue::handle::tasks::DistributedTaskQueue;
use crate::queue::handle::within::TakenWithin;
use crate::queue::settings::milliseconds;

/// A task that this program has [taken](DistributedTaskQueue::take). It dereferences to the task.
///
/// Dropping it, as `?` or a panic does, is a failed attempt.
#[must_use = "dropping it is a failed attempt"]
pub struct TakenTask<T> {
    task: T,
    claim: ClaimGuard,
}

/// A claim that fails when it is dropped. It is `None` only after [`ClaimGuard::take`].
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
        let Some(claimed) = self.0.take() else { return };
        if claimed.attempt.0.completion.is_done() {
            claimed.hold.ended();
        } else {
            claimed.note_if_lost();
            let fail = claimed.failing(Failure::new("the program has dropped the task without a result"));
            claimed.attempt.0.queue.command_detached(&fail);
        }
    }
}

/// # Taking tasks without a worker
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Prefer this to [`worker`](DistributedTaskQueue::worker) only if the program needs a loop of its own,
    /// for example to collect tasks into batches. Waits for a task, and takes it.
    ///
    /// A task that does not decode stays for another client, and this call goes on waiting. If the future is
    /// dropped, no attempt is used up.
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
    /// [`QueueError::TooManyWait`] if too many clients wait already.
    ///
    /// A retry is safe after any error. If the servers had already handed out a task, it returns to the
    /// queue.
    #[track_caller]
    pub fn take(&self) -> impl Future<Output = Result<TakenTask<T>, QueueError>> + Send + use<T> {
        let take = self.take_until(Location::caller(), None);
        async move { Ok(take.await?) }
    }

    /// As [`DistributedTaskQueue::take`], but waits at most this long. `None` if no task was due.
    ///
    /// # Errors
    /// The same as for [`DistributedTaskQueue::take`].
    #[track_caller]
    pub fn take_for(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<Option<TakenTask<T>>, QueueError>> + Send + use<T> {
        let take = self.take_until(Location::caller(), Some(self.handle().session().now() + limit));
        async move {
            match take.await {
                Err(Denied::Refused(Refusal::Held | Refusal::TimedOut)) => Ok(None),
                taken => Ok(Some(taken?)),
            }
        }
    }

    fn take_until(
        &self,
        location: &'static Location<'static>,
        deadline: Option<LocalTime>,
    ) -> impl Future<Output = Result<TakenTask<T>, Denied>> + Send + use<T> {
        let tasks = self.clone();
        let claimant = Claimant { location, phase: None };
        let claim = move |tasks: &Self| match deadline
            .map(|deadline| deadline.since(tasks.handle().session().now()))
        {
            None => tasks.claim(&claimant, Wait::Forever, None),
            Some(Duration::ZERO) => tasks.claim(&claimant, Wait::No, None),
            Some(left) => tasks.claim(&claimant, Wait::Milliseconds(milliseconds(left)), deadline),
        };
        let mut next = claim(&tasks);
        async move {
            loop {
                let claimed = ClaimGuard(Some(next.await?));
                let failure = match tasks.decode(&claimed.get().attempt) {
                    Ok(task) => return Ok(TakenTask { task, claim: claimed }),
                    Err(failure) => failure,
                };
                // After an error, the next request shows whether the client can go on.
                let _ = claimed.take().report(Err(failure)).await;
                next = claim(&tasks);
            }
        }
    }
}

impl<T> TakenTask<T> {
    /// Returns the id of the task, the number of the attempt, and the means to extend it.
    #[must_use]
    pub fn attempt(&self) -> &Attempt {
        &self.claim.get().attempt
    }

    /// Returns this task as a part of a [transaction](atomix_resource::transaction), which can complete it.
    /// Keep the task until the commit has returned.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> TakenWithin<'a> {
        self.attempt().within(transaction)
    }

    /// Removes the task from the queue. Returns `false` if this client had lost it. The report takes effect
    /// even if the future is dropped.
    ///
    /// # Errors
    /// If the error's `is_not_done()` is true, the task returns to the queue. If `is_unknown()` is true, the
    /// task was either removed, or returns.
    pub fn done(self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.claim.take().report(Ok(()))
    }

    /// Ends the attempt with an error. Returns `false` if this client had lost the task.
    ///
    /// # Errors
    /// The call fails if the cluster has not confirmed the report, for example because the session has ended.
    /// The task returns to the queue all the same.
    pub fn fail<F: Into<Failure>>(
        self,
        failure: F,
    ) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T, F> {
        self.claim.take().report(Err(failure.into()))
    }

    /// Returns the task to its place. The attempt does not count. Returns `false` if this client had lost the
    /// task.
    ///
    /// # Errors
    /// The same as for [`TakenTask::fail`].
    pub fn give_back(self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.claim.take().give_back()
    }

    /// Returns how much longer the session surely keeps the task, if nothing more is heard from the cluster.
    /// The patience and the time limit of the queue do not count. Zero after the task is lost.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        self.claim.get().hold.valid_for()
    }

    /// Resolves when the task is lost: another worker has got it, it is dead or removed, its time limit has
    /// passed, or the session may have ended.
    pub fn lost(&self) -> Joinable<impl Future<Output = ()> + Send> {
        self.claim.get().hold.lost()
    }

    /// Runs a future until the task is [lost](TakenTask::lost). Then the future is dropped.
    ///
    /// # Errors
    /// [`Lost`] if this client has lost the task.
    pub fn run<F: Future>(&self, work: F) -> impl Future<Output = Result<F::Output, Lost>> {
        self.claim.get().hold.run(work)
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
}

impl<T: fmt::Debug> fmt::Debug for TakenTask<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TakenTask").field("task", &self.task).field("attempt", self.attempt()).finish()
    }
}
