//! The stream that reports the changes to a queue.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use atomix_resource::{Handle, Resubscribing, ValueWatch, WatchEvent};
use bytes::Bytes;
use futures_core::Stream;
use serde::de::DeserializeOwned;

use super::read;
use crate::queue::error::QueueError;
use crate::queue::op::{QueueEvent, Unwatch, Watch};
use crate::queue::state::Queue;

/// A change to a queue, as reported by a [`QueueStream`].
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub enum QueueChange<T> {
    /// An item was added to the queue.
    Added(T),
    /// An item left the queue, either because a client finished processing it or because it was removed
    /// without being processed.
    Removed(T),
}

fn decode<T: DeserializeOwned>(change: QueueChange<Bytes>) -> Result<QueueChange<T>, QueueError> {
    Ok(match change {
        QueueChange::Added(value) => QueueChange::Added(read(&value)?),
        QueueChange::Removed(value) => QueueChange::Removed(read(&value)?),
    })
}

/// A stream of the changes to a queue, in the order in which they happened. Dropping the stream stops the
/// watch.
///
/// When you use it as a [`Stream`] and the watch ends, it yields [`QueueError::Ended`] once and then
/// finishes.
#[must_use = "dropping this value cancels the watch"]
pub struct QueueStream<T> {
    changes: ValueWatch<QueueChange<Bytes>>,
    types: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> QueueStream<T> {
    /// Submits the command that starts the watch, without waiting for the returned future to be polled.
    pub(super) fn start(
        queue: &Handle<Queue>,
    ) -> impl Future<Output = Result<Self, QueueError>> + Send + use<T> {
        let changes = ValueWatch::later::<_, _, Unwatch>(queue, &Watch {}, |event| match event {
            QueueEvent::Added(value) => WatchEvent::Value(QueueChange::Added(value)),
            QueueEvent::Removed(value) => WatchEvent::Value(QueueChange::Removed(value)),
            QueueEvent::Grant(_) => WatchEvent::Nothing,
            QueueEvent::Deleted => WatchEvent::End,
        });
        async move { Ok(QueueStream { changes: changes.await?, types: PhantomData }) }
    }

    /// Waits for the next change to the queue and returns it.
    ///
    /// # Errors
    /// - Returns [`QueueError::Ended`] if the stream has ended, for example because you read it too slowly or
    ///   the session ended. Every later call returns the same error.
    /// - Returns [`QueueError::Unreadable`] if an item can't be decoded. You can keep reading the stream
    ///   after this error.
    ///
    /// # Cancel safety
    /// Dropping the future doesn't lose any changes.
    pub async fn next(&mut self) -> Result<QueueChange<T>, QueueError> {
        decode(self.changes.next().await?)
    }

    /// Converts this stream into one that automatically restarts the watch after the stream lags or the
    /// client recovers its session.
    ///
    /// Changes may be missed while the watch restarts, so the new stream reports a gap each time.
    ///
    /// ```
    /// # use atomix_collections::{DistributedQueue, queue::QueueChange, register};
    /// # use atomix_resource::StreamItem;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(atomix_resource::Registry::new())).session();
    /// # let orders: DistributedQueue<u32> = DistributedQueue::open(&session, "/orders").await?;
    /// let mut changes = orders.watch().await?.resubscribing();
    /// orders.push(&7).await?;
    /// match changes.next().await? {
    ///     StreamItem::Value(change) => assert_eq!(change, QueueChange::Added(7)),
    ///     StreamItem::Gap => println!("changes are missing; {} orders wait", orders.len().await?),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn resubscribing(self) -> Resubscribing<QueueChange<T>, QueueError>
    where
        T: 'static,
    {
        self.changes.resubscribing().convert(|change| decode(change).map(Some), QueueError::from)
    }
}

impl<T: DeserializeOwned> Stream for QueueStream<T> {
    type Item = Result<QueueChange<T>, QueueError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let change = ready!(Stream::poll_next(Pin::new(&mut self.changes), cx));
        Poll::Ready(change.map(|change| decode(change?)))
    }
}

impl<T> fmt::Debug for QueueStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueueStream").finish_non_exhaustive()
    }
}
