//! The handle of a topic.

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use atomix_resource::encoding::{EncodingError, decode_value};
use atomix_resource::receipts::{Keyable, KeyedRequest};
use atomix_resource::stream::StreamEnd;
use atomix_resource::{
    Bytes, Consistency, Effect, Handle, HasEffect, ResourceError, ResourceHandle, Resubscribing, Session,
    Sharing, ValueWatch, WatchEvent, open,
};
use futures_core::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::op::{Publish, Subscribe, Subscriptions, TopicEvent, Unsubscribe};
use super::state::Topic;

/// When [`DistributedTopic::publish`] completes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Delivery {
    /// When the message is in the log. It reaches the subscribers soon after.
    #[default]
    Sequential,
    /// When the message is also in the stream of each live subscriber that has not lagged.
    Atomic,
}

/// A topic with messages of the type `T`.
///
/// `atomix.topic(path)` returns this handle. The [module](crate::topic) has the guarantees and an example.
///
/// Clones are cheap and share the open topic. Each method submits its command when it is called.
pub struct DistributedTopic<T> {
    pub(super) handle: Handle<Topic>,
    pub(super) delivery: Delivery,
    messages: PhantomData<fn() -> T>,
}

/// # Publishing and subscribing
impl<T: Serialize + DeserializeOwned> DistributedTopic<T> {
    /// Sends a message to all subscribers. Returns the number of subscriptions.
    ///
    /// The message can have any type whose encoding reads as a `T`, such as `&str` for `String`. This call
    /// checks that.
    ///
    /// # Errors
    /// - [`ResourceError::Refused`] if a `T` can't be read back from its encoding.
    /// - [`NotDone::TooLarge`](crate::NotDone::TooLarge) if the message exceeds about 1 MiB.
    /// - [`ResourceError::Deleted`] if the topic was deleted.
    /// - [`ResourceError::Unconfirmed`] with [`Delivery::Atomic`], if the message was published but its
    ///   delivery is not confirmed.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn publish<Q>(
        &self,
        message: &Q,
    ) -> impl Future<Output = Result<u64, ResourceError>> + Send + use<T, Q>
    where
        Q: Serialize + ?Sized,
    {
        let is_atomic = self.delivery == Delivery::Atomic;
        let publish = self
            .handle
            .encoder()
            .readable_value::<T, Q>(message)
            .map(|message| Publish { message, is_atomic });
        let sent = publish.map(|publish| -> Pin<Box<dyn Future<Output = _> + Send>> {
            match self.delivery {
                Delivery::Sequential => Box::pin(self.handle.command(&publish)),
                Delivery::Atomic => Box::pin(self.handle.command_delivered(&publish)),
            }
        });
        async move { Ok(sent.map_err(EncodingError::not_sent)?.await?.1) }
    }

    /// Subscribes to the messages that are published from now on. When the future completes, the client is
    /// subscribed.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    #[doc(alias = "subscribe")]
    pub fn on_message(&self) -> impl Future<Output = Result<Messages<T>, ResourceError>> + Send + use<T> {
        let messages =
            ValueWatch::later::<_, _, Unsubscribe>(&self.handle, &Subscribe {}, |event| match event {
                TopicEvent::Message(message) => WatchEvent::Value(message),
                TopicEvent::Deleted => WatchEvent::End,
            });
        async move { Ok(Messages { messages: messages.await?, is_over: false, types: PhantomData }) }
    }

    /// Returns a handle whose [`publish`](DistributedTopic::publish) waits for another kind of delivery. For
    /// example, with [`Delivery::Atomic`] it waits until the live subscribers have the message. The default
    /// is [`Delivery::Sequential`].
    #[must_use]
    pub fn with(&self, delivery: Delivery) -> Self {
        DistributedTopic { delivery, ..self.clone() }
    }

    /// Returns the number of subscriptions. Linearizable.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn subscriptions(&self) -> impl Future<Output = Result<u64, ResourceError>> + Send + use<T> {
        self.handle.query(&Subscriptions {}, Consistency::Linearizable).reply()
    }
}

/// # Path and opening
impl<T: Serialize + DeserializeOwned> DistributedTopic<T> {
    /// Returns the path of the topic.
    #[must_use]
    pub fn path(&self) -> &str {
        self.handle.path()
    }

    /// Prefer `atomix.topic(path)`, unless you have only a [`Session`], as in a test without a cluster.
    ///
    /// Opens the topic at a path, and creates it if there is none.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T> {
        open(session, path, &(), Sharing::Shared)
    }
}

