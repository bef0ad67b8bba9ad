//! The handle through which a handler inspects, extends and fences its current attempt.

use std::fmt;
use std::future::pending;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use atomix_resource::fencing::{Fencing, FencingToken};
use atomix_resource::grant::WeakHold;
use atomix_resource::{ClusterId, Handle, Index, Joinable, Sequence, Transaction};
use tokio::sync::watch;

use super::rejections::Rejections;
use super::spawned::SpawnedHandler;
use crate::queue::error::QueueError;
use crate::queue::handle::schedule::wall_clock::{WallTime, from_millis};
use crate::queue::handle::within::{Completion, TakenWithin};
use crate::queue::op::{Extend, Extras, Ticket};
use crate::queue::settings::milliseconds;
use crate::queue::state::Queue;

/// A handle to one run of a task. Your handler can use it to get information about the task, to ask for more
/// time, and to fence its writes.
///
/// An `Attempt` is cheap to clone. Keeping a clone doesn't keep the task assigned to this worker.
///
/// Every attempt has a fencing token (see [`Fencing`]). The cluster rejects writes made through
/// `map.fenced(&attempt)` once the attempt has ended or lost its task. Each new attempt at a task has a
/// higher token. To protect a store outside Atomix, you must have that store compare the tokens and reject
/// outdated ones.
///
/// ```
/// # use std::time::Duration;
/// # use atomix_collections::queue::{Attempt, Failure};
/// # use atomix_collections::DistributedMap;
/// async fn convert(pages: u32, attempt: Attempt, progress: &DistributedMap<u64, u32>) -> Result<(), Failure> {
///     for page in 0..pages {
///         attempt.extend(Duration::from_secs(30)).await?;
///         progress.fenced(&attempt).put(&attempt.id().0, &page).await?;
///     }
///     Ok(())
/// }
/// ```
#[derive(Clone)]
pub struct Attempt(pub(super) Arc<Inner>);

pub(super) struct Inner {
    /// A handle to the queue, pinned to the session that holds the task. In a newer session, `request` could
    /// refer to a different task.
    pub(super) queue: Handle<Queue>,
    pub(super) request: Sequence,
    pub(super) hold: WeakHold,
    pub(super) number: u32,
    pub(super) ticket: Ticket,
    pub(super) extras: Extras,
    pub(super) waited: Option<Duration>,
    pub(super) is_undo: bool,
    /// The number of calls that have begun a step.
    pub(super) steps: AtomicU64,
    /// The worker's shutdown phase, or `None` if the attempt isn't run by a [`Worker`](super::Worker).
    pub(super) phase: Option<watch::Receiver<Phase>>,
    pub(super) completion: Completion,
    pub(super) rejections: Arc<Rejections>,
    /// The handler's presence, if it runs in a separate tokio task.
    pub(super) spawned: OnceLock<Weak<SpawnedHandler>>,
}

/// How far a worker's shutdown has progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Running,
    /// The worker has stopped claiming tasks, and is waiting for its handlers to finish.
    Stopping,
    /// The grace period is over, so any remaining handlers are canceled.
    Cancelling,
}

impl Attempt {
    /// Returns the task's ID. The ID is the same in every attempt, so you can use it as an idempotency key.
    #[must_use]
    pub fn id(&self) -> Index {
        self.0.ticket.id
    }

