//! The methods that cancel a task or run it early, and that pause or configure the queue.

use std::time::Duration;

use atomix_resource::{Consistency, Index, ResourceError};
use futures_util::future::Either;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DistributedTaskQueue, status};
use crate::queue::error::QueueError;
use crate::queue::op::{
    Abort, Adjust, Cancel, CancelGroup, Pause, PauseFor, Policy, Reconfigure, ResumesIn, RunNow, Selector,
};
use crate::queue::settings::{QueueSettings, milliseconds};

/// # Canceling tasks and running them early
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Cancels the waiting task with the given ID, which removes it from the queue. Returns `false` if the
    /// task is in progress, dead or no longer in the queue. To cancel a task even if it is in progress, use
    /// [`abort`](Self::abort).
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn cancel(&self, id: Index) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Cancel { task: Selector::Id(id) }).reply()
    }

    /// Cancels the waiting task with the given [deduplication key](super::TaskOptions::key), which removes it
    /// from the queue. Returns `false` if no task with that key is waiting.
    ///
    /// A waiting [rerun](super::TaskOptions::rerun) with this key is canceled too, but a task in progress is
    /// not. A task that exceeded its [visibility timeout](QueueSettings::patience) counts as waiting, even if
    /// its handler is still running. To cancel a task by its ID, use
    /// [`cancel`](DistributedTaskQueue::cancel).
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn cancel_by_key(&self, key: &str) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Cancel { task: Selector::Key(key.into()) }).reply()
    }

    /// Cancels all waiting tasks of a [group](super::TaskOptions::group), and returns how many there were. Tasks
    /// that are in progress continue.
    ///
    /// The tasks are canceled in batches of up to 1,000, with one command per batch. If you drop the future, no
    /// more batches are sent. Tasks that are submitted during the call aren't canceled.
    ///
    /// # Errors
    /// Returns [`ResourceError::NotUnderstood`], without changing anything, until the cluster has finished
    /// upgrading to version 0.3.0. Otherwise, this method fails in the same cases as
    /// [`DistributedTaskQueue::revive_all`].
    pub fn cancel_group(&self, group: &str) -> impl Future<Output = Result<u64, QueueError>> + Send + use<T> {
        let group = group.to_owned();
        self.in_bulk(move |from| CancelGroup { group: group.clone(), from })
    }

    /// Cancels the task with the given ID, whether it is waiting or in progress. Returns `false` if the task
    /// is dead or no longer in the queue.
    ///
    /// If the task is in progress, its worker cancels the handler, as it does at a [time
    /// limit](QueueSettings::time_limit). The task isn't retried, its result is ignored, and the cluster
    /// rejects its [fenced writes](crate::queue::Attempt) from now on.
    ///
    /// This method doesn't wait for the handler to stop. The task counts as in progress, and holds up later
    /// tasks with the same group or key, until the worker confirms that the handler has stopped, the attempt
    /// times out, or the worker's session ends. Its outcome is then
    /// [`Removed`](crate::queue::Outcome::Removed). If the handler hangs, abort the task a second time, which
    /// removes it immediately and lets those tasks start.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::{QueueSettings, TaskOptions};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", QueueSettings::default()).await?;
    /// mails.submit("ada@example.org").await?;
    /// let running = mails.take().await?;
    /// assert!(mails.abort(running.attempt().id()).await?);
    /// running.lost().await;
    /// assert!(!running.done().await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`ResourceError::NotUnderstood`], without changing anything, until the cluster has finished
    /// upgrading to version 0.2.0.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    #[doc(alias = "cancel_running", alias = "kill")]
    pub fn abort(&self, id: Index) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Abort { task: Selector::Id(id) }).reply()
    }

    /// [Aborts](Self::abort) the task with the given [deduplication key](super::TaskOptions::key), along with
    /// any waiting [rerun](super::TaskOptions::rerun). Returns `false` if no task with that key is waiting or
    /// in progress.
    ///
    /// You can submit a new task with the same key immediately. It starts once the old one has stopped.
    /// Aborting the key again only counts as the old task's second abort if no such new task is waiting.
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedTaskQueue::abort`].
    pub fn abort_by_key(&self, key: &str) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Abort { task: Selector::Key(key.into()) }).reply()
    }

    /// Ends the delay, backoff or sleep of the waiting task with the given ID, so that it is due now. Returns
    /// `false` if the task is in progress, dead or no longer in the queue. A dead task that waits to be undone
    /// counts as waiting, and its undo handler becomes due.
    ///
    /// The task keeps its ID, its attempt count and its place in its group. Like any due task, it still waits
    /// for earlier tasks in that group, for the end of a pause and for the rate limit.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::{QueueSettings, TaskOptions};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", QueueSettings::default()).await?;
    /// let tomorrow = TaskOptions::new().delay(std::time::Duration::from_secs(86_400));
    /// let reminder = mails.submit_with("ada@example.org", tomorrow).await?;
    /// assert!(mails.run_now(reminder.id).await?);
    /// assert_eq!(mails.take().await?.attempt().id(), reminder.id);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`ResourceError::NotUnderstood`], without changing anything, until the cluster has finished
    /// upgrading to version 0.2.0.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    #[doc(alias = "promote", alias = "retry_now")]
    pub fn run_now(&self, id: Index) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&RunNow { task: Selector::Id(id) }).reply()
    }

    /// Makes the waiting task with the given [deduplication key](super::TaskOptions::key) due now, as
    /// [`run_now`](Self::run_now) does. Returns `false` if no task with that key is waiting.
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedTaskQueue::run_now`].
    pub fn run_now_by_key(
        &self,
        key: &str,
    ) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&RunNow { task: Selector::Key(key.into()) }).reply()
    }
}

