//! The stream of a value's changes.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use atomix_resource::stream::Stream;
use atomix_resource::{Bytes, Resubscribing, ValueWatch};
use serde::de::DeserializeOwned;

use super::read;
use crate::value::error::ValueError;

/// The current value, and then each later one.
/// [`DistributedValue::watch`](crate::value::DistributedValue::watch) returns it. Dropping it ends the watch.
///
/// This is also a [`Stream`], whose last item is the error that ended it.
#[must_use = "dropping it ends the watch"]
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
    /// Waits for the next value. `None` means that the value is absent, for example because it was removed.
    /// If the future is dropped, no value is lost.
    ///
    /// # Errors
    /// - [`ValueError::Ended`] if the stream has ended, for example because the program has read too slowly
    ///   or the session has ended. Each later call returns that error too.
    /// - [`ValueError::Unreadable`] if a value does not decode. The stream continues after this error.
    pub async fn next(&mut self) -> Result<Option<T>, ValueError> {
        read(self.values.next().await?.as_ref())
    }

    /// Makes the stream watch again after its client has recovered, or after it has lagged. The current value
    /// follows each gap.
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
