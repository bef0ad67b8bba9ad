//! A stream that subscribes again after session recovery or a queue overflow.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use futures_core::Stream;

use crate::client::handle::Handle;
use crate::client::retry::is_retryable;
use crate::error::ResourceError;
use crate::state::resource::Resource;

/// An item of a [`Resubscribing`] stream, which is either a value or a marker for missed values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamItem<T> {
    /// The next value, change or message.
    Value(T),
    /// Some values may have been missed at this point.
    ///
    /// The new subscription is already active when you receive this item. If you read the resource's current
    /// state now, the stream will return every change that your read doesn't include.
    Gap,
}

impl<T> StreamItem<T> {
    /// Returns the value, or `None` if this item is a gap.
    #[must_use]
    pub fn value(self) -> Option<T> {
        match self {
            StreamItem::Value(value) => Some(value),
            StreamItem::Gap => None,
        }
    }
}

/// Tells a [`Resubscribing`] stream how to handle an error from its underlying subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Interruption {
    /// The error affects only one value. The stream returns the error and keeps the subscription.
    OneValue,
    /// The subscription ended, but a new one may succeed. The stream subscribes again and reports a gap.
    Gap,
    /// The error is permanent. The stream returns it and ends.
    End,
}

/// An event stream that automatically subscribes again if it lags or if the client recovers its session.
///
/// To get such a stream, call `resubscribing` on a watch or a subscription. Where events may have been
/// missed, the stream returns [`StreamItem::Gap`]. It subscribes again only while you are waiting for the
/// next item.
///
/// The stream ends only if the resource is deleted or stopped, the client ends, the servers reject the
/// subscription, or a lost guard [blocks the client's recovery](ResourceError::RecoveryBlocked).
///
/// This type implements [`Stream`], and yields the error that ended the stream as its last item.
#[must_use = "dropping the stream cancels the subscription"]
pub struct Resubscribing<T, E> {
    /// The mutex is never locked, and exists only to make the stream `Sync`.
    source: Mutex<Source<T, E>>,
    /// Whether the [`Stream`] implementation has yielded its last item.
    is_over: bool,
}

/// A function that polls for the stream's next step. Once it has returned `Step::End`, it keeps returning
/// that.
type Source<T, E> = Box<dyn FnMut(&mut Context<'_>) -> Poll<Step<T, E>> + Send>;

enum Step<T, E> {
    /// A value, or an error that affects only this one value.
    Value(Result<T, E>),
    Gap,
    End(E),
}

/// The boxed future that [`subscribe_again`] returns.
type Attempts<T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send>>;

/// The state of a resubscribing stream. `S` is the subscription, and `A` is the function that creates a new
/// one.
enum Phase<S, A, E> {
    Reading(S, Option<A>),
    Subscribing(Attempts<(S, A), E>),
    Ended(E),
}

impl<T: 'static, E: 'static> Resubscribing<T, E> {
    /// Creates a resubscribing stream that starts with the existing subscription `first`.
    ///
    /// This function is for authors of typed handles. The stream calls `interruption` to decide how to handle
    /// each error from a subscription.
    ///
    /// When the stream needs a new subscription, it calls `subscribe` with a handle that is [bound to an open
    /// session](Handle::present). If `subscribe` fails with a temporary error, the stream calls it again.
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

    /// Returns a stream that converts each value with `value` and each error with `error`.
    ///
    /// If `value` returns `Ok(None)`, the new stream skips that value. If `value` returns an error, the new
    /// stream returns the error and then continues.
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

/// Waits for an open session, and then calls `subscribe` until it succeeds or retrying can't help.
async fn subscribe_again<R, S, A, F, E>(handle: Handle<R>, mut subscribe: A) -> Result<(S, A), E>
where
    R: Resource,
    A: FnMut(Handle<R>) -> F,
    F: Future<Output = Result<S, ResourceError>>,
    E: From<ResourceError>,
{
    let subscribing = async {
        handle.until_recovered().await?;
        handle.retry(|| subscribe(handle.present())).await
    };
    match subscribing.await {
        Ok(stream) => Ok((stream, subscribe)),
        Err(error) if is_retryable(&error) => Err(handle.pinned().session_ended().into()),
        Err(error) => Err(error.into()),
    }
}

impl<T, E> Resubscribing<T, E> {
    /// Waits for the next value or gap.
    ///
    /// This method is cancel safe: if you drop the future, no value or gap is lost.
    ///
    /// # Errors
    /// If the stream has ended, this call and every later call return the error that ended it.
    ///
    /// The call also returns an error if a single value can't be decoded. In that case the stream continues,
    /// and you can call `next` again.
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
