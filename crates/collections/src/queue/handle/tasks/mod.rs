//! The client-side handle of a task queue.

mod opening;
mod options;

// Rustdoc shows the methods of these modules in this order. Blank lines keep rustfmt from sorting them.
mod submitting;

mod outcomes;

mod results;

mod working;

mod control;

mod scheduling;

mod listing;

mod dead;

mod history;

use std::fmt;
use std::sync::{Arc, OnceLock};

use atomix_resource::grant::Requests;
use atomix_resource::idempotency::{Keyable, KeyedRequest};
use atomix_resource::{Handle, ResourceError, ResourceHandle, Session, Sharing, Transaction, open};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::dead::DeadTask;
pub(super) use self::history::history;
pub use self::history::{StepInfo, TaskHistory};
pub use self::listing::{AttemptError, TaskInfo};
pub(super) use self::opening::{policy, status};
pub(super) use self::options::FullTask;
pub use self::options::TaskOptions;
pub use self::results::{TaskFollower, TaskStatus, UndoStatus};
use super::DistributedQueue;
use super::within::TaskQueueWithin;
use super::worker::{LostAttempts, Shortage, Upgrade};
use crate::queue::op::Reader;
use crate::queue::settings::QueueSettings;
use crate::queue::state::Queue;

/// A handle to a replicated queue of background tasks of type `T`, with retries, delays and schedules.
///
/// Producers [`submit`](DistributedTaskQueue::submit) tasks, and each instance of your service runs a
/// [`worker`](DistributedTaskQueue::worker) to process them.
///
/// Call `atomix.task_queue(path, settings)` to get this handle. The [module documentation](crate::queue)
/// describes the guarantees and has an example.
///
/// | To do this | Use |
/// |---|---|
/// | Submit a task with options, or in a transaction | [`submit_with`](Self::submit_with), [`within`](Self::within) |
/// | Wait for a result, or follow a task | [`result`](Self::result), [`status`](Self::status), [`follow`](Self::follow) |
/// | Submit tasks on a schedule, as cron does | [`schedule`](Self::schedule) |
/// | Inspect waiting or dead tasks | [`counts`](Self::counts), [`list`](Self::list) |
/// | Cancel a task, or run it early | [`cancel`](Self::cancel), [`abort`](Self::abort), [`cancel_group`](Self::cancel_group), [`run_now`](Self::run_now) |
/// | Retry or remove a dead task | [`revive`](Self::revive), [`discard`](Self::discard) |
/// | Pause the queue or change its settings | [`pause`](Self::pause), [`pause_for`](Self::pause_for), [`resume`](Self::resume), [`configure`](Self::configure) |
///
/// The handle is cheap to clone, and all clones share the same open queue.
pub struct DistributedTaskQueue<T> {
    pub(super) queue: DistributedQueue<T>,
    /// Identifies this handle's task type to the queue. It is set the first time that the handle fails to
    /// decode a task.
    pub(super) reader: Arc<OnceLock<Reader>>,
    pub(super) lost: LostAttempts,
    pub(super) shortage: Shortage,
    pub(super) upgrade: Upgrade,
}

/// # Transactions
impl<T> DistributedTaskQueue<T> {
    /// Returns a handle for submitting and canceling tasks as part of a
    /// [transaction](atomix_resource::transaction).
    ///
    /// For example, you can store an order and submit the task that processes it in one atomic step.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> TaskQueueWithin<'a, T> {
        TaskQueueWithin(self.queue.within(transaction))
    }
}

/// # Opening a queue and getting its path
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Returns the path of the queue.
    #[must_use]
    pub fn path(&self) -> &str {
        self.queue.path()
    }

    /// Opens the task queue at `path`, creating it with the given settings if it doesn't exist.
    ///
    /// Most applications should call `atomix.task_queue(path, settings)` instead. This function is for code
    /// that has only a [`Session`], such as a test that runs without a cluster.
    ///
    /// An existing queue adopts the given settings if it has the default settings, or if it is empty and no
    /// client has it open. However, a queue never adopts settings once [`DistributedTaskQueue::configure`]
    /// has been called on it. See [`QueueSettings`] for all of the cases.
    ///
    /// Opening a queue with the default settings never changes it. For example, a producer that starts while
    /// all workers are down doesn't reset the workers' settings.
    ///
    /// # Errors
    /// Returns [`ResourceError::OtherConfiguration`] if the queue has conflicting settings. Use
    /// [`DistributedTaskQueue::configure`] to change them. Returns [`ResourceError::BadConfiguration`] if the
    /// visibility timeout or the time limit is zero.
    ///
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
        settings: QueueSettings,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T> {
        open(session, path, &Some(settings), Sharing::Shared)
    }
}

impl<T> DistributedTaskQueue<T> {
    pub(super) fn requests(&self) -> &Arc<Requests<Queue>> {
        &self.queue.queue
    }

    pub(in crate::queue) fn handle(&self) -> &Handle<Queue> {
        &self.queue.writer
    }
}

impl<T> Keyable for DistributedTaskQueue<T> {
    fn keyed(&self, request: &KeyedRequest) -> Self {
        DistributedTaskQueue { queue: self.queue.keyed(request), ..self.clone() }
    }
}

impl<T> ResourceHandle for DistributedTaskQueue<T> {
    type State = Queue;

    fn from_handle(handle: Handle<Queue>) -> Self {
        DistributedTaskQueue {
            queue: DistributedQueue::from_handle(handle),
            reader: Arc::default(),
            lost: LostAttempts::default(),
            shortage: Shortage::default(),
            upgrade: Upgrade::default(),
        }
    }

    fn open_at(
        session: &Arc<dyn Session>,
        path: &str,
        settings: &Option<QueueSettings>,
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T> {
        let opening = opening::open(session, path, *settings, sharing);
        async move { opening.await.map(Handle::wrap) }
    }
}

impl<T> Clone for DistributedTaskQueue<T> {
    fn clone(&self) -> Self {
        DistributedTaskQueue {
            queue: self.queue.clone(),
            reader: self.reader.clone(),
            lost: self.lost.clone(),
            shortage: self.shortage.clone(),
            upgrade: self.upgrade.clone(),
        }
    }
}

impl<T> fmt::Debug for DistributedTaskQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DistributedTaskQueue").field(&self.queue).finish()
    }
}
