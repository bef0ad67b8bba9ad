//! The client side of a watch that yields a resource's current value, followed by each new value.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use atomix_protocol::{Index, Sequence, limits};
use atomix_session::Subscription;
use bytes::Bytes;
use futures_core::Stream;
use serde::de::DeserializeOwned;

use super::call::Call;
use super::handle::Handle;
use super::stream::{EventStream, Interruption, Resubscribing, StreamEnd};
use crate::encoding::EncodingError;
use crate::error::ResourceError;
use crate::state::operation::{Apply, Operation};
use crate::state::resource::{CodecOf, Resource};

/// Tells a [`ValueWatch`] how to interpret one of the resource's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchEvent<T> {
    /// The watched value changed to this value.
    Value(T),
    /// The event doesn't affect the watched value, so the watch ignores it.
    Nothing,
    /// The resource will send no more events, so the watch ends.
    End,
}

/// A stream of the successive values of a watched resource. Dropping the stream cancels the watch.
///
/// This type implements [`Stream`], and yields the error that ended the watch as its last item.
#[must_use = "dropping this value cancels the watch"]
pub struct ValueWatch<T> {
    values: Values<T>,
    /// Whether the [`Stream`] implementation has yielded its last item.
    is_over: bool,
    resubscribe: Resubscribe<T>,
}

/// Converts a watch's values into a stream that registers a new watch whenever the current one is lost.
type Resubscribe<T> = Box<dyn FnOnce(Values<T>) -> Resubscribing<T, StreamEnd> + Send + Sync>;

/// The stream of values from one registered watch.
struct Values<T> {
    /// The value at the time the watch was registered. `None` once it has been returned, or if there is none.
    first: Option<T>,
    /// The entry number at which the watch was registered. Events up to this index predate the watch and are
    /// skipped.
    since: Index,
    changes: EventStream<(Index, Result<T, Stop>)>,
    /// The registered watch, or the reason why it ended.
    watch: Result<Watch, Stop>,
}

/// Why a watch ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// The watch lagged or its event stream closed, so registering a new watch may succeed.
    Lost(StreamEnd),
    /// The resource sent its last event.
    Finished,
}

impl From<Stop> for StreamEnd {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Lost(end) => end,
            Stop::Finished => StreamEnd::Ended,
        }
    }
}

impl From<ResourceError> for Stop {
    fn from(error: ResourceError) -> Self {
        match error {
            ResourceError::RecoveryBlocked(_) => Stop::Lost(StreamEnd::RecoveryBlocked),
            _ => Stop::Finished,
        }
    }
}

impl<T> Values<T> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<T, Stop>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Ok(first));
        }
        loop {
            if let Err(stop) = self.watch {
                return Poll::Ready(Err(stop));
            }
            match ready!(self.changes.poll_next(cx)) {
                Ok((index, _)) if index <= self.since => {}
                Ok((_, Ok(value))) => return Poll::Ready(Ok(value)),
                Ok((_, Err(stop))) => self.watch = Err(stop),
                Err(end) => self.watch = Err(Stop::Lost(end)),
            }
        }
    }
}

// The values are never pinned, so `Values` can be `Unpin` even if `T` isn't.
impl<T> Unpin for Values<T> {}

impl<T> Stream for Values<T> {
    type Item = Result<T, Stop>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll(cx).map(Some)
    }
}

impl<T> ValueWatch<T> {
    /// Waits for the next value.
    ///
    /// This method is cancel safe: if you drop the future, no value is lost.
    ///
    /// # Errors
    /// - Returns [`StreamEnd::Lagged`] if values were dropped because the application read them too slowly.
    /// - Returns [`StreamEnd::Ended`] if there will be no more values, for example because the session ended.
    ///
    /// After either error, every later call returns the same error.
    pub async fn next(&mut self) -> Result<T, StreamEnd> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Polls for the next value. This is the poll-based version of [`ValueWatch::next`].
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<T, StreamEnd>> {
        self.values.poll(cx).map_err(StreamEnd::from)
    }

    /// Converts this watch into a stream that automatically restarts the watch if it lags or if the client
    /// recovers its session.
    ///
    /// If the watch started with the current value, the stream also returns the current value after each gap.
    pub fn resubscribing(self) -> Resubscribing<T, StreamEnd> {
        (self.resubscribe)(self.values)
    }
}

impl<T> Stream for ValueWatch<T> {
    type Item = Result<T, StreamEnd>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.is_over {
            return Poll::Ready(None);
        }
        let value = ready!(this.poll_next(cx));
        this.is_over = value.is_err();
        Poll::Ready(Some(value))
    }
}

