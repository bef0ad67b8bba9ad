//! What a handler knows about the attempt that it runs.

use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::fencing::{Fencing, FencingToken};
use atomix_resource::grant::WeakHold;
use atomix_resource::{Handle, Index, Joinable, Sequence, Transaction};
use tokio::sync::watch;

use crate::queue::error::QueueError;
use crate::queue::handle::schedule::wall_clock::{WallTime, from_millis};
use crate::queue::handle::within::{Completion, TakenWithin};
use crate::queue::op::{Extend, Extras, Ticket};
use crate::queue::settings::milliseconds;
use crate::queue::state::Queue;

/// One attempt at a task. Clones are cheap, and do not keep the task.
///
/// An attempt has a fencing token ([`Fencing`]). Writes through `map.fenced(&attempt)` are refused as soon as
/// the attempt has ended or has lost its task. Each later attempt at the task has a greater token, which a
/// store outside Atomix can compare.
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
    /// The queue in the session that has the task. In a later session, `request` could name another task.
    pub(super) queue: Handle<Queue>,
    pub(super) request: Sequence,
    pub(super) hold: WeakHold,
    pub(super) number: u32,
    pub(super) ticket: Ticket,
    pub(super) extras: Extras,
    /// `None` if no [`Worker`](super::Worker) runs the attempt.
    pub(super) phase: Option<watch::Receiver<Phase>>,
    pub(super) completion: Completion,
}

/// How far a worker is on its way to a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Running,
    /// It waits for its handlers.
    Stopping,
    /// Its grace period is over.
    Cancelling,
}

impl Attempt {
    /// Returns the id of the task. It is the same in all attempts, so it can serve as a key for idempotence.
    #[must_use]
    pub fn id(&self) -> Index {
        self.0.ticket.id
    }

    /// Returns the number of this attempt, from 1. An attempt that was given back or postponed leaves its
    /// number to the next one.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.0.number
    }

    /// Returns whether the task is dead if this attempt fails.
    #[must_use]
    pub fn is_last(&self) -> bool {
        self.0.ticket.is_last
    }

    /// Returns whether the sessions of the last two attempts have expired, and their processes have not come
    /// back, so that the task may have ended them. A program with a loop of its own should begin no other task for a while, as a
    /// [`Worker`](super::Worker) does.
    #[must_use]
    pub fn is_suspect(&self) -> bool {
        self.0.ticket.is_suspect
    }

    /// Returns the key with which the task was submitted.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        self.0.ticket.key.as_deref()
    }

    /// Returns the [group](crate::queue::TaskOptions::group) of the task.
    #[must_use]
    pub fn group(&self) -> Option<&str> {
        self.0.extras.group.as_deref()
    }

    /// Returns the value of a [header](crate::queue::TaskOptions::header) of the task.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers().find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    /// Returns the names and values of all headers.
    pub fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.extras.headers.iter().map(|(name, value)| (&name[..], &value[..]))
    }

    /// Returns the time of the tick, if a [schedule](crate::queue::Schedule) has made the task.
    #[must_use]
    pub fn tick(&self) -> Option<WallTime> {
        self.0.ticket.tick.map(from_millis)
    }

    /// Keeps the task for at least this long from now, beyond the
    /// [patience](crate::queue::QueueSettings::patience) of the queue. The [time
    /// limit](crate::queue::QueueSettings::time_limit) still holds. Returns `false` if the attempt has ended
    /// or has lost its task.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn extend(&self, by: Duration) -> impl Future<Output = Result<bool, QueueError>> + Send + use<> {
        self.0.queue.reserved().command(&Extend { request: self.0.request, by_ms: milliseconds(by) }).reply()
    }

    /// Returns this attempt as a part of a [transaction](atomix_resource::transaction), which can complete
    /// the task. So a handler records its result exactly once.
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

    /// Returns whether the worker was asked to [stop](crate::queue::Worker::run_until).
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.0.phase.as_ref().is_some_and(|phase| *phase.borrow() >= Phase::Stopping)
    }

    /// Resolves when the worker is asked to stop. A long handler can then save its progress, and
    /// [postpone](crate::queue::Failure::postpone) its task.
    pub fn stopping(&self) -> Joinable<impl Future<Output = ()> + Send + use<>> {
        Joinable::new(self.reaches(Phase::Stopping))
    }

    pub(super) fn reaches(&self, wanted: Phase) -> impl Future<Output = ()> + Send + use<> {
        let phase = self.0.phase.clone();
        async move {
            match phase {
                // An error means that the worker has gone.
                Some(mut phase) => drop(phase.wait_for(|phase| *phase >= wanted).await),
                None => pending().await,
            }
        }
    }
}

impl Fencing for Attempt {
    fn fencing_token(&self) -> FencingToken {
        FencingToken { lock: self.0.queue.resource(), token: self.0.ticket.token }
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
