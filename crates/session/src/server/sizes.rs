//! How large the state of a state machine is, and which commands make it larger.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::{ClusterTime, ResourceId, SessionId};
use bytes::Bytes;

/// The sizes of a state machine. They are not replicated, so no log entry may depend on them.
///
/// Some resources count their bytes with each change. The others are *measured*: another thread encodes a
/// copy of them.
pub trait Sizes {
    /// Returns about the bytes that the state has in a snapshot, as counted or last measured. The call must
    /// be cheap.
    fn state_bytes(&self) -> u64;

    /// Returns the bytes of the commands whose effect [`Sizes::state_bytes`] still lacks. `None` if it is up
    /// to date. The call must be cheap.
    fn unmeasured_bytes(&self) -> Option<u64>;

    /// Returns what a command can do to the size of the state.
    fn growth(&self, session: SessionId, command: &Bytes) -> Growth;

    /// Returns about the memory that the state takes at a time, as counted or last measured. The call must be
    /// cheap.
    #[doc(hidden)]
    fn state_memory(&self, _now: ClusterTime) -> u64 {
        self.state_bytes()
    }

    /// Returns what a command can do to [`Sizes::state_memory`].
    #[doc(hidden)]
    fn memory_growth(&self, session: SessionId, command: &Bytes) -> Growth {
        self.growth(session, command)
    }

    /// Returns the work that measures the changed resources. [`Sizes::end_measuring`] follows before the next
    /// call. Unless it `is_complete`, it leaves out large resources whose commands were few: a change during
    /// a measurement copies its resource.
    fn begin_measuring(&mut self, is_complete: bool) -> Measurement;

    /// Takes the result of that work. A state that was restored meanwhile ignores it.
    fn end_measuring(&mut self, measured: &[Measured]);

    /// Returns the next queues behind a path, with their gauges at a time. The cost of a call must be bounded.
    #[doc(hidden)]
    fn queues(&self, _after: &str, _now: ClusterTime) -> QueuePage {
        QueuePage::default()
    }
}

/// The numbers of one queue, for metrics.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueGauges {
    pub waiting: u64,
    /// How long the oldest task has been due.
    pub longest_wait: Duration,
    pub running: u64,
    pub dead: u64,
}

/// Some queues, in the order of their paths.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct QueuePage {
    pub queues: Vec<(Arc<str>, QueueGauges)>,
    /// The path behind which the next page begins. `None` in the last page.
    pub next: Option<Arc<str>>,
}

/// What a command can do to the size of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Growth {
    /// It removes data, or releases something. It passes above the quota, and on a full disk within a budget.
    Frees,
    /// It only begins a watch, or asks. It passes above the quota, and on a full disk within a budget.
    Reads,
    /// It adds nothing that outlasts its session. It passes above the quota.
    Passing,
    /// It may add data.
    Stores,
    /// It stores no more than it replaces. It passes above the quota.
    Replaces,
    /// It stores no more than it removes elsewhere, unless an earlier command removes the same data. Above the
    /// quota, one such command passes at a time.
    Exchanges,
}

/// The size of a resource that was measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Measured {
    /// The resource.
    pub resource: ResourceId,
    /// Number of its entries.
    pub entries: u64,
    /// Bytes of its state.
    pub bytes: u64,
}

impl Measured {
    /// Creates the size of a resource.
    #[must_use]
    pub fn new(resource: ResourceId, entries: u64, bytes: u64) -> Self {
        Measured { resource, entries, bytes }
    }
}

/// Work that measures resources, on any thread.
pub struct Measurement(Box<dyn FnOnce() -> Vec<Measured> + Send>);

impl Measurement {
    /// Wraps the work.
    pub fn new(work: impl FnOnce() -> Vec<Measured> + Send + 'static) -> Self {
        Measurement(Box::new(work))
    }

    /// Does the work. Its time grows with the size of the resources.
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
