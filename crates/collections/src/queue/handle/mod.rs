//! The client-side handle of a plain queue.
//!
//! The handle of a task queue is in `tasks`. Its workers are in `worker`, and its schedules are in
//! `schedule`.

mod capacity;
pub(super) mod schedule;
pub(super) mod taken;
pub(super) mod tasks;
pub(super) mod traces;
pub(super) mod watch;
pub(super) mod within;
pub(super) mod worker;

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::panic::Location;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::encoding::{Any, EncodingError, decode_value};
use atomix_resource::fencing::Fencing;
use atomix_resource::grant::{Denied, Owners, Refusal, Requests, Wait};
use atomix_resource::idempotency::{Keyable, KeyedRequest};
use atomix_resource::{
    Consistency, Effect, Handle, ResourceError, ResourceHandle, Session, Sharing, Transaction, open,
};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::taken::{Lease, Taken};
use self::tasks::status;
use self::watch::QueueStream;
use self::within::{Completion, QueueWithin};
use super::error::QueueError;
use super::op::{
    Clear, Contains, Given, Inspect, Inspection, Item, Peek, Pop, Push, QueueStatus, Remove, Returned, Take,
};
use super::state::Queue;

/// A handle to a replicated queue of items of type `T`, which delivers each item to one client.
///
/// Call `atomix.queue(path)` to get this handle. For background jobs that should be retried with a backoff,
/// use a [`DistributedTaskQueue`](crate::DistributedTaskQueue) instead. The
/// [module documentation](crate::queue) describes the guarantees and limits of both.
///
/// The handle is cheap to clone, and all clones share the same open queue. `take`, `take_for` and `pop` start
/// when you first poll their futures. The other methods submit their operations as soon as you call them.
pub struct DistributedQueue<T> {
    queue: Arc<Requests<Queue>>,
    /// The handle that sends the commands that add or remove items. It may carry a fencing token.
    writer: Handle<Queue>,
    types: PhantomData<fn() -> T>,
}

/// # Adding and taking items
impl<T: Serialize + DeserializeOwned> DistributedQueue<T> {
    /// Adds an item to the back of the queue.
    ///
    /// # Errors
    /// - Returns [`QueueError::Full`] if the queue has reached its capacity.
    /// - Returns [`ResourceError::Refused`] if the encoded item can't be decoded again as a `T`.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    #[doc(alias = "offer")]
    pub fn push<Q>(&self, item: &Q) -> impl Future<Output = Result<(), QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let pushing = encoded::<T, Q>(self.queue.handle(), item).map(|value| {
            let command = Push { value };
            worker::room::with_room(&self.writer, move |queue| {
                let push = queue.command(&command);
                async move { push.await?.1.map_err(|_| worker::rejections::noted(QueueError::Full)) }
            })
        });
        async move { pushing?.await }
    }

    /// Waits until an item is available and takes it for processing.
    ///
    /// The servers keep the item until you call [`Taken::done`], so it returns to the queue if this process
    /// crashes. Waiting clients receive items in the order in which they asked for them. If the client
    /// recovers from a lost session, the wait continues.
    ///
    /// # Errors
    /// - Returns [`QueueError::Unreadable`] if the item can't be decoded. This uses up an attempt, and the
    ///   item returns to its position in the queue unless it has no attempts left.
    /// - Returns [`QueueError::TooManyWait`] if too many requests are already waiting for an item.
    ///
    /// You can safely retry after any error. If the servers had already delivered an item, it returns to the
    /// queue.
    ///
    /// # Cancel safety
    /// Dropping the future doesn't lose an item or use up an attempt.
    #[track_caller]
    pub fn take(&self) -> impl Future<Output = Result<Taken<T>, QueueError>> + Send + use<T> {
        let take = self.request(Location::caller(), Wait::Forever);
        async move {
            let (lease, item) = take.await?;
            taken(lease, item).await
        }
    }

    /// Waits up to `limit` for an item and takes it for processing. Returns `None` if no item became
    /// available in that time.
    ///
    /// As with [`DistributedQueue::take`], you must call [`Taken::done`] to remove the item from the queue.
    ///
    /// # Errors
    /// This method fails in the same cases as [`DistributedQueue::take`].
    ///
    /// With a `limit` of zero, it also fails if the cluster is unreachable for longer than the operation
    /// timeout. If `limit` would end during the [waiting period](atomix_resource::NotDone::WaitingPeriod)
    /// after a restore, it fails immediately.
    #[track_caller]
    pub fn take_for(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<Option<Taken<T>>, QueueError>> + Send + use<T> {
        let take = self.request(Location::caller(), limit.into());
        async move {
            match take.await {
                Ok((lease, item)) => taken(lease, item).await.map(Some),
                Err(Denied::Refused(Refusal::Held | Refusal::TimedOut)) => Ok(None),
                Err(denied) => Err(denied.into()),
            }
        }
    }

    /// Removes the first item from the queue and returns it, or returns `None` if no item is available.
    ///
    /// The item is removed before you process it, so it is lost if this process crashes. If you can't afford
    /// to lose items, use [`take`](DistributedQueue::take) instead.
    ///
    /// Once you have polled the future, the item is removed even if you drop it. With a timeout or in
    /// `select!`, you should use [`DistributedQueue::take_for`], which never loses an item.
    ///
    /// # Errors
    /// Returns [`QueueError::Unreadable`] if the item can't be decoded. The item is removed anyway, and the
    /// error contains its value.
    ///
    #[doc = atomix_resource::errors_doc!(effect)]
    #[doc(alias = "poll")]
    pub fn pop(&self) -> impl Future<Output = Result<Option<T>, QueueError>> + Send + use<T> {
        let writer = self.writer.clone();
        async move { writer.command(&Pop {}).await?.1.map(|value| read_after(Effect::Done, &value)).transpose() }
    }
}

