//! The methods that list, revive and discard dead tasks.

use atomix_resource::{Apply, Consistency, Index, Operation};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::DistributedTaskQueue;
use crate::queue::error::QueueError;
use crate::queue::handle::read;
use crate::queue::op::{BulkProgress, Cursor, Dead, Discard, DiscardAll, Returned, Revive, ReviveAll};
use crate::queue::state::Queue;

/// A task that used up its attempts or failed permanently, as returned by [`DistributedTaskQueue::dead`].
///
/// To see a dead task's errors as well, get its [`TaskInfo`](super::TaskInfo).
#[derive(Debug, Serialize)]
pub struct DeadTask<T> {
    /// The task's ID, which you can use to revive or discard it.
    pub id: Index,
    /// The task's value, or an error if the value can't be decoded as a `T`.
    #[serde(serialize_with = "super::listing::serialize_task", bound = "T: Serialize")]
    pub task: Result<T, QueueError>,
    /// The number of attempts that the task used.
    pub attempts: u32,
    /// The reason why the task's last attempt ended.
    pub returned: Option<Returned>,
}

/// # Dead tasks
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Queues a dead task again, for example after you have fixed its handler.
    ///
    /// The task returns to its position in the queue with a fresh set of attempts. Returns `false` if there
    /// is no dead task with this ID, or if another task with the same deduplication key is waiting or in
    /// progress. It also returns `false` once an [undo handler](crate::queue::Worker::undo) has started on the
    /// task. A revived task keeps the outputs of its steps.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn revive(&self, id: Index) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Revive { item: id }).reply()
    }

    /// [Revives](DistributedTaskQueue::revive) all dead tasks, and returns how many were revived.
    ///
    /// A dead task is skipped if another task with the same deduplication key is waiting or in progress. Each
    /// task is revived at most once per call, so a task that becomes dead again during the call remains dead.
    ///
    /// The tasks are revived in batches of up to 1,000, with one command per batch. If you drop the future,
    /// no more batches are sent.
    ///
    /// ```
    /// # use atomix_collections::{DistributedTaskQueue, register};
    /// # use atomix_collections::queue::{Failure, QueueSettings};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", QueueSettings::default()).await?;
    /// mails.submit("ada@example.org").await?;
    /// mails.take().await?.fail(Failure::permanent("the mail server is away")).await?;
    /// assert_eq!(mails.revive_all().await?, 1);
    /// assert_eq!(mails.discard_all().await?, 0);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`ResourceError::PartlyDone`](crate::ResourceError::PartlyDone) if a batch other than the first
    /// fails. Call the method again to handle the remaining tasks.
    ///
    #[doc = atomix_resource::errors_doc!(effect)]
    #[doc(alias = "redrive")]
    pub fn revive_all(&self) -> impl Future<Output = Result<u64, QueueError>> + Send + use<T> {
        self.in_bulk(|from| ReviveAll { from })
    }

    /// Permanently removes a dead task. Returns `false` if there is no dead task with this ID, or if it still
    /// needs [undoing](crate::queue::Worker::undo).
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn discard(&self, id: Index) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Discard { item: id }).reply()
    }

    /// Permanently removes all dead tasks that need no undoing, and returns how many were removed.
    ///
    /// The tasks are removed in batches, in the same way as [`DistributedTaskQueue::revive_all`] revives
    /// them. If you drop the future, no more batches are sent.
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedTaskQueue::revive_all`].
    pub fn discard_all(&self) -> impl Future<Output = Result<u64, QueueError>> + Send + use<T> {
        self.in_bulk(|from| DiscardAll { from })
    }

    /// Returns all dead tasks, ordered by ID.
    ///
    /// The result doesn't include the tasks' errors. To see those, or to read the dead tasks one page at a
    /// time, use [`list`](DistributedTaskQueue::list).
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub async fn dead(&self) -> Result<Vec<DeadTask<T>>, QueueError> {
        let mut dead = Vec::new();
        let mut after = Index::ZERO;
        loop {
            let page = self.handle().query(&Dead { after }, Consistency::Linearizable).await?.1;
            let Some((last, _)) = page.last() else { return Ok(dead) };
            after = *last;
            dead.extend(page.into_iter().map(|(id, item)| DeadTask {
                id,
                task: read(&item.value),
                attempts: item.attempts,
                returned: item.returned,
            }));
        }
    }

    pub(super) fn in_bulk<O, C>(
        &self,
        command: C,
    ) -> impl Future<Output = Result<u64, QueueError>> + Send + use<T, O, C>
    where
        C: Fn(Option<Cursor>) -> O + Send,
        O: Operation<Reply = BulkProgress>,
        Queue: Apply<O>,
    {
        let first = self.handle().command(&command(None));
        let handle = self.handle().reserved();
        async move {
            let BulkProgress { mut tasks, mut next } = first.await?.1;
            while next.is_some() {
                let later = handle.command(&command(next));
                let (_, progress) = later.await.map_err(|error| {
                    let progress = format!("at least {tasks} tasks were handled before an error occurred");
                    QueueError::from(error).after_steps(&progress)
                })?;
                tasks += progress.tasks;
                next = progress.next;
            }
            Ok(tasks)
        }
    }
}
