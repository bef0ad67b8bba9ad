//! Bounded queues that carry events to the user's task. If a queue overflows, its stream ends with an error.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use atomix_protocol::limits;
use atomix_session::Subscription;
use thiserror::Error;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{self, error::TrySendError};

use crate::error::ResourceError;
use crate::handle::Handle;
use crate::resource::Resource;

/// The sending side of a stream. If it is dropped, the stream ends after the events that are already queued.
#[derive(Debug)]
pub struct Feed<T> {
    /// `None` once the stream has lagged or was ended.
    sender: Option<mpsc::Sender<T>>,
    lagged: Arc<AtomicBool>,
}

/// The receiving side of a stream.
pub struct EventStream<T> {
    receiver: mpsc::Receiver<T>,
    lagged: Arc<AtomicBool>,
}

/// Why a stream has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StreamEnd {
    /// The queue was full, so events are missing from here on. All events that were queued have been
    /// returned.
    #[error("the stream has lagged behind: events are missing")]
    Lagged,
    /// No more events will come: the session has ended, or the resource was deleted.
    #[error("the stream has ended")]
    Ended,
}

/// Creates a stream whose queue has room for `capacity` events. Handles use
/// [`HANDLE_QUEUE`](atomix_protocol::limits::HANDLE_QUEUE) by default.
///
/// # Panics
/// If `capacity` is zero.
#[must_use]
pub fn stream<T>(capacity: usize) -> (Feed<T>, EventStream<T>) {
    let (sender, receiver) = mpsc::channel(capacity.min(Semaphore::MAX_PERMITS));
    let lagged = Arc::new(AtomicBool::new(false));
    (Feed { sender: Some(sender), lagged: lagged.clone() }, EventStream { receiver, lagged })
}

impl<T> Feed<T> {
    /// Queues an event without waiting. If the queue is full, the stream ends as lagged: this event and all
    /// later ones are dropped.
    pub fn push(&mut self, event: T) {
        let Some(sender) = &self.sender else { return };
        match sender.try_send(event) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => self.lag(),
            // The receiver was dropped.
            Err(TrySendError::Closed(_)) => self.sender = None,
        }
    }

    /// Returns whether the stream goes on, and its receiver exists.
    pub(crate) fn is_open(&self) -> bool {
        self.sender.as_ref().is_some_and(|sender| !sender.is_closed())
    }

    /// Ends the stream as lagged, after the events that are already queued.
    pub fn lag(&mut self) {
        self.lagged.store(true, Ordering::Release);
        self.sender = None;
    }

    /// Ends the stream after the events that are already queued.
    pub fn end(&mut self) {
        self.sender = None;
    }

    /// Returns whether the stream has lagged.
    #[must_use]
    pub fn has_lagged(&self) -> bool {
        self.lagged.load(Ordering::Acquire)
    }
}

impl<T> EventStream<T> {
    /// Waits for the next event. If the future is dropped, no event is lost.
    ///
    /// # Errors
    /// [`StreamEnd`] once the stream is over, on this call and every later one.
    pub async fn next(&mut self) -> Result<T, StreamEnd> {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Polls for the next event, like [`EventStream::next`].
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<T, StreamEnd>> {
        let event = ready!(self.receiver.poll_recv(cx));
        Poll::Ready(event.ok_or_else(|| self.end()))
    }

    /// Returns the next event if one is already queued, or `None`.
    ///
    /// # Errors
    /// As [`EventStream::next`].
    pub fn try_next(&mut self) -> Result<Option<T>, StreamEnd> {
        match self.receiver.try_recv() {
            Ok(event) => Ok(Some(event)),
            Err(mpsc::error::TryRecvError::Empty) => Ok(None),
            Err(mpsc::error::TryRecvError::Disconnected) => Err(self.end()),
        }
    }

    fn end(&self) -> StreamEnd {
        if self.lagged.load(Ordering::Acquire) { StreamEnd::Lagged } else { StreamEnd::Ended }
    }
}

impl<T> fmt::Debug for EventStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventStream").field("queued", &self.receiver.len()).finish_non_exhaustive()
    }
}

/// The events that a resource publishes to this client. Dropping this ends the stream.
///
/// It also ends at an event that this program can't decode, because it comes from a newer release.
#[derive(Debug)]
pub struct Events<E> {
    events: EventStream<E>,
    _subscription: Subscription,
}

impl<E> Events<E> {
    /// Waits for the next event. If the future is dropped, no event is lost.
    ///
    /// # Errors
    /// [`StreamEnd`] once the stream is over, on this call and every later one.
    pub async fn next(&mut self) -> Result<E, StreamEnd> {
        self.events.next().await
    }
}

impl<R: Resource> Handle<R> {
    /// Returns the events of this instance from now on, as a stream for users.
    #[must_use]
    pub fn event_stream(&self) -> Events<R::Event> {
        let (mut feed, events) = stream(limits::HANDLE_QUEUE);
        let subscription = self.events(move |_, event| match event {
            Ok(event) => feed.push(event),
            Err(ResourceError::Lagged) => feed.lag(),
            Err(_) => feed.end(),
        });
        Events { events, _subscription: subscription }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn e3_a_full_queue_ends_the_stream_as_lagged() {
        let (mut feed, mut stream) = stream(2);
        for event in 1..=4 {
            feed.push(event);
        }
        assert!(feed.has_lagged());
        assert_eq!((stream.try_next(), stream.try_next()), (Ok(Some(1)), Ok(Some(2))));
        feed.push(5);
        assert_eq!((stream.try_next(), stream.try_next()), (Err(StreamEnd::Lagged), Err(StreamEnd::Lagged)));
    }

    #[test]
    fn the_largest_capacity_is_accepted() {
        let (mut feed, mut stream) = stream(usize::MAX);
        feed.push(1);
        assert_eq!(stream.try_next(), Ok(Some(1)));
    }

    #[test]
    fn a_stream_ends_after_the_queued_events() {
        let (mut feed, mut stream) = stream(2);
        feed.push(1);
        assert_eq!(stream.try_next(), Ok(Some(1)));
        assert_eq!(stream.try_next(), Ok(None));
        feed.push(2);
        feed.end();
        feed.push(3);
        assert_eq!(stream.try_next(), Ok(Some(2)));
        assert_eq!(stream.try_next(), Err(StreamEnd::Ended));
    }
}