/// # Reading and watching
impl<T: Serialize + DeserializeOwned> DistributedQueue<T> {
    /// Returns the number of waiting items. Items that are taken or dead aren't counted.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn len(&self) -> impl Future<Output = Result<u64, QueueError>> + Send + use<T> {
        let inspection = self.queue.handle().query(&Inspect {}, Consistency::Linearizable);
        async move { Ok(inspection.await?.1.ready) }
    }

    /// Returns `true` if no items are waiting. The queue may still have items that are taken or dead.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn is_empty(&self) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        let len = self.len();
        async move { Ok(len.await? == 0) }
    }

    /// Returns the first item without removing it, or `None` if no item is available.
    ///
    /// # Errors
    /// Returns [`QueueError::Unreadable`] if the item can't be decoded.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn peek(&self) -> impl Future<Output = Result<Option<T>, QueueError>> + Send + use<T> {
        let peek = self.queue.handle().query(&Peek {}, Consistency::Linearizable);
        async move { peek.await?.1.map(|value| read(&value)).transpose() }
    }

    /// Returns `true` if a waiting item has the given value. Items that are taken or dead are ignored.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn contains<Q>(&self, item: &Q) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let contains = encoded::<T, Q>(self.queue.handle(), item)
            .map(|value| self.queue.handle().query(&Contains { value }, Consistency::Linearizable));
        async move { Ok(contains?.await?.1) }
    }

    /// Returns the queue's settings and the numbers of items that are waiting, taken and dead.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn inspect(&self) -> impl Future<Output = Result<Inspection, QueueError>> + Send + use<T> {
        let (status, policy) = (status(self.queue.handle()), tasks::policy(self.queue.handle()));
        async move {
            let QueueStatus { overview, settings, .. } = status.await?;
            let settings = super::QueueSettings { policy: policy.await?, ..settings.into() };
            let [ready, in_hand, dead] = overview.tasks;
            Ok(Inspection { settings, ready, in_hand, dead })
        }
    }

    /// Starts watching the queue, and returns a stream of the items that are added and removed.
    ///
    /// The stream reports every change that happens after the returned future resolves.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub fn watch(&self) -> impl Future<Output = Result<QueueStream<T>, QueueError>> + Send + use<T> {
        QueueStream::start(self.queue.handle())
    }
}

/// # Removing items
impl<T: Serialize + DeserializeOwned> DistributedQueue<T> {
    /// Removes the first waiting item that has the given value, and returns `true` if there was one. Items
    /// that are taken or dead are ignored.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn remove<Q>(&self, item: &Q) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let remove =
            encoded::<T, Q>(self.queue.handle(), item).map(|value| self.writer.command(&Remove { value }));
        async move { Ok(remove?.await?.1) }
    }

    /// Removes all waiting items. Items that are taken or dead remain in the queue.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn clear(&self) -> impl Future<Output = Result<(), QueueError>> + Send + use<T> {
        self.writer.command(&Clear {}).reply()
    }
}

/// # Transactions
impl<T> DistributedQueue<T> {
    /// Returns a handle for reading and changing this queue as part of a
    /// [transaction](atomix_resource::transaction).
    ///
    /// This example atomically moves an item from one queue to another:
    ///
    /// ```
    /// # use atomix_collections::{DistributedQueue, register};
    /// # use atomix_resource::Transaction;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let new: DistributedQueue<u32> = DistributedQueue::open(&session, "/new").await?;
    /// # let seen: DistributedQueue<u32> = DistributedQueue::open(&session, "/seen").await?;
    /// new.push(&7).await?;
    /// Transaction::run(async |txn| {
    ///     if let Some(item) = new.within(&txn).peek().await? {
    ///         new.within(&txn).pop();
    ///         seen.within(&txn).push(&item);
    ///     }
    ///     Ok(())
    /// })
    /// .await?;
    /// assert_eq!((new.len().await?, seen.peek().await?), (0, Some(7)));
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> QueueWithin<'a, T> {
        QueueWithin { scope: self.writer.within(transaction), queue: &self.writer, types: PhantomData }
    }
}

