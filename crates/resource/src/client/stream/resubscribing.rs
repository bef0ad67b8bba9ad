//! A stream that subscribes again after a recovery or an overflow.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use futures_core::Stream;

use crate::client::handle::Handle;
use crate::client::retry::may_pass;
use crate::error::ResourceError;
use crate::state::resource::Resource;

/// An item of a [`Resubscribing`] stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamItem<T> {
    /// The next value, change or message.
    Value(T),
    /// Values may be missing here. The new subscription stands already, so the stream returns each change
    /// that a read from now on misses.
    Gap,
}

impl<T> StreamItem<T> {
    /// Returns the value, or `None` for a gap.
    #[must_use]
    pub fn value(self) -> Option<T> {
        match self {
            StreamItem::Value(value) => Some(value),
            StreamItem::Gap => None,
        }
    }
}

/// What an error of a subscription means for a [`Resubscribing`] stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Interruption {
    /// One value is unusable. The stream returns the error, and the subscription goes on.
    OneValue,
    /// The subscription has ended, and another one may succeed.
    Gap,
    /// The stream ends with this error.
    End,
}

/// A stream that subscribes again after its client has recovered, or after it has lagged. In place of the
/// events that it has missed, the stream returns [`StreamItem::Gap`].
///
/// It ends only if the resource was deleted or has stopped, the client has ended, or the servers refuse the
/// subscription. It subscribes again while the program waits for the next item. To get such a stream, call
/// `resubscribing` on a watch or a subscription.
///
/// This is also a [`Stream`], whose last item is the error that ended it.
#[must_use = "dropping the stream ends the subscription"]
pub struct Resubscribing<T, E> {
    /// The mutex is never locked. It makes the stream `Sync`.
    source: Mutex<Source<T, E>>,
    /// Whether the [`Stream`] has returned its last item.
    is_over: bool,
}

/// Polls for the next step. After the end, it repeats the end.
type Source<T, E> = Box<dyn FnMut(&mut Context<'_>) -> Poll<Step<T, E>> + Send>;

enum Step<T, E> {
    /// A value, or the error that takes its place.
    Value(Result<T, E>),
    Gap,
    End(E),
}

/// The future of [`subscribe_again`].
type Attempts<T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send>>;

/// State of the subscription `S`. `A` makes the next one.
enum Phase<S, A, E> {
    Reading(S, Option<A>),
    Subscribing(Attempts<(S, A), E>),
    Ended(E),
}

impl<T: 'static, E: 'static> Resubscribing<T, E> {
    /// Continues the subscription `first` of a resource. Authors of handles use this.
    ///
    /// `interruption` interprets the errors of a subscription. After a gap, `subscribe` gets the
    /// [present](Handle::present) handle of an open session. The stream retries `subscribe` after each
    /// temporary failure.
    pub fn new<R, S, A, F>(
        handle: &Handle<R>,
        first: S,
        interruption: fn(&E) -> Interruption,
        subscribe: A,
    ) -> Self
    where
        R: Resource,
        S: Stream<Item = Result<T, E>> + Unpin + Send + 'static,
        A: FnMut(Handle<R>) -> F + Send + 'static,
        F: Future<Output = Result<S, ResourceError>> + Send + 'static,
        E: From<ResourceError> + Clone + Send,
    {
        let handle = handle.clone();
        let mut phase = Phase::<S, A, E>::Reading(first, Some(subscribe));
        Self::from_source(move |cx| {
            loop {
                match &mut phase {
                    Phase::Reading(stream, subscribe) => {
                        match ready!(Pin::new(stream).poll_next(cx)) {
                            Some(Ok(value)) => return Poll::Ready(Step::Value(Ok(value))),
                            Some(Err(error)) => match interruption(&error) {
                                Interruption::OneValue => return Poll::Ready(Step::Value(Err(error))),
                                Interruption::End => {
                                    phase = Phase::Ended(error);
                                    continue;
                                }
                                Interruption::Gap => {}
                            },
                            None => {}
                        }
                        let subscribe = subscribe.take().expect("only the next phase takes it");
                        phase = Phase::Subscribing(Box::pin(subscribe_again(handle.clone(), subscribe)));
                    }
                    Phase::Subscribing(attempts) => match ready!(attempts.as_mut().poll(cx)) {
                        Ok((stream, subscribe)) => {
                            phase = Phase::Reading(stream, Some(subscribe));
                            return Poll::Ready(Step::Gap);
                        }
                        Err(end) => phase = Phase::Ended(end),
                    },
                    Phase::Ended(end) => return Poll::Ready(Step::End(end.clone())),
                }
            }
        })
    }

    /// Converts the values, and the errors with `error`. The stream skips a value for which `value` returns
    /// `Ok(None)`. If `value` returns an error, the stream returns it and goes on.
    pub fn convert<U: 'static, F: 'static>(
        self,
        mut value: impl FnMut(T) -> Result<Option<U>, F> + Send + 'static,
        error: fn(E) -> F,
    ) -> Resubscribing<U, F> {
        let mut source = self.source.into_inner().unwrap_or_else(PoisonError::into_inner);
        Resubscribing::from_source(move |cx| {
            loop {
                return Poll::Ready(match ready!(source(cx)) {
                    Step::Value(found) => match found.map_err(error).and_then(&mut value).transpose() {
                        Some(converted) => Step::Value(converted),
                        None => continue,
                    },
                    Step::Gap => Step::Gap,
                    Step::End(end) => Step::End(error(end)),
                });
            }
        })
    }

    fn from_source(source: impl FnMut(&mut Context<'_>) -> Poll<Step<T, E>> + Send + 'static) -> Self {
        Resubscribing { source: Mutex::new(Box::new(source)), is_over: false }
    }
}

/// Repeats `subscribe` until it succeeds, or a retry can't help.
async fn subscribe_again<R, S, A, F, E>(handle: Handle<R>, mut subscribe: A) -> Result<(S, A), E>
where
    R: Resource,
    A: FnMut(Handle<R>) -> F,
    F: Future<Output = Result<S, ResourceError>>,
    E: From<ResourceError>,
{
    let ended = || handle.pinned().session_ended().into();
    if !handle.recovered().await {
        return Err(ended());
    }
    match handle.retry(|| subscribe(handle.present())).await {
        Ok(stream) => Ok((stream, subscribe)),
        Err(error) if may_pass(&error) => Err(ended()),
        Err(error) => Err(error.into()),
    }
}

impl<T, E> Resubscribing<T, E> {
    /// Waits for the next value or gap. If the future is dropped, neither is lost.
    ///
    /// # Errors
    /// The error that has ended the stream, on this call and every later one. After the error of one
    /// unreadable value, the stream goes on.
    pub async fn next(&mut self) -> Result<StreamItem<T>, E> {
        poll_fn(|cx| self.poll_step(cx)).await.into_item()
    }

    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Step<T, E>> {
        self.source.get_mut().unwrap_or_else(PoisonError::into_inner)(cx)
    }
}

impl<T, E> Step<T, E> {
    fn into_item(self) -> Result<StreamItem<T>, E> {
        match self {
            Step::Value(value) => value.map(StreamItem::Value),
            Step::Gap => Ok(StreamItem::Gap),
            Step::End(end) => Err(end),
        }
    }
}

impl<T, E> Stream for Resubscribing<T, E> {
    type Item = Result<StreamItem<T>, E>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let step = ready!(self.poll_step(cx));
        self.is_over = matches!(step, Step::End(_));
        Poll::Ready(Some(step.into_item()))
    }
}

impl<T, E> fmt::Debug for Resubscribing<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resubscribing").finish_non_exhaustive()
    }
}
