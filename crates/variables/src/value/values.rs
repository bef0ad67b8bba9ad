//! The stream of a value's changes.

use std::fmt;
use std::marker::PhantomData;

use atomix_resource::{Bytes, Following};
use serde::de::DeserializeOwned;

use super::error::ValueError;
use super::handle::read;

/// The present value, and then each later one. [`DistributedValue::watch`](super::DistributedValue::watch)
/// returns it. Dropping it ends the watch.
pub struct Values<T> {
    values: Following<Option<Bytes>>,
    types: PhantomData<fn() -> T>,
}

impl<T> Values<T> {
    pub(super) fn new(values: Following<Option<Bytes>>) -> Self {
        Values { values, types: PhantomData }
    }
}

impl<T: DeserializeOwned> Values<T> {
    /// Waits for the next value. `None` if there is none any more. If the future is dropped, no value is lost.
    ///
    /// # Errors
    /// [`ValueError::Ended`] once the stream has ended, on this call and every later one. After [`ValueError::Unreadable`], it goes on.
    pub async fn next(&mut self) -> Result<Option<T>, ValueError> {
        read(self.values.next().await?.as_ref())
    }
}

impl<T> fmt::Debug for Values<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Values").finish_non_exhaustive()
    }
}
