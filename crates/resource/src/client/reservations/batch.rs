//! The state that the updates in a batch share. See [`exchange`](super::exchange) for how they use it.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use atomix_protocol::Index;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use tokio::sync::{oneshot, watch};

use super::exchange::Stored;
use crate::client::own_writes::SeenRead;

/// What a closure did to the value.
#[derive(Clone, Debug)]
pub(super) enum Change {
    None,
    /// The closure stored this value, or removed the value if it is `None`.
    To(Option<Bytes>),
}

/// The value after the closures that have run so far.
#[derive(Clone, Debug)]
pub(super) struct Draft {
    pub(super) stored: Option<Stored>,
    pub(super) is_changed: bool,
}

impl Draft {
    pub(super) fn apply(&mut self, change: Change) {
        let Change::To(value) = change else { return };
        // The new value has no version until it is written. Only error messages can show this one.
        let version = self.stored.as_ref().map_or(Index::ZERO, |stored| stored.version);
        *self = Draft { stored: value.map(|value| Stored { value, version }), is_changed: true };
    }

    pub(super) fn is_removal(&self) -> bool {
        self.is_changed && self.stored.is_none()
    }
}

/// An invitation to a waiting update to run its closure on `draft`.
#[derive(Debug)]
pub(super) struct Offer {
    pub(super) batch: Arc<Batch>,
    pub(super) draft: Draft,
    /// The update has joined the batch if it succeeds in sending its change.
    pub(super) reply: oneshot::Sender<Change>,
}

/// A batch's write, which resolves to whether its condition was met. Any member can poll it, so it doesn't
/// depend on the leader. The type of the error is erased, because the queues serve all resource types.
pub(super) type SharedWrite = Shared<BoxFuture<'static, Result<bool, Arc<dyn Any + Send + Sync>>>>;

enum Stage {
    Open,
    Abandoned,
    Submitted(SharedWrite),
}

/// Updates that share one read and one write.
pub(super) struct Batch {
    /// The leader's read, on which every member's closure depends.
    pub(super) reads: Vec<SeenRead>,
    stage: watch::Sender<Stage>,
}

impl Batch {
    /// Calls `submit` to submit the write, unless the batch was abandoned.
    ///
    /// The check and the call happen under one lock. Once a canceled member has been dropped, its change has
    /// therefore either been submitted already or never will be.
    pub(super) fn submit<E: Send + Sync + 'static>(
        &self,
        submit: impl FnOnce() -> BoxFuture<'static, Result<bool, E>>,
    ) -> Option<SharedWrite> {
        self.close(|| {
            let erase = |error| Arc::new(error) as Arc<dyn Any + Send + Sync>;
            Stage::Submitted(submit().map(move |written| written.map_err(erase)).boxed().shared())
        })
    }

    /// Abandons the batch unless its write was already submitted, in which case this returns that write.
    pub(super) fn abandon(&self) -> Option<SharedWrite> {
        self.close(|| Stage::Abandoned)
    }

    /// Waits until the batch is submitted or abandoned.
    pub(super) async fn closed(&self) {
        // This can't fail, because `self` holds the sender.
        let _ = self.stage.subscribe().wait_for(|stage| !matches!(stage, Stage::Open)).await;
    }

    fn close(&self, next: impl FnOnce() -> Stage) -> Option<SharedWrite> {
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

/// Abandons a batch when dropped, unless its write was submitted. The leader holds one of these, and so does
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
