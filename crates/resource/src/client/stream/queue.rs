//! The queue behind an event stream, which limits both the number of events and their total size.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use atomix_protocol::{Index, limits};
use futures_core::Stream;

use super::StreamEnd;

/// The capacity that a queue shrinks to when it becomes empty, which frees the memory used by a burst.
const IDLE_CAPACITY: usize = 64;

/// The sending half of an event stream, created by [`stream`].
///
/// If you drop the feed, the stream ends after it has returned the events that are already queued.
#[must_use = "dropping this value closes the stream"]
pub struct Feed<T>(Arc<Mutex<Queue<T>>>);

/// The receiving half of an event stream, created by [`stream`].
#[must_use = "dropping this value closes the stream"]
pub struct EventStream<T> {
    queue: Arc<Mutex<Queue<T>>>,
    /// Whether the [`Stream`] implementation has yielded its last item.
    is_over: bool,
}

struct Queue<T> {
    /// The queued events, each with its size in bytes.
    events: VecDeque<(T, usize)>,
    /// The sum of the sizes in `events`.
    bytes: usize,
    /// The maximum number of queued events.
    capacity: usize,
    overflow: Overflow<T>,
    /// The error to return once the queued events have been read.
    end: Option<StreamEnd>,
    reader: Option<Waker>,
}

/// What happens when an event arrives while the queue is full.
enum Overflow<T> {
    /// The stream ends with `StreamEnd::Lagged`.
    Lags,
    /// The oldest events are dropped to make space. The field holds the most recently dropped event.
    DropsOldest(Option<T>),
}

/// Creates a bounded event stream, and returns its sending and receiving halves.
///
/// The stream's queue holds up to `capacity` events. Events that you add with [`Feed::push_sized`] are also
/// limited to a total of [`STREAM_BYTES`](limits::STREAM_BYTES) bytes. By default, handles use a capacity of
/// [`STREAM_EVENTS`](limits::STREAM_EVENTS).
///
/// # Panics
/// Panics if `capacity` is zero.
pub fn stream<T>(capacity: usize) -> (Feed<T>, EventStream<T>) {
    assert!(capacity > 0, "a stream's capacity must be at least 1");
    let queue = Queue {
        events: VecDeque::new(),
        bytes: 0,
        capacity,
        overflow: Overflow::Lags,
        end: None,
        reader: None,
    };
    let queue = Arc::new(Mutex::new(queue));
    (Feed(queue.clone()), EventStream { queue, is_over: false })
}

impl<T> Queue<T> {
    /// Returns `true` if an event of this size fits. An empty queue accepts an event of any size.
    fn has_capacity(&self, bytes: usize) -> bool {
        let fits = self.bytes.saturating_add(bytes) <= limits::STREAM_BYTES;
        self.events.is_empty() || fits && self.events.len() < self.capacity
    }

    fn push(&mut self, event: T, bytes: usize) {
        while self.end.is_none() && !self.has_capacity(bytes) {
            match self.overflow {
                Overflow::Lags => self.end = Some(StreamEnd::Lagged),
                Overflow::DropsOldest(_) => self.overflow = Overflow::DropsOldest(self.pop()),
            }
        }
        if self.end.is_none() {
            self.events.push_back((event, bytes));
            self.bytes += bytes;
        }
    }

    fn pop(&mut self) -> Option<T> {
        let (event, bytes) = self.events.pop_front()?;
        self.bytes -= bytes;
        if self.events.is_empty() {
            self.events.shrink_to(IDLE_CAPACITY);
        }
        Some(event)
    }

    fn next(&mut self) -> Result<Option<T>, StreamEnd> {
        match (self.pop(), self.end) {
            (None, Some(end)) => Err(end),
            (event, _) => Ok(event),
        }
    }

    /// Drops the queued events and ends the stream.
    fn discard(&mut self, end: StreamEnd) {
        self.events = VecDeque::new();
        self.bytes = 0;
        self.end = Some(end);
    }
}

