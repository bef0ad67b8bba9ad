//! The interface through which a state machine reports the size of its state, and which commands increase it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::{ClusterTime, ResourceId, SessionId};
use bytes::Bytes;

/// The part of a state machine that reports how large its state is.
///
/// Sizes aren't replicated, so the effect of a log entry must never depend on them.
///
/// Some resources update their size with each change. The others have to be *measured*, which means that
/// another thread encodes a copy of them.
pub trait Sizes {
    /// Returns the approximate size of the state in a snapshot, in bytes, as currently counted or last
    /// measured.
    ///
    /// This method must be cheap.
    fn state_bytes(&self) -> u64;

    /// Returns the total size of the commands whose effects aren't included in [`Sizes::state_bytes`] yet, or
    /// `None` if that value is up to date.
    ///
    /// This method must be cheap.
    fn unmeasured_bytes(&self) -> Option<u64>;

    /// Returns how a command could affect the size of the state.
    fn growth(&self, session: SessionId, command: &Bytes) -> Growth;

    /// Returns the approximate amount of memory that the state uses, in bytes, as currently counted or last
    /// measured.
    ///
    /// This method must be cheap.
    #[doc(hidden)]
    fn state_memory(&self, _now: ClusterTime) -> u64 {
        self.state_bytes()
    }

    /// Returns how a command could affect [`Sizes::state_memory`].
    #[doc(hidden)]
    fn memory_growth(&self, session: SessionId, command: &Bytes) -> Growth {
        self.growth(session, command)
    }

    /// Returns the parts of [`Sizes::state_bytes`] and [`Sizes::state_memory`] that belong to resources whose
    /// commands are [`Growth::Expiring`].
    ///
    /// This method must be cheap.
    #[doc(hidden)]
    fn expiring(&self) -> (u64, u64) {
        (0, 0)
    }

    /// Returns a job that measures the resources that have changed.
    ///
    /// The caller must call [`Sizes::end_measuring`] before it calls this method again.
    ///
    /// If `is_complete` is `false`, the job skips large resources that received only a few commands.
    /// Measuring those is expensive, because a resource is copied if it changes during a measurement.
    fn begin_measuring(&mut self, is_complete: bool) -> Measurement;

    /// Records the results of the job from [`Sizes::begin_measuring`]. The results are ignored if the state
    /// was restored in the meantime.
    fn end_measuring(&mut self, measured: &[Measured]);

    /// Returns the current metrics for the next page of queues and journals, starting after the given path.
    ///
    /// Each call must do only a bounded amount of work.
    #[doc(hidden)]
    fn queues(&self, _after: &str, _now: ClusterTime) -> QueuePage {
        QueuePage::default()
    }
}

/// The metrics of one queue.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueGauges {
    pub waiting: u64,
    /// How long the oldest task has been due.
    pub longest_wait: Duration,
    pub running: u64,
    pub dead: u64,
    /// The completed tasks, failed attempts, dead-lettered tasks and canceled tasks since this server created
    /// the queue or loaded it from a snapshot.
    pub counts: [u64; 4],
}

/// The metrics of one journal.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalGauges {
    pub items: u64,
    pub bytes: u64,
    pub readers: Vec<ReaderGauges>,
}

/// The metrics of one of a journal's named readers.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReaderGauges {
    pub name: String,
    pub lag: u64,
    pub lag_time: Duration,
    pub has_missed: bool,
}

/// One page of the metrics of queues and journals, sorted by path.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct QueuePage {
    pub queues: Vec<(Arc<str>, QueueGauges)>,
    pub journals: Vec<(Arc<str>, JournalGauges)>,
    /// The path after which the next page starts, or `None` if this is the last page.
    pub next: Option<Arc<str>>,
}

/// How a command could affect the size of the state, which determines whether the leader accepts the command
/// when space is short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Growth {
    /// The command removes data or releases something. It is accepted above the quota and, up to a budget,
    /// when the disk is full.
    Frees,
    /// The command only starts a watch or asks for information. It is accepted above the quota and, up to a
    /// budget, when the disk is full.
    Reads,
    /// The command adds nothing that outlives its session. It is accepted above the quota.
    Passing,
    /// The command may add data.
    Stores,
    /// The command stores no more data than it replaces. It is accepted above the quota.
    Replaces,
    /// The command adds no more data than it removes elsewhere.
    ///
    /// The state can still grow if an earlier command removes the same data first. While the state is above
    /// its quota, the leader therefore accepts only one such command at a time.
    Exchanges,
    /// The command adds a little data that expires automatically, as a call to a rate limiter does. It is
    /// accepted above the quota until a small reserve is used up.
    Expiring,
}

/// The measured size of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Measured {
    /// The ID of the resource.
    pub resource: ResourceId,
    /// The number of entries in the resource.
    pub entries: u64,
    /// The size of the resource's state, in bytes.
    pub bytes: u64,
}

impl Measured {
    /// Creates the result of measuring a resource.
    #[must_use]
    pub fn new(resource: ResourceId, entries: u64, bytes: u64) -> Self {
        Measured { resource, entries, bytes }
    }
}

/// A job that measures resources, and that can run on any thread.
pub struct Measurement(Box<dyn FnOnce() -> Vec<Measured> + Send>);

impl Measurement {
    /// Creates a job from a function that performs the measurement.
    pub fn new(work: impl FnOnce() -> Vec<Measured> + Send + 'static) -> Self {
        Measurement(Box::new(work))
    }

    /// Runs the job and returns the sizes. The time that this takes grows with the size of the resources.
    #[must_use]
    pub fn run(self) -> Vec<Measured> {
        (self.0)()
    }
}

impl fmt::Debug for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Measurement").finish_non_exhaustive()
    }
}