/// # Pausing and configuring
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Pauses the queue, so that workers receive no tasks until you call [`DistributedTaskQueue::resume`].
    /// Returns `false` if the queue was already paused without a time limit.
    ///
    /// Attempts that are in progress continue, and producers can still submit tasks. Pausing is useful while
    /// a dependency of all workers is down, because it keeps tasks from using up their attempts.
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

    /// Pauses the queue for `duration`, for example because a provider asked you to slow down. Returns
    /// `false` if this changed nothing, because the queue was already paused for at least that long.
    ///
    /// The servers resume the queue, even if this client has crashed. The call never shortens a longer pause,
    /// and never ends one that was started with [`pause`](Self::pause), so many handlers can make it at once.
    /// The duration is measured in cluster time, which doesn't advance while the cluster has no leader.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::{QueueSettings, TaskOptions};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", QueueSettings::default()).await?;
    /// let minute = std::time::Duration::from_secs(60);
    /// assert!(mails.pause_for(5 * minute).await?);
    /// assert!(!mails.pause_for(minute).await?);
    /// assert!(mails.resumes_in().await? > Some(minute));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`ResourceError::NotUnderstood`], without changing anything, until the cluster has finished
    /// upgrading to version 0.2.0.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn pause_for(
        &self,
        duration: Duration,
    ) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&PauseFor { ms: milliseconds(duration) }).reply()
    }

    /// Returns how much of a [timed pause](Self::pause_for) remains, or `None` if the queue isn't paused or
    /// is paused until you resume it.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn resumes_in(&self) -> impl Future<Output = Result<Option<Duration>, QueueError>> + Send + use<T> {
        let left = self.handle().query(&ResumesIn {}, Consistency::Linearizable);
        async move {
            match left.await {
                // A cluster that hasn't enabled this query has no timed pauses either.
                Err(ResourceError::NotUnderstood { .. }) => Ok(None),
                left => Ok(left?.1.map(Duration::from_millis)),
            }
        }
    }

    /// Resumes delivering tasks after a [pause](DistributedTaskQueue::pause), including a
    /// [timed](Self::pause_for) one. Returns `false` if the queue wasn't paused.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn resume(&self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Pause { is_paused: false }).reply()
    }

    /// Returns `true` if the queue is [paused](DistributedTaskQueue::pause).
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn is_paused(&self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        let status = status(self.handle());
        async move { Ok(status.await?.is_paused) }
    }

    /// Replaces all of the queue's settings. You can call this method while the queue is in use. Only
    /// [`keep_results`](QueueSettings::keep_results) and [`group_concurrency`](QueueSettings::group_concurrency)
    /// keep their values if you leave them out.
    ///
    /// Handles that were opened with other settings keep working under the new ones. From then on, opening
    /// the queue with different settings succeeds and logs a warning instead of failing. Attempts that are in
    /// progress keep their visibility timeout and time limit, and waiting tasks keep their due times.
    ///
    /// To deploy a version of your application that needs different settings, open the queue with
    /// `atomix.get(path)`, which accepts any settings, and then call this method.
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
    /// Returns [`ResourceError::BadConfiguration`] if the visibility timeout or the time limit is zero.
    ///
    #[doc = atomix_resource::errors_doc!(effect)]
    pub fn configure(
        &self,
        settings: QueueSettings,
    ) -> impl Future<Output = Result<(), QueueError>> + Send + use<T> {
        let checked = settings.check(self.path());
        let (policy, settings) = (settings.policy, settings.into());
        let call = checked.map(|()| {
            if policy == Policy::default() {
                return Either::Left(self.handle().command(&Reconfigure { settings }).reply());
            }
            let call = self.handle().command(&Adjust { policy, settings: Some(settings) });
            Either::Right(async move { Ok(call.await.map(drop)?) })
        });
        async move { call?.await }
    }
}