    /// Returns the number of this attempt, starting at 1.
    ///
    /// A run that is given back or postponed doesn't use up an attempt, so the next run has the same number.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.0.number
    }

    /// Returns `true` if this is the task's last attempt, which means that the task becomes dead if the
    /// attempt fails.
    #[must_use]
    pub fn is_last(&self) -> bool {
        self.0.ticket.is_last
    }

    /// Returns `true` if this is an attempt to [undo](super::Worker::undo) the task. Such attempts have their own
    /// numbers, and are never the last.
    #[must_use]
    pub fn is_undo(&self) -> bool {
        self.0.is_undo
    }

    /// Returns `true` if the task is suspected of crashing the processes that ran it.
    ///
    /// A task is suspect if its last two attempts both ended because the worker's session expired, and those
    /// workers haven't reported that their processes survived. The queue [runs such a task
    /// alone](super::Worker#when-a-task-crashes-its-process), even if you take tasks in your own loop.
    #[must_use]
    pub fn is_suspect(&self) -> bool {
        self.0.ticket.is_suspect
    }

    /// Returns the task's deduplication key, if it was submitted with one.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        self.0.ticket.key.as_deref()
    }

    /// Returns the name of the task's [group](crate::queue::TaskOptions::group), if it has one.
    #[must_use]
    pub fn group(&self) -> Option<&str> {
        self.0.extras.group.as_deref()
    }

    /// Returns the value of the task's [header](crate::queue::TaskOptions::header) with the given name, or
    /// `None` if there is no such header.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers().find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    /// Returns an iterator over the names and values of the task's headers.
    pub fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.extras.headers.iter().map(|(name, value)| (&name[..], &value[..]))
    }

    /// Returns the time at which the task was scheduled to run, or `None` if it wasn't submitted by a
    /// [schedule](crate::queue::Schedule).
    #[must_use]
    pub fn tick(&self) -> Option<WallTime> {
        self.0.ticket.tick.map(from_millis)
    }

    /// Returns how long the task had been due when this attempt began, if the servers reported that.
    pub(in crate::queue) fn waited(&self) -> Option<Duration> {
        self.0.waited
    }

    /// Extends the [visibility timeout](crate::queue::QueueSettings::patience) so that this attempt keeps its
    /// task for at least `by` from now. Returns `false` if the attempt has already ended or lost its task.
    ///
    /// You can't extend an attempt beyond the queue's [time limit](crate::queue::QueueSettings::time_limit).
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn extend(&self, by: Duration) -> impl Future<Output = Result<bool, QueueError>> + Send + use<> {
        self.0.rejections.waiting.note_extension(by);
        self.0.queue.reserved().command(&Extend { request: self.0.request, by_ms: milliseconds(by) }).reply()
    }

    /// Returns a handle for completing the task as part of a [transaction](atomix_resource::transaction).
    ///
    /// A handler that stores its result and completes its task in one transaction stores the result exactly
    /// once, even if the task runs more than once.
    ///
    /// ```
    /// # use atomix_collections::queue::{Attempt, Failure};
    /// # use atomix_collections::DistributedMap;
    /// # use atomix_resource::Transaction;
    /// async fn square(n: u64, attempt: Attempt, squares: &DistributedMap<u64, u64>) -> Result<(), Failure> {
    ///     let txn = Transaction::new();
    ///     squares.within(&txn).put(&n, &(n * n));
    ///     attempt.within(&txn).done();
    ///     txn.commit().await?;
    ///     Ok(())
    /// }
    /// ```
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> TakenWithin<'a> {
        let Inner { queue, request, completion, .. } = &*self.0;
        TakenWithin { transaction, queue: Ok(queue.clone()), request: *request, completion }
    }

    /// Returns `true` if the worker that is running this attempt has started to
    /// [shut down](crate::queue::Worker::run_until).
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.0.phase.as_ref().is_some_and(|phase| *phase.borrow() >= Phase::Stopping)
    }

    /// Returns a future that resolves when the worker starts to shut down.
    ///
    /// A long-running handler can use this signal to save its progress and
    /// [postpone](crate::queue::Failure::postpone) its task. If you took the task without a worker, the
    /// future never resolves.
    pub fn stopping(&self) -> Joinable<impl Future<Output = ()> + Send + use<>> {
        Joinable::new(self.reaches(Phase::Stopping))
    }

    pub(super) fn reaches(&self, wanted: Phase) -> impl Future<Output = ()> + Send + use<> {
        reaches(self.0.phase.clone(), wanted)
    }
}

/// Waits until a worker's shutdown has reached the `wanted` phase. Never resolves if `phase` is `None`.
pub(super) async fn reaches(phase: Option<watch::Receiver<Phase>>, wanted: Phase) {
    match phase {
        // An error means that the worker was dropped, which also ends the wait.
        Some(mut phase) => drop(phase.wait_for(|phase| *phase >= wanted).await),
        None => pending().await,
    }
}

impl Fencing for Attempt {
    fn fencing_token(&self) -> FencingToken {
        FencingToken { lock: self.0.queue.resource(), token: self.0.ticket.token }
    }

    fn issuing_cluster(&self) -> Option<ClusterId> {
        let session = self.0.queue.session();
        session.cluster().filter(|_| !session.state().is_final())
    }
}

impl fmt::Debug for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attempt")
            .field("id", &self.id())
            .field("number", &self.number())
            .finish_non_exhaustive()
    }
}