impl<T> Keyable for DistributedTopic<T> {
    fn keyed(&self, request: &KeyedRequest) -> Self {
        DistributedTopic { handle: self.handle.keyed(request), ..self.clone() }
    }
}

impl<T: Serialize + DeserializeOwned> ResourceHandle for DistributedTopic<T> {
    type State = Topic;

    fn from_handle(handle: Handle<Topic>) -> Self {
        DistributedTopic { handle, delivery: Delivery::default(), messages: PhantomData }
    }
}

impl<T> Clone for DistributedTopic<T> {
    fn clone(&self) -> Self {
        DistributedTopic { handle: self.handle.clone(), delivery: self.delivery, messages: PhantomData }
    }
}

impl<T> fmt::Debug for DistributedTopic<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DistributedTopic")
            .field("path", &self.handle.path())
            .field("delivery", &self.delivery)
            .finish_non_exhaustive()
    }
}

/// Why there is no message.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MessageError {
    /// One message does not decode as the type of this stream. The stream goes on with the next one.
    #[error("a message can't be read: {0}")]
    Unreadable(EncodingError),
    /// The stream has ended.
    #[error(transparent)]
    Ended(#[from] StreamEnd),
}

impl From<ResourceError> for MessageError {
    fn from(error: ResourceError) -> Self {
        MessageError::Ended(error.into())
    }
}

impl MessageError {
    /// Returns whether the call certainly has changed nothing. That is always so for reading a stream.
    #[must_use]
    pub fn is_not_done(&self) -> bool {
        self.effect() == Effect::NotDone
    }

    /// Returns whether it is unknown if the call has changed something. That is never so for reading a
    /// stream.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.effect() == Effect::Unknown
    }
}

/// Reading a stream changes nothing.
impl HasEffect for MessageError {
    fn effect(&self) -> Effect {
        match self {
            MessageError::Unreadable(_) | MessageError::Ended(_) => Effect::NotDone,
        }
    }
}

/// The messages of a topic, in the order of the log.
/// [`DistributedTopic::on_message`](super::DistributedTopic::on_message) returns it.
///
/// This is also a [`Stream`], whose last item is the error that ended it. To end the subscription, drop it.
#[must_use = "dropping the stream ends the subscription"]
pub struct Messages<T> {
    messages: ValueWatch<Bytes>,
    /// The [`Stream`] has returned its last item.
    is_over: bool,
    types: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Messages<T> {
    /// Waits for the next message. If the future is dropped, no message is lost.
    ///
    /// # Errors
    /// - [`MessageError::Ended`] if the stream has ended, for example because the program has read too slowly
    ///   or the session has ended. Each later call returns that error too.
    /// - [`MessageError::Unreadable`] if a message does not decode. The stream continues after this error.
    pub async fn next(&mut self) -> Result<T, MessageError> {
        poll_fn(|cx| self.poll(cx)).await
    }

    /// Makes the stream subscribe again after its client has recovered, or after it has lagged. In place of
    /// the messages in between, it returns [`StreamItem::Gap`](atomix_resource::StreamItem::Gap).
    ///
    /// ```
    /// # use atomix_messaging::*;
    /// # use atomix_resource::StreamItem;
    /// # use atomix_testkit::loopback::Loopback;
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = Loopback::new(register(atomix_resource::Registry::new())).session();
    /// let topic = DistributedTopic::<String>::open(&session, "/news").await?;
    /// let mut messages = topic.on_message().await?.resubscribing();
    /// topic.publish("Hello world!").await?;
    /// match messages.next().await? {
    ///     StreamItem::Value(message) => assert_eq!(message, "Hello world!"),
    ///     StreamItem::Gap => println!("messages may be missing"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn resubscribing(self) -> Resubscribing<T, MessageError>
    where
        T: 'static,
    {
        let decode = |message: Bytes| decode_value(&message).map(Some).map_err(MessageError::Unreadable);
        self.messages.resubscribing().convert(decode, MessageError::Ended)
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<T, MessageError>> {
        let message = ready!(self.messages.poll_next(cx))?;
        Poll::Ready(decode_value(&message).map_err(MessageError::Unreadable))
    }
}

impl<T: DeserializeOwned> Stream for Messages<T> {
    type Item = Result<T, MessageError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let message = ready!(self.poll(cx));
        self.is_over = matches!(message, Err(MessageError::Ended(_)));
        Poll::Ready(Some(message))
    }
}

impl<T> fmt::Debug for Messages<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Messages").finish_non_exhaustive()
    }
}
