//! The state that the updates in a batch share. See [`exchange`](super::exchange) for how they use it.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use atomix_protocol::Index;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, join_all};
use tokio::sync::{oneshot, watch};

use super::exchange::Stored;
use crate::client::own_writes::SeenRead;

/// A batch ends once it has this many writes, or once their values have this many bytes. That limits the
/// burst that watches must buffer, and the work that a conflict wastes.
const MAX_WRITES: usize = 128;
const MAX_BYTES: usize = 256 << 10;

/// What a closure did to the value.
#[derive(Clone, Debug)]
pub(super) enum Change {
    None,
    /// The closure stored this value, or removed the value if it is `None`.
    To(Option<Bytes>),
}

/// The writes of the closures that have run so far, and the value after them.
#[derive(Debug)]
pub(super) struct Draft {
    pub(super) stored: Option<Stored>,
    /// The value of each write, or `None` for a removal.
    pub(super) writes: Vec<Option<Bytes>>,
    /// The total size of the values that were written.
    bytes: usize,
}

impl Draft {
    pub(super) fn new(stored: Option<Stored>) -> Self {
        Draft { stored, writes: Vec::new(), bytes: 0 }
    }

    pub(super) fn apply(&mut self, change: Change) {
        let Change::To(value) = change else { return };
        self.bytes += value.as_ref().map_or(0, Bytes::len);
        self.writes.push(value.clone());
        // The new value has no version until it is written. Only error messages can show this one.
        let version = self.stored.as_ref().map_or(Index::ZERO, |stored| stored.version);
        self.stored = value.map(|value| Stored { value, version });
    }

    /// Returns whether no further write can follow. A removal leaves no value for it to require.
    pub(super) fn is_complete(&self) -> bool {
        self.writes.last() == Some(&None) || self.writes.len() >= MAX_WRITES || self.bytes >= MAX_BYTES
    }
}

/// An invitation to a waiting update to run its closure on `stored`.
#[derive(Debug)]
pub(super) struct Offer {
    pub(super) batch: Arc<Batch>,
    pub(super) stored: Option<Stored>,
    /// The number of writes that the batch has so far.
    pub(super) position: usize,
    /// The update has joined the batch if it succeeds in sending its change.
    pub(super) reply: oneshot::Sender<Change>,
}

/// Whether the condition of each of a batch's writes was met. The type of the error is erased, because the
/// queues serve all resource types.
type Outcomes = Arc<[Result<bool, Box<dyn Any + Send + Sync>>]>;

/// A batch's submitted writes. Any member can poll them, so they don't depend on the leader.
pub(super) type SharedWrites = Shared<BoxFuture<'static, Outcomes>>;

enum Stage {
    Open,
    Abandoned,
    Submitted(SharedWrites),
}

/// Updates that share one read, and submit their writes together.
pub(super) struct Batch {
    /// The leader's read, on which every member's closure depends.
    pub(super) reads: Vec<SeenRead>,
    stage: watch::Sender<Stage>,
}

impl Batch {
    /// Calls `submit` to submit the writes, unless the batch was abandoned.
    ///
    /// The check and the call happen under one lock. Once a canceled member has been dropped, its change has
    /// therefore either been submitted already or never will be.
    pub(super) fn submit<E: Send + Sync + 'static>(
        &self,
        submit: impl FnOnce() -> Vec<BoxFuture<'static, Result<bool, E>>>,
    ) -> Option<SharedWrites> {
        self.close(|| {
            let erase = |outcome: Result<bool, E>| outcome.map_err(|error| Box::new(error) as _);
            let outcomes = join_all(submit()).map(move |all| all.into_iter().map(erase).collect());
            Stage::Submitted(outcomes.boxed().shared())
        })
    }

    /// Abandons the batch unless its writes were already submitted, in which case this returns them.
    pub(super) fn abandon(&self) -> Option<SharedWrites> {
        self.close(|| Stage::Abandoned)
    }

    /// Waits until the batch is submitted or abandoned.
    pub(super) async fn closed(&self) {
        // This can't fail, because `self` holds the sender.
        let _ = self.stage.subscribe().wait_for(|stage| !matches!(stage, Stage::Open)).await;
    }

    fn close(&self, next: impl FnOnce() -> Stage) -> Option<SharedWrites> {
        let mut submitted = None;
        self.stage.send_if_modified(|stage| {
            let is_open = matches!(stage, Stage::Open);
            if is_open {
                *stage = next();
            }
            if let Stage::Submitted(write) = stage {
                submitted = Some(write.clone());
            }
            is_open
        });
        submitted
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch").finish_non_exhaustive()
    }
}

/// Abandons a batch when dropped, unless it was submitted. The leader holds one of these, and so does
/// each member whose change is in the draft.
pub(super) struct Stake(pub(super) Arc<Batch>);

impl Stake {
    pub(super) fn in_new_batch(reads: Vec<SeenRead>) -> Self {
        Stake(Arc::new(Batch { reads, stage: watch::Sender::new(Stage::Open) }))
    }
}

impl Drop for Stake {
    fn drop(&mut self) {
        self.0.abandon();
    }
}