/// # Fencing
impl<T: Serialize + DeserializeOwned> DistributedQueue<T> {
    /// Returns a new handle to the same queue. Writes through the new handle carry `guard`'s fencing
    /// token.
    ///
    /// Once the guard's lock has a newer holder, writes through the returned handle fail with
    /// [`ResourceError::Fenced`]. See [`Handle::fenced`] for details.
    ///
    /// [`take`](DistributedQueue::take) isn't fenced, so it still delivers an item after the lock has a newer
    /// holder. However, [`Taken::done`] is then rejected, and the item returns to its position in the queue.
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        DistributedQueue { writer: self.writer.fenced(guard), ..self.clone() }
    }
}

/// # Opening a queue and getting its path
impl<T: Serialize + DeserializeOwned> DistributedQueue<T> {
    /// Returns the path of the queue.
    #[must_use]
    pub fn path(&self) -> &str {
        self.queue.handle().path()
    }

    /// Opens the queue at `path`, creating it if it doesn't exist. An existing queue keeps its settings.
    ///
    /// Most applications should call `atomix.queue(path)` instead. This function is for code that has only a
    /// [`Session`], such as a test that runs without a cluster.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T> {
        open(session, path, &None, Sharing::Shared)
    }
}

impl<T: Serialize + DeserializeOwned> DistributedQueue<T> {
    /// Requests an item. `location` identifies the application's call in logs and errors.
    fn request(
        &self,
        location: &'static Location<'static>,
        wait: Wait,
    ) -> impl Future<Output = Result<(Lease, Bytes), Denied>> + Send + use<T> {
        let writer = Owners::unchanged(|| self.writer.clone());
        let queue = self.queue.clone();
        async move {
            let attempt = |wait, until| {
                let request = || queue.request_with_wait(location, &Take { wait }, wait, until);
                let request = writer.check_owners().map(|()| request());
                async move { request?.await }
            };
            match queue.keep_waiting(wait, attempt).await? {
                (hold, Given::Item(Item { value, attempts, returned })) => Ok((
                    Lease { queue, writer, hold, attempts, returned, completion: Completion::default() },
                    value,
                )),
                (_, Given::Outcome(_)) => Err(ResourceError::Undecodable.into()),
            }
        }
    }
}

async fn taken<T: DeserializeOwned>(lease: Lease, item: Bytes) -> Result<Taken<T>, QueueError> {
    let unreadable = match read(&item) {
        Ok(value) => return Ok(Taken { value, lease }),
        Err(error) => error,
    };
    lease.give_back(Returned::Unreadable).await?;
    Err(unreadable)
}

fn encoded<T, Q>(queue: &Handle<Queue>, value: &Q) -> Result<Bytes, ResourceError>
where
    T: Serialize + DeserializeOwned,
    Q: Serialize + ?Sized,
{
    queue.encoder().readable_value::<T, Q>(value).map_err(EncodingError::not_sent)
}

/// Decodes an item for a call that didn't remove it, so an error has the effect "not done".
fn read<T: DeserializeOwned>(value: &Bytes) -> Result<T, QueueError> {
    read_after(Effect::NotDone, value)
}

/// Decodes an item. If decoding fails, the error reports `effect` as the effect of the call.
fn read_after<T: DeserializeOwned>(effect: Effect, value: &Bytes) -> Result<T, QueueError> {
    decode_value(value).map_err(|reason| {
        let reason = reason.with_effect(effect);
        match decode_value::<Any>(value) {
            Ok(value) => QueueError::Unreadable { value: value.to_string(), reason },
            Err(_) => ResourceError::with_effect_of(&reason).into(),
        }
    })
}

impl<T> Keyable for DistributedQueue<T> {
    fn keyed(&self, request: &KeyedRequest) -> Self {
        DistributedQueue { writer: self.writer.keyed(request), ..self.clone() }
    }
}

impl<T> ResourceHandle for DistributedQueue<T> {
    type State = Queue;

    fn from_handle(handle: Handle<Queue>) -> Self {
        DistributedQueue { writer: handle.clone(), queue: Requests::new(handle), types: PhantomData }
    }
}

impl<T> Clone for DistributedQueue<T> {
    fn clone(&self) -> Self {
        DistributedQueue { queue: self.queue.clone(), writer: self.writer.clone(), types: PhantomData }
    }
}

impl<T> fmt::Debug for DistributedQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DistributedQueue").field(&self.queue).finish()
    }
}
