//! The client side of a watch: the present value first, and then each later one.

use std::fmt;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use atomix_protocol::{Index, Sequence, limits};
use atomix_session::Subscription;

use crate::call::Call;
use crate::error::ResourceError;
use crate::handle::Handle;
use crate::operation::{Apply, Operation};
use crate::resource::Resource;
use crate::stream::{EventStream, StreamEnd, stream};

/// Most values that wait for the program. Those of earlier watches, which may still arrive, have room beside them.
const QUEUE: usize = limits::HANDLE_QUEUE + limits::OPTIONAL_EVENTS as usize;

/// The meaning of an event for a client that follows a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum News<T> {
    /// The value has changed.
    Value(T),
    /// Nothing.
    Nothing,
    /// This was the last event.
    End,
}

/// The values of a resource, one after the other. Dropping this ends the watch.
pub struct Following<T> {
    /// The value when the watch was registered, until it is returned.
    first: Option<T>,
    /// Events up to this index are older than `first`.
    since: Index,
    /// `None`: events are missing.
    changes: EventStream<(Index, Option<T>)>,
    _watch: Watch,
}

impl<T> Following<T> {
    /// Waits for the next value. If the future is dropped, no value is lost.
    ///
    /// # Errors
    /// [`StreamEnd`], on this call and every later one.
    pub async fn next(&mut self) -> Result<T, StreamEnd> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Polls for the next value, like [`Following::next`].
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<T, StreamEnd>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Ok(first));
        }
        loop {
            let (index, value) = ready!(self.changes.poll_next(cx))?;
            if index > self.since {
                return Poll::Ready(value.ok_or(StreamEnd::Lagged));
            }
        }
    }
}

impl<T: Send + 'static> Following<T> {
    /// Immediately registers a watch with the command `watch`, whose reply is the present value. `read`
    /// interprets events. The command `U` ends the watch.
    ///
    /// # Errors
    /// As [`Handle::command`].
    pub fn start<R, W, U>(
        handle: &Handle<R>,
        watch: &W,
        read: fn(R::Event) -> News<T>,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T, R, W, U>
    where
        R: Resource + Apply<W> + Apply<U>,
        W: Operation<Reply = T>,
        U: Operation + From<Sequence> + 'static,
    {
        Self::begin::<R, W, U>(handle, watch, read, Some)
    }

    /// As [`Following::start`], for a command that replies no value. The first value is the next one.
    ///
    /// # Errors
    /// As [`Handle::command`].
    pub fn later<R, W, U>(
        handle: &Handle<R>,
        watch: &W,
        read: fn(R::Event) -> News<T>,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T, R, W, U>
    where
        R: Resource + Apply<W> + Apply<U>,
        W: Operation<Reply = ()>,
        U: Operation + From<Sequence> + 'static,
    {
        Self::begin::<R, W, U>(handle, watch, read, |()| None)
    }

    /// Registers the watch. `first` makes the first value of the reply, if there is one.
    fn begin<R, W, U>(
        handle: &Handle<R>,
        watch: &W,
        read: fn(R::Event) -> News<T>,
        first: fn(W::Reply) -> Option<T>,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T, R, W, U>
    where
        R: Resource + Apply<W> + Apply<U>,
        W: Operation<Reply: Send>,
        U: Operation + From<Sequence> + 'static,
    {
        let handle = handle.present();
        let (mut feed, changes) = stream(QUEUE);
        let events = handle.events(move |index, event| match event.map(read) {
            Ok(News::Value(value)) => feed.push((index, Some(value))),
            Ok(News::Nothing) => {}
            // The gap may concern only an earlier watch of this instance.
            Err(ResourceError::Lagged) => feed.push((index, None)),
            Ok(News::End) | Err(_) => feed.end(),
        });
        let (watch, call) = Watch::begin::<R, W, U>(&handle, watch, events);
        async move {
            let (since, reply) = call.await?;
            Ok(Following { first: first(reply), since, changes, _watch: watch })
        }
    }
}

/// A registered watch. Dropping it ends the watch.
pub(crate) struct Watch {
    /// Sends the command that ends the watch. Fields drop in order, so this precedes the end of the events.
    _end: Subscription,
    _events: Subscription,
}

impl Watch {
    /// Immediately registers a watch with the command `watch`. `events` is the subscription that receives its
    /// events. The command `U` ends the watch.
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

impl<T: fmt::Debug> fmt::Debug for Following<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Following").field("first", &self.first).finish_non_exhaustive()
    }
}