fn locked<T>(queue: &Mutex<Queue<T>>) -> MutexGuard<'_, Queue<T>> {
    // Poisoning can be ignored, because the queue is consistent wherever an event's destructor could panic.
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T> Feed<T> {
    /// Adds an event to the queue without waiting.
    ///
    /// If the queue is full, this event and all later ones are dropped, and the stream ends with
    /// [`StreamEnd::Lagged`]. If your events can be large, you should use [`Feed::push_sized`] instead.
    pub fn push(&mut self, event: T) {
        self.push_sized(event, 0);
    }

    /// Adds an event that occupies `bytes` bytes of memory to the queue, without waiting.
    ///
    /// This method behaves like [`Feed::push`], but the event also counts toward the queue's size limit. An
    /// empty queue accepts an event of any size.
    ///
    /// ```
    /// use atomix_resource::limits::STREAM_BYTES;
    ///
    /// let (mut feed, _stream) = atomix_resource::stream::stream(100);
    /// feed.push_sized("a large event", STREAM_BYTES);
    /// feed.push_sized("a small one", 1);
    /// assert!(feed.has_lagged());
    /// ```
    pub fn push_sized(&mut self, event: T, bytes: usize) {
        self.change(|queue| queue.push(event, bytes));
    }

    /// Ends the stream with [`StreamEnd::Lagged`], which the receiver sees after the events that are already
    /// queued.
    pub fn lag(&mut self) {
        self.change(|queue| queue.end = Some(StreamEnd::Lagged));
    }

    /// Ends the stream. The receiver still gets the events that are already queued.
    pub fn end(&mut self) {
        self.end_with(StreamEnd::Ended);
    }

    /// Ends the stream with the given error, unless it has already ended.
    pub(crate) fn end_with(&mut self, end: StreamEnd) {
        self.change(|queue| queue.end = queue.end.or(Some(end)));
    }

    /// Returns `true` if the stream has ended with [`StreamEnd::Lagged`].
    #[must_use]
    pub fn has_lagged(&self) -> bool {
        locked(&self.0).end == Some(StreamEnd::Lagged)
    }

    /// Applies `change` to the queue, and wakes the reader after releasing the lock.
    fn change(&self, change: impl FnOnce(&mut Queue<T>)) {
        let mut queue = locked(&self.0);
        change(&mut queue);
        let reader = queue.reader.take();
        drop(queue);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

impl<T> Drop for Feed<T> {
    fn drop(&mut self) {
        self.end();
    }
}

impl<T> fmt::Debug for Feed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = locked(&self.0).end;
        f.debug_struct("Feed").field("end", &end).finish_non_exhaustive()
    }
}

impl<T> EventStream<T> {
    /// Waits for the next event.
    ///
    /// This method is cancel safe: if you drop the future, no event is lost.
    ///
    /// # Errors
    /// - Returns [`StreamEnd::Lagged`] if events were dropped because the application read them too slowly.
    /// - Returns [`StreamEnd::Ended`] if there will be no more events, for example because the session ended.
    ///
    /// After either error, every later call returns the same error.
    pub async fn next(&mut self) -> Result<T, StreamEnd> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Polls for the next event. This is the poll-based version of [`EventStream::next`].
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<T, StreamEnd>> {
        let mut queue = locked(&self.queue);
        let Some(event) = queue.next()? else {
            queue.reader = Some(cx.waker().clone());
            return Poll::Pending;
        };
        Poll::Ready(Ok(event))
    }

    /// Returns the next event without waiting, or `None` if no event is queued.
    ///
    /// # Errors
    /// Fails for the same reasons as [`EventStream::next`].
    pub fn try_next(&mut self) -> Result<Option<T>, StreamEnd> {
        locked(&self.queue).next()
    }
}

/// Methods for watches. A watch has to start receiving events before it knows the entry number of its own
/// registration, so the first few events may belong to older watches on the same instance.
impl<T> EventStream<(Index, T)> {
    /// Creates the stream for a watch that isn't registered yet.
    ///
    /// Until you call [`EventStream::start_after`], the queue drops its oldest events when it is full.
    #[doc(hidden)]
    pub fn unstarted(capacity: usize) -> (Feed<(Index, T)>, Self) {
        let (feed, events) = stream(capacity);
        locked(&events.queue).overflow = Overflow::DropsOldest(None);
        (feed, events)
    }

