//! The events of an instance, as a stream for users.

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

/// The events that a resource publishes to this client. Dropping this ends the stream.
///
/// The stream also ends at an event that this program can't decode, such as one from a newer release.
///
/// This is also a [`Stream`], whose last item is the error that ended it. [`Handle::resubscribing_events`]
/// returns a stream that outlasts a recovery.
#[derive(Debug)]
#[must_use = "dropping it ends the stream"]
pub struct Events<E> {
    events: EventStream<E>,
    _subscription: Subscription,
}

impl<E> Events<E> {
    /// Waits for the next event. If the future is dropped, no event is lost.
    ///
    /// # Errors
    /// [`StreamEnd::Lagged`] if the program has read too slowly, so that events are missing.
    /// [`StreamEnd::Ended`] if no more events will come, for example because the session has ended. Each
    /// later call returns the same error.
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
    /// Returns the events of this instance from now on, as a stream for users.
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

    /// Returns the events of this instance as a stream that outlasts a recovery and an overflow.
    ///
    /// `subscribe` submits the command that asks the resource for its events. It is called immediately, and
    /// again after each gap.
    ///
    /// # Errors
    /// Those of the first call of `subscribe`.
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

    /// As [`Handle::events`]. The sink also gets the length of the encoded event, for
    /// [`Feed::push_sized`](super::Feed::push_sized).
    pub fn sized_events(
        &self,
        mut sink: impl FnMut(Index, Result<R::Event, ResourceError>, usize) + Send + 'static,
    ) -> Subscription {
        // Decoding copies the bytes, so a queued event does not keep the buffer of its connection alive.
        let decode = move |index: Index, body: &Bytes| {
            // The servers send empty bytes in place of events that are missing.
            let error = |_| if body.is_empty() { ResourceError::Lagged } else { ResourceError::Undecodable };
            sink(index, CodecOf::<R>::decode(body).map_err(error), body.len());
        };
        self.open_instance().events(Box::new(decode))
    }
}
