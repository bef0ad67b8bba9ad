//! The client-side handle for a topic, and its stream of messages.

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use atomix_resource::encoding::{EncodingError, decode_value};
use atomix_resource::idempotency::{Keyable, KeyedRequest};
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

/// Determines how long [`DistributedTopic::publish`] waits before it completes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Delivery {
    /// Waits until the message is committed to the log. Subscribers receive it shortly afterward.
    #[default]
    Sequential,
    /// Waits until the message is committed and has reached the stream of every live subscriber that hasn't
    /// lagged.
    Atomic,
}

/// A handle to a publish/subscribe topic whose messages have type `T`.
///
/// Call `atomix.topic(path)` to get a handle. See the [module documentation](crate::topic) for guarantees and
/// an example.
///
/// Cloning a handle is cheap, and all clones share the same open topic. Each method submits its operation as
/// soon as you call it, without waiting for the future to be polled.
pub struct DistributedTopic<T> {
    pub(super) handle: Handle<Topic>,
    pub(super) delivery: Delivery,
    messages: PhantomData<fn() -> T>,
}

/// # Publishing and subscribing
impl<T: Serialize + DeserializeOwned> DistributedTopic<T> {
    /// Publishes `message` to all current subscribers, and returns the number of subscriptions.
    ///
    /// You can pass any type whose encoding can be decoded as a `T`, such as `&str` for a topic of `String`s.
    /// This method checks that before it sends the message.
    ///
    /// # Errors
    /// - Fails with [`ResourceError::Refused`] if the encoded message can't be decoded as a `T`.
    /// - Fails with [`NotDone::TooLarge`](crate::NotDone::TooLarge) if the message is larger than about
    ///   1 MiB.
    /// - Fails with [`ResourceError::Deleted`] if the topic was deleted.
    /// - With [`Delivery::Atomic`], fails with [`ResourceError::Unconfirmed`] if the message was published
    ///   but its delivery couldn't be confirmed.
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

    /// Subscribes to the topic, and returns a stream that receives every message published after this call
    /// completes.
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

    /// Returns a handle to the same topic that uses the given delivery mode for
    /// [`publish`](DistributedTopic::publish).
    ///
    /// The default is [`Delivery::Sequential`]. Pass [`Delivery::Atomic`] to make `publish` wait until the
    /// live subscribers have received the message.
    #[must_use]
    pub fn with(&self, delivery: Delivery) -> Self {
        DistributedTopic { delivery, ..self.clone() }
    }

    /// Returns the number of subscriptions to the topic. This read is always linearizable.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn subscriptions(&self) -> impl Future<Output = Result<u64, ResourceError>> + Send + use<T> {
        self.handle.query(&Subscriptions {}, Consistency::Linearizable).reply()
    }
}

/// # Opening a topic and getting its path
impl<T: Serialize + DeserializeOwned> DistributedTopic<T> {
    /// Returns the path of the topic.
    #[must_use]
    pub fn path(&self) -> &str {
        self.handle.path()
    }

    /// Opens the topic at `path`, creating it if it doesn't exist.
    ///
    /// Most applications should call `atomix.topic(path)` instead. This function is for code that has only a
    /// [`Session`], such as a test that runs without a cluster.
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

/// An error returned when reading the next message from a topic subscription.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MessageError {
    /// One message couldn't be decoded as the stream's message type. The stream remains open and continues
    /// with the next message.
    #[error("a message can't be read: {0}")]
    Unreadable(EncodingError),
    /// The stream has closed, and won't yield any more messages.
    #[error(transparent)]
    Ended(#[from] StreamEnd),
}

impl From<ResourceError> for MessageError {
    fn from(error: ResourceError) -> Self {
        MessageError::Ended(error.into())
    }
}

atomix_resource::effect_methods!(MessageError);

/// The effect is always *not done*, because reading a stream doesn't change anything.
impl HasEffect for MessageError {
    fn effect(&self) -> Effect {
        match self {
            MessageError::Unreadable(_) | MessageError::Ended(_) => Effect::NotDone,
        }
    }
}

/// A stream of the messages that are published to a topic, in log order.
///
/// This stream is returned by [`DistributedTopic::on_message`](super::DistributedTopic::on_message). To
/// unsubscribe, drop it.
///
/// This type also implements [`Stream`], in which case the last item is the error that closed the stream.
#[must_use = "dropping the stream cancels the subscription"]
pub struct Messages<T> {
    messages: ValueWatch<Bytes>,
    /// Whether the [`Stream`] already yielded its last item.
    is_over: bool,
    types: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Messages<T> {
    /// Waits for the next message and returns it.
    ///
    /// This method is cancel safe: if you drop the future before it completes, no message is lost.
    ///
    /// # Errors
    /// - Returns [`MessageError::Ended`] if the stream has closed, for example because your application read
    ///   it too slowly or the session ended. All later calls return the same error.
    /// - Returns [`MessageError::Unreadable`] if a message can't be decoded. You can keep reading after this
    ///   error.
    pub async fn next(&mut self) -> Result<T, MessageError> {
        poll_fn(|cx| self.poll(cx)).await
    }

    /// Converts this stream into one that automatically subscribes again after it lags or the client recovers
    /// its session.
    ///
    /// Any messages that were published in between are lost. The stream yields a
    /// [`StreamItem::Gap`](atomix_resource::StreamItem::Gap) in their place.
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
