//! The handle of a task queue.

mod opening;

// Rustdoc shows the methods of these modules in this order. Blank lines keep rustfmt from sorting them.
mod submitting;

mod working;

mod scheduling;

mod listing;

mod dead;

use std::fmt;
use std::sync::{Arc, OnceLock};

use atomix_resource::grant::Requests;
use atomix_resource::receipts::{Keyable, KeyedRequest};
use atomix_resource::{Handle, Index, ResourceError, ResourceHandle, Session, Sharing, Transaction, open};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::dead::DeadTask;
pub use self::listing::{AttemptError, TaskInfo};
pub(super) use self::opening::status;
pub(super) use self::submitting::FullTask;
pub use self::submitting::TaskOptions;
use super::DistributedQueue;
use super::within::TaskQueueWithin;
use super::worker::{LostAttempts, Shortage};
use crate::legacy;
use crate::queue::error::QueueError;
use crate::queue::op::{Cancel, Pause, Reader, Reconfigure, Selector};
use crate::queue::settings::QueueSettings;
use crate::queue::state::Queue;

/// A queue of tasks of the type `T`, with retries, delays and schedules.
///
/// Producers [`submit`](DistributedTaskQueue::submit) tasks, and each instance of a service runs a
/// [`worker`](DistributedTaskQueue::worker).
///
/// `atomix.task_queue(path, settings)` returns this handle. The [module](crate::queue) has the guarantees and
/// an example.
///
/// | to | call |
/// |---|---|
/// | add a task with options, or in a transaction | [`submit_with`](Self::submit_with), [`within`](Self::within) |
/// | add tasks on a schedule, as with cron | [`schedule`](Self::schedule) |
/// | see waiting or dead tasks | [`counts`](Self::counts), [`list`](Self::list) |
/// | retry or remove a dead task | [`revive`](Self::revive), [`discard`](Self::discard) |
/// | operate the queue | [`pause`](Self::pause), [`resume`](Self::resume), [`configure`](Self::configure) |
///
/// Clones are cheap and share the open queue.
pub struct DistributedTaskQueue<T> {
    pub(super) queue: DistributedQueue<T>,
    /// Set once this handle could not decode a task.
    pub(super) reader: Arc<OnceLock<Reader>>,
    pub(super) lost: LostAttempts,
    pub(super) shortage: Shortage,
}

/// # Transactions
impl<T> DistributedTaskQueue<T> {
    /// Returns this queue as a part of a [transaction](atomix_resource::transaction). So a service can store
    /// an order together with its task.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> TaskQueueWithin<'a, T> {
        TaskQueueWithin(self.queue.within(transaction))
    }
}

/// # Cancelling tasks
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Removes a waiting task. Returns `false` if the task is in progress, dead or gone.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn cancel(&self, id: Index) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Cancel { task: Selector::Id(id) }).reply()
    }

    /// Prefer this to [`cancel`](DistributedTaskQueue::cancel) if you know the [key](TaskOptions::key) of the
    /// task, but not its id.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn cancel_by_key(&self, key: &str) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Cancel { task: Selector::Key(key.into()) }).reply()
    }
}

/// # Pausing and configuring
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Hands out no further task until [`DistributedTaskQueue::resume`]. Attempts that are in progress go on, and
    /// clients can still submit. Returns `false` if the queue was paused already.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::QueueSettings;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", QueueSettings::default()).await?;
    /// mails.pause().await?;
    /// mails.submit("ada@example.org").await?;
    /// assert!(mails.is_paused().await? && mails.take_for(std::time::Duration::ZERO).await?.is_none());
    /// println!("the oldest mail has waited for {:?}", mails.longest_wait().await?);
    /// assert!(mails.resume().await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn pause(&self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Pause { is_paused: true }).reply()
    }

    /// Ends a [pause](DistributedTaskQueue::pause). Returns `false` if the queue was not paused.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn resume(&self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Pause { is_paused: false }).reply()
    }

    /// Returns whether the queue is [paused](DistributedTaskQueue::pause).
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn is_paused(&self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        let status = status(self.handle());
        async move { Ok(status.await?.is_paused) }
    }

    /// Replaces the settings while the queue is in use. Handles that were opened with other settings go on,
    /// and later openings with other settings succeed with a warning in the log. An attempt that is in
    /// progress keeps its patience and its time limit, and a waiting task stays due at the same time.
    ///
    /// To deploy a release with other settings, open the queue with `atomix.get(path)`, which accepts any
    /// settings, and then call this method.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::QueueSettings;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", QueueSettings::default()).await?;
    /// mails.configure(QueueSettings::default().attempts(5)).await?;
    /// # assert_eq!(mails.inspect().await?.settings.get_attempts(), Some(5));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ResourceError::NotUnderstood`] for a rate limit, while a server has a release before 0.1.3.
    ///
    #[doc = atomix_resource::errors_doc!(effect)]
    ///
    /// # Cancel safety
    /// If the future is dropped, the settings may or may not be replaced, because servers before 0.1.3 need a
    /// second command. A retry is safe.
    pub fn configure(
        &self,
        settings: QueueSettings,
    ) -> impl Future<Output = Result<(), QueueError>> + Send + use<T> {
        let configuring = self.handle().command(&Reconfigure { settings: settings.into() });
        let handle = self.handle().clone();
        async move {
            match configuring.await {
                Err(ResourceError::NotUnderstood { .. }) if settings.rate.is_none() => {
                    legacy::queue::configure(&handle, settings).reply().await
                }
                configured => Ok(configured.map(drop)?),
            }
        }
    }
}

/// # Path and opening
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Returns the path of the queue.
    #[must_use]
    pub fn path(&self) -> &str {
        self.queue.path()
    }

    /// Prefer `atomix.task_queue(path, settings)`, unless you have only a [`Session`], as in a test without a
    /// cluster.
    ///
    /// Opens the task queue at a path, and creates it with these settings if there is none. An existing queue
    /// adopts these settings if it has the default ones, or if it is empty, unused, and was never configured.
    ///
    /// Opening with the default settings changes nothing. For example, a producer that starts while all
    /// workers are down does not reset their settings.
    ///
    /// # Errors
    /// [`ResourceError::OtherConfiguration`] if the queue has other settings.
    /// [`DistributedTaskQueue::configure`] changes them.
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
        }
    }
}

impl<T> fmt::Debug for DistributedTaskQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DistributedTaskQueue").field(&self.queue).finish()
    }
}