    /// Starts the stream at the watch's registration, discarding all events up to and including that log
    /// index.
    ///
    /// If the queue already overflowed and dropped a newer event, the stream ends with [`StreamEnd::Lagged`].
    #[doc(hidden)]
    pub fn start_after(&mut self, registration: Index) {
        let mut queue = locked(&self.queue);
        let overflow = std::mem::replace(&mut queue.overflow, Overflow::Lags);
        if matches!(overflow, Overflow::DropsOldest(Some((dropped, _))) if dropped > registration) {
            queue.discard(StreamEnd::Lagged);
        }
        while queue.events.front().is_some_and(|((index, _), _)| *index <= registration) {
            queue.pop();
        }
    }
}

impl<T> Stream for EventStream<T> {
    type Item = Result<T, StreamEnd>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.is_over {
            return Poll::Ready(None);
        }
        let event = ready!(this.poll_next(cx));
        this.is_over = event.is_err();
        Poll::Ready(Some(event))
    }
}

impl<T> Drop for EventStream<T> {
    fn drop(&mut self) {
        let mut queue = locked(&self.queue);
        let end = queue.end.unwrap_or(StreamEnd::Ended);
        let events = std::mem::take(&mut queue.events);
        queue.discard(end);
        let reader = queue.reader.take();
        // Unlock the queue before dropping the events. An event's destructor may call into the session, which
        // may be waiting for this lock.
        drop(queue);
        drop((events, reader));
    }
}

impl<T> fmt::Debug for EventStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let queued = locked(&self.queue).events.len();
        f.debug_struct("EventStream").field("queued", &queued).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken<T>(stream: &mut EventStream<T>) -> (Vec<T>, Option<StreamEnd>) {
        let events = std::iter::from_fn(|| stream.try_next().ok().flatten()).collect();
        (events, stream.try_next().err())
    }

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
    fn only_the_bytes_that_wait_count() {
        let (mut feed, mut stream) = stream(usize::MAX);
        feed.push_sized(0, usize::MAX);
        assert_eq!(taken(&mut stream), (vec![0], None));
        for event in 1..=3 {
            feed.push_sized(event, limits::STREAM_BYTES / 2);
        }
        assert_eq!(taken(&mut stream), (vec![1, 2], Some(StreamEnd::Lagged)));
    }

    #[test]
    fn a_burst_leaves_no_memory() {
        let (mut feed, mut stream) = stream(usize::MAX);
        (0..10_000).for_each(|event| feed.push(event));
        assert_eq!(taken(&mut stream).0.len(), 10_000);
        assert!(locked(&feed.0).events.capacity() <= IDLE_CAPACITY);
        drop(stream);
        feed.push(1);
        assert_eq!(locked(&feed.0).events.capacity(), 0);
    }

    #[test]
    fn events_before_the_registration_take_no_room() {
        for (registration, expected) in
            [(4, (vec![5], None)), (3, (vec![4, 5], None)), (2, (vec![], Some(StreamEnd::Lagged)))]
        {
            let (mut feed, mut stream) = EventStream::unstarted(2);
            (1..=5).for_each(|index| feed.push((Index(index), index)));
            stream.start_after(Index(registration));
            let (events, end) = taken(&mut stream);
            assert_eq!((events.into_iter().map(|(_, event)| event).collect(), end), expected);
        }
    }

    #[test]
    fn a_stream_ends_after_the_queued_events() {
        let (mut feed, mut stream) = stream(2);
        feed.push(2);
        feed.end();
        feed.push(3);
        let mut next = || Stream::poll_next(Pin::new(&mut stream), &mut Context::from_waker(Waker::noop()));
        assert_eq!(
            [next(), next(), next()],
            [Some(Ok(2)), Some(Err(StreamEnd::Ended)), None].map(Poll::Ready)
        );
    }
}
