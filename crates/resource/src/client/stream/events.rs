//! Exposes the events of a handle's instance to applications as a stream.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use atomix_protocol::{Index, limits};
use atomix_session::Subscription;
use bytes::Bytes;
use futures_core::Stream;

use super::{EventStream, Interruption, Resubscribing, StreamEnd, stream};
use crate::client::handle::Handle;
use crate::error::ResourceError;
use crate::state::resource::{CodecOf, Resource};

/// A stream of the events that a resource publishes to this client.
///
/// The stream ends when you drop it or when the session ends. It also ends at the first event that the
/// application can't decode, such as an event from a newer release. [`Handle::resubscribing_events`] returns
/// a stream that survives session recovery.
///
/// This type implements [`Stream`], and yields the error that ended the stream as its last item.
#[derive(Debug)]
#[must_use = "dropping this value closes the stream"]
pub struct Events<E> {
    events: EventStream<E>,
    _subscription: Subscription,
}

impl<E> Events<E> {
    /// Waits for the next event.
    ///
    /// This method is cancel safe: if you drop the future, no event is lost.
    ///
    /// # Errors
    /// - Returns [`StreamEnd::Lagged`] if events were dropped because the application read them too slowly.
    /// - Returns [`StreamEnd::Ended`] if there will be no more events, for example because the session ended.
    ///
    /// After either error, every later call returns the same error.
    pub async fn next(&mut self) -> Result<E, StreamEnd> {
        self.events.next().await
    }
}

impl<E> Stream for Events<E> {
    type Item = Result<E, StreamEnd>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Stream::poll_next(Pin::new(&mut self.events), cx)
    }
}

impl<R: Resource> Handle<R> {
    /// Returns a stream of the events that the resource publishes to this handle's instance from now on.
    pub fn event_stream(&self) -> Events<R::Event> {
        let (mut feed, events) = stream(limits::STREAM_EVENTS);
        let sink = move |_, event, bytes| match event {
            Ok(event) => feed.push_sized(event, bytes),
            Err(ResourceError::Lagged) => feed.lag(),
            Err(_) => feed.end(),
        };
        let subscription = self.attach_in_open_session(|present| present.sized_events(sink));
        Events { events, _subscription: subscription }
    }

    /// Returns a stream of the events that the resource publishes to this handle's instance. The stream
    /// subscribes again if it lags or if the client recovers its session.
    ///
    /// `subscribe` must submit the command that asks the resource to publish its events. It is called
    /// immediately, and again after each gap.
    ///
    /// # Errors
    /// Returns the error of the first call to `subscribe`.
    #[doc(hidden)]
    pub fn resubscribing_events<S, F>(
        &self,
        subscribe: S,
    ) -> impl Future<Output = Result<Resubscribing<R::Event, StreamEnd>, ResourceError>> + Send + use<R, S, F>
    where
        S: FnMut(Self) -> F + Send + 'static,
        F: Future<Output = Result<(), ResourceError>> + Send + 'static,
    {
        let subscribe = Arc::new(Mutex::new(subscribe));
        let attempt = move |present: Self| {
            let events = present.event_stream();
            let subscribed = subscribe.lock().unwrap_or_else(PoisonError::into_inner)(present);
            async move { subscribed.await.map(|()| events) }
        };
        let handle = self.clone();
        let first = self.in_open_session(attempt.clone());
        async move { Ok(Resubscribing::new(&handle, first.await?, |_| Interruption::Gap, attempt)) }
    }

    /// Registers `sink` as a callback that receives each event along with its encoded size in bytes.
    ///
    /// You can pass the size to [`Feed::push_sized`](super::Feed::push_sized). In all other respects, this
    /// method behaves like [`Handle::events`].
    pub fn sized_events(
        &self,
        mut sink: impl FnMut(Index, Result<R::Event, ResourceError>, usize) + Send + 'static,
    ) -> Subscription {
        // Decoding copies the bytes, so a queued event doesn't keep the connection's receive buffer alive.
        let decode = move |index: Index, body: &Bytes| {
            // The servers send an empty event in place of events that they dropped (E7).
            let error = |_| if body.is_empty() { ResourceError::Lagged } else { ResourceError::Undecodable };
            sink(index, CodecOf::<R>::decode(body).map_err(error), body.len());
        };
        self.open_instance().events(Box::new(decode))
    }
}
