//! The stream of changes to a value.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use atomix_resource::stream::Stream;
use atomix_resource::{Bytes, Resubscribing, ValueWatch};
use serde::de::DeserializeOwned;

use super::read;
use crate::value::error::ValueError;

/// A stream that yields a replicated variable's current value, followed by each new value.
///
/// This stream is returned by [`DistributedValue::watch`](crate::value::DistributedValue::watch). To stop
/// watching, drop it.
///
/// This type also implements [`Stream`], in which case the last item is the error that closed the stream.
#[must_use = "dropping this value cancels the watch"]
pub struct Values<T> {
    values: ValueWatch<Option<Bytes>>,
    types: PhantomData<fn() -> T>,
}

impl<T> Values<T> {
    pub(super) fn new(values: ValueWatch<Option<Bytes>>) -> Self {
        Values { values, types: PhantomData }
    }
}

impl<T: DeserializeOwned> Values<T> {
    /// Waits for the next value and returns it. `None` means that no value is set, for example because it was
    /// cleared. It doesn't mean that the stream has closed.
    ///
    /// This method is cancel safe: if you drop the future before it completes, no value is lost.
    ///
    /// # Errors
    /// - Returns [`ValueError::Ended`] if the stream has closed, for example because your application read it
    ///   too slowly or the session ended. All later calls return the same error.
    /// - Returns [`ValueError::Unreadable`] if a value can't be decoded. You can keep reading after this
    ///   error.
    pub async fn next(&mut self) -> Result<Option<T>, ValueError> {
        read(self.values.next().await?.as_ref())
    }

    /// Converts this stream into one that automatically starts a new watch after it lags or the client
    /// recovers its session.
    ///
    /// Each time that happens, the stream yields a [`StreamItem::Gap`](atomix_resource::StreamItem::Gap),
    /// followed by the current value.
    #[doc = example!(r#"
# use atomix_resource::StreamItem;
let leader: DistributedValue<String> = DistributedValue::open(&session, "/leader").await?;
let mut values = leader.watch().await?.resubscribing();
assert_eq!(values.next().await?, StreamItem::Value(None));
"#)]
    pub fn resubscribing(self) -> Resubscribing<Option<T>, ValueError>
    where
        T: 'static,
    {
        self.values.resubscribing().convert(|value| read(value.as_ref()).map(Some), ValueError::from)
    }
}

impl<T: DeserializeOwned> Stream for Values<T> {
    type Item = Result<Option<T>, ValueError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let value = ready!(Stream::poll_next(Pin::new(&mut self.values), cx));
        Poll::Ready(value.map(|value| read(value?.as_ref())))
    }
}

impl<T> fmt::Debug for Values<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Values").finish_non_exhaustive()
    }
}
