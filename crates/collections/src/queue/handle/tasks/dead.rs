//! Listing, reviving and discarding dead tasks.

use atomix_resource::{Apply, Consistency, Index, Operation, ResourceError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::DistributedTaskQueue;
use crate::queue::error::QueueError;
use crate::queue::handle::read;
use crate::queue::op::{BulkProgress, Cursor, Dead, Discard, DiscardAll, Returned, Revive, ReviveAll};
use crate::queue::state::Queue;

/// A task that was handed out as often as the queue allows, and never done. [`TaskInfo`](super::TaskInfo) also has its errors.
#[derive(Debug)]
pub struct DeadTask<T> {
    /// Names the task.
    pub id: Index,
    /// The task, unless it does not decode.
    pub task: Result<T, QueueError>,
    /// How often it was handed out.
    pub attempts: u32,
    /// Why the task last returned to the queue.
    pub returned: Option<Returned>,
}

/// # Dead tasks
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Retries a dead task, for example after you have fixed its handler. The task returns to its place, and
    /// gets all its attempts again. Returns `false` if there is no dead task with this id, or if another task
    /// with its key waits or is in progress.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn revive(&self, id: Index) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Revive { item: id }).reply()
    }

    /// [Revives](DistributedTaskQueue::revive) all dead tasks whose keys are free, and returns their number. A
    /// task that dies again meanwhile stays dead.
    ///
    /// One command handles up to 1,000 tasks. If the future is dropped, no further command follows.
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
    /// [`ResourceError::PartlyDone`] if a command after the first fails. Another call handles the remaining
    /// tasks.
    ///
    #[doc = atomix_resource::errors_doc!(effect)]
    #[doc(alias = "redrive")]
    pub fn revive_all(&self) -> impl Future<Output = Result<u64, QueueError>> + Send + use<T> {
        self.in_bulk(|from| ReviveAll { from })
    }

    /// Removes a dead task. Returns whether there was one with this id.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn discard(&self, id: Index) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Discard { item: id }).reply()
    }

    /// Removes all dead tasks, and returns their number. Otherwise as [`DistributedTaskQueue::revive_all`].
    ///
    /// # Errors
    /// The same as for [`DistributedTaskQueue::revive_all`].
    pub fn discard_all(&self) -> impl Future<Output = Result<u64, QueueError>> + Send + use<T> {
        self.in_bulk(|from| DiscardAll { from })
    }

    /// Prefer this to [`list`](DistributedTaskQueue::list) to get all dead tasks in one call, if you don't
    /// need their errors.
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

    fn in_bulk<O>(
        &self,
        command: fn(Option<Cursor>) -> O,
    ) -> impl Future<Output = Result<u64, QueueError>> + Send + use<T, O>
    where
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
                    ResourceError::PartlyDone(format!(
                        "{tasks} dead tasks were handled, and further ones may be: {error}"
                    ))
                })?;
                tasks += progress.tasks;
                next = progress.next;
            }
            Ok(tasks)
        }
    }
}