impl<T: Send + 'static> ValueWatch<T> {
    /// Immediately registers a watch that yields the resource's current value, followed by each new value.
    ///
    /// `watch` is the command that registers the watch, and its reply must be the current value. `read`
    /// interprets the resource's events. `U` is the command that cancels the watch.
    ///
    /// # Errors
    #[doc = crate::errors_doc!(watch)]
    pub fn start<R, W, U>(
        handle: &Handle<R>,
        watch: &W,
        read: fn(R::Event) -> WatchEvent<T>,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T, R, W, U>
    where
        R: Resource + Apply<W> + Apply<U>,
        W: Operation<Reply = T>,
        U: Operation + From<Sequence> + 'static,
    {
        Self::begin::<R, W, U>(handle, watch, read, Some)
    }

    /// Immediately registers a watch that skips the resource's current value and yields only later values.
    ///
    /// Use this function instead of [`ValueWatch::start`] if the `watch` command doesn't reply with the
    /// current value. The arguments have the same meaning.
    ///
    /// # Errors
    #[doc = crate::errors_doc!(watch)]
    pub fn later<R, W, U>(
        handle: &Handle<R>,
        watch: &W,
        read: fn(R::Event) -> WatchEvent<T>,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T, R, W, U>
    where
        R: Resource + Apply<W> + Apply<U>,
        W: Operation<Reply = ()>,
        U: Operation + From<Sequence> + 'static,
    {
        Self::begin::<R, W, U>(handle, watch, read, |()| None)
    }

    /// Registers the watch. `first` extracts the initial value, if there is one, from the reply to `watch`.
    fn begin<R, W, U>(
        handle: &Handle<R>,
        watch: &W,
        read: fn(R::Event) -> WatchEvent<T>,
        first: fn(W::Reply) -> Option<T>,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T, R, W, U>
    where
        R: Resource + Apply<W> + Apply<U>,
        W: Operation<Reply: Send + 'static>,
        U: Operation + From<Sequence> + 'static,
    {
        let spec = Arc::new(WatchSpec::new::<W, U>(watch, read, first));
        let attempt = move |present: Handle<R>| spec.watch(&present);
        let handle = handle.clone();
        let values = handle.in_open_session(attempt.clone());
        let resubscribe = Box::new(move |values| {
            let interruption = |stop: &Stop| match stop {
                Stop::Lost(_) => Interruption::Gap,
                Stop::Finished => Interruption::End,
            };
            Resubscribing::new(&handle, values, interruption, attempt)
                .convert(|value| Ok(Some(value)), StreamEnd::from)
        });
        async move { Ok(ValueWatch { values: values.await?, is_over: false, resubscribe }) }
    }
}

/// Everything needed to register a watch again. `P` is the reply type of the watch command.
struct WatchSpec<R: Resource, P, T> {
    /// The command is stored in encoded form, because its type may not be `Clone`, `Send` or `'static`.
    command: Result<Bytes, ResourceError>,
    register: Register<R, P>,
    read: fn(R::Event) -> WatchEvent<T>,
    /// Extracts the initial value, if there is one, from the command's reply.
    first: fn(P) -> Option<T>,
}

/// A function that decodes the stored command and passes it to [`Watch::begin`].
type Register<R, P> = fn(&Handle<R>, &Bytes, Subscription) -> Result<(Watch, Call<P>), EncodingError>;

impl<R: Resource, P: DeserializeOwned + Send + 'static, T: Send + 'static> WatchSpec<R, P, T> {
    fn new<W, U>(watch: &W, read: fn(R::Event) -> WatchEvent<T>, first: fn(P) -> Option<T>) -> Self
    where
        R: Apply<W> + Apply<U>,
        W: Operation<Reply = P>,
        U: Operation + From<Sequence> + 'static,
    {
        let command =
            CodecOf::<R>::encode_request(&[], watch, usize::MAX).map_err(EncodingError::of_operation);
        let register: Register<R, P> = |handle, command, events| {
            Ok(Watch::begin::<R, W, U>(handle, &CodecOf::<R>::decode(command)?, events))
        };
        WatchSpec { command, register, read, first }
    }

    /// Immediately registers a watch in the session of `handle`.
    fn watch(
        &self,
        handle: &Handle<R>,
    ) -> impl Future<Output = Result<Values<T>, ResourceError>> + Send + use<R, P, T> {
        let read = self.read;
        let first = self.first;
        let (mut feed, mut changes) = EventStream::unstarted(limits::STREAM_EVENTS);
        let events = handle.sized_events(move |index, event, bytes| match event.map(read) {
            Ok(WatchEvent::Value(value)) => feed.push_sized((index, Ok(value)), bytes),
            Ok(WatchEvent::Nothing) => {}
            // Don't end the stream yet, but queue the `Lagged` error with its entry number. If that index
            // predates this watch, the error belongs to an older watch on the same instance and will be
            // skipped.
            Err(ResourceError::Lagged) => feed.push((index, Err(Stop::Lost(StreamEnd::Lagged)))),
            Ok(WatchEvent::End) => {
                feed.push((index, Err(Stop::Finished)));
                feed.end();
            }
            Err(_) => feed.end(),
        });
        let registered = self.command.clone().and_then(|command| {
            (self.register)(handle, &command, events).map_err(EncodingError::of_operation)
        });
        async move {
            let (watch, call) = registered?;
            let (since, reply) = call.await?;
            changes.start_after(since);
            Ok(Values { first: first(reply), since, changes, watch: Ok(watch) })
        }
    }
}

/// A registered watch. Dropping this value cancels the watch.
pub(crate) struct Watch {
    /// Sends the command that cancels the watch. Fields are dropped in order, so this happens before the
    /// event subscription ends.
    _end: Subscription,
    _events: Subscription,
}

impl Watch {
    /// Immediately submits the `watch` command to register a watch. `events` is the subscription that
    /// receives the watch's events, and `U` is the command that cancels it.
    pub(crate) fn begin<R, W, U>(
        handle: &Handle<R>,
        watch: &W,
        events: Subscription,
    ) -> (Self, Call<W::Reply>)
    where
        R: Resource + Apply<W> + Apply<U>,
        W: Operation,
        U: Operation + From<Sequence> + 'static,
    {
        let mut number = None;
        let call = handle.command_numbered(watch, |watch| number = Some(watch));
        let handle = handle.clone();
        let end = move || {
            if let Some(watch) = number {
                handle.command_detached(&U::from(watch));
            }
        };
        (Watch { _end: Subscription::new(end), _events: events }, call)
    }
}

impl<T: fmt::Debug> fmt::Debug for ValueWatch<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ValueWatch").field("first", &self.values.first).finish_non_exhaustive()
    }
}
