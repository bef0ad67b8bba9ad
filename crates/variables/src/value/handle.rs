//! The handle of a value.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::encoding::{EncodingError, decode_value, encode_readable_value};
use atomix_resource::fencing::{FenceRefusal, Fencing, FencingToken};
use atomix_resource::stream::StreamEnd;
use atomix_resource::{
    Bytes, Consistency, Effect, Following, Handle, HasEffect, News, ResourceError, ResourceHandle, Session,
    Sharing, open,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::op::{Get, Set, Unwatch, ValueEvent, Watch, When, Written};
use super::state::Value;

/// Why an operation of a value failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ValueError {
    /// The servers refused the token of a fenced write. Nothing changed.
    #[error("refused: {0}")]
    Fenced(FenceRefusal),
    /// The value does not decode as the type of this handle. [`HasEffect::effect`] tells whether the call has written:
    /// only [`DistributedValue::get_and_set`] has.
    #[error("the value can't be read: {0}")]
    Unreadable(EncodingError),
    /// The stream of values has ended.
    #[error(transparent)]
    Ended(#[from] StreamEnd),
    /// The operation was not done, or its outcome is unknown.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

impl ValueError {
    /// Returns whether the operation certainly was not done, and never will be.
    #[must_use]
    pub fn is_not_done(&self) -> bool {
        self.effect() == Effect::NotDone
    }

    /// Returns whether it is unknown if the operation was done, or may yet be.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.effect() == Effect::Unknown
    }
}

impl HasEffect for ValueError {
    fn effect(&self) -> Effect {
        match self {
            ValueError::Fenced(_) => Effect::NotDone,
            ValueError::Unreadable(reason) => reason.effect(),
            ValueError::Ended(end) => end.effect(),
            ValueError::Resource(error) => error.effect(),
        }
    }
}

/// A value of the type `T`. See [the module](crate::value) for what it promises.
///
/// Clones are cheap and share the open value.
pub struct DistributedValue<T> {
    handle: Handle<Value>,
    consistency: Consistency,
    fence: Option<FencingToken>,
    types: PhantomData<fn() -> T>,
}

/// The future of a submitted write.
type Writing = Pin<Box<dyn Future<Output = Result<Written, ValueError>> + Send>>;

impl<T: Serialize + DeserializeOwned> DistributedValue<T> {
    /// Opens the value at a path, and creates it if there is none.
    ///
    /// # Errors
    /// [`ResourceError::WrongKind`] if the path holds something else; *not done* or *unknown*, after which the program can open it again.
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T> {
        open(session, path, &(), Sharing::Shared)
    }

    /// The path of the value.
    #[must_use]
    pub fn path(&self) -> &str {
        self.handle.path()
    }

    /// Returns the same value with another consistency for reads.
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        DistributedValue { consistency, ..self.clone() }
    }

    /// Returns the same value, but with writes that carry the fencing token of a lock's guard. Once the
    /// lock has a later holder, the servers refuse them with [`ValueError::Fenced`]. The
    /// returned handle ends with the present session.
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        let handle = self.handle.for_fencing();
        DistributedValue { fence: Some(guard.fencing_token()), handle, ..self.clone() }
    }

    /// Returns the value.
    ///
    /// # Errors
    /// [`ValueError::Unreadable`]; *not done*.
    pub fn get(&self) -> impl Future<Output = Result<Option<T>, ValueError>> + Send + use<T> {
        let get = self.handle.query(&Get {}, self.consistency);
        async move { read(get.await?.1.as_ref().map(|held| &held.value)) }
    }

    /// Sets the value.
    ///
    /// # Errors
    /// [`ResourceError::Refused`] if a `T` can't be read back from its encoding; *not done*; *unknown*.
    pub fn set<Q>(&self, value: &Q) -> impl Future<Output = Result<(), ValueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let set = self.write(encoded::<T, Q>(&self.handle, value), When::Always, None);
        async move { set.await.map(drop) }
    }

    /// Sets the value. The servers remove it when at least this much time has passed, unless it was written again.
    ///
    /// # Errors
    /// As [`DistributedValue::set`].
    pub fn set_for<Q>(
        &self,
        value: &Q,
        ttl: Duration,
    ) -> impl Future<Output = Result<(), ValueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let set = self.write(encoded::<T, Q>(&self.handle, value), When::Always, Some(ttl));
        async move { set.await.map(drop) }
    }

    /// Sets the value, and returns the one before.
    ///
    /// # Errors
    /// As [`DistributedValue::set`]. After [`ValueError::Unreadable`], the value is set.
    pub fn get_and_set<Q>(
        &self,
        value: &Q,
    ) -> impl Future<Output = Result<Option<T>, ValueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let set = self.write(encoded::<T, Q>(&self.handle, value), When::Always, None);
        async move {
            let before = set.await?.before.map(|held| decode_value(&held.value)).transpose();
            before.map_err(|reason| ValueError::Unreadable(reason.with_effect(Effect::Done)))
        }
    }

    /// Removes the value.
    ///
    /// # Errors
    /// *not done*; *unknown*.
    pub fn clear(&self) -> impl Future<Output = Result<(), ValueError>> + Send + use<T> {
        let clear = self.write(Ok(None), When::Always, None);
        async move { clear.await.map(drop) }
    }

    /// Sets the value if it is `old`. `None` stands for no value. Returns whether it was.
    ///
    /// Values are equal if their encodings are. If the program has changed its type, the present value is first read as the type of today.
    ///
    /// # Errors
    /// As [`DistributedValue::update`].
    pub async fn compare_and_set(&self, old: Option<&T>, new: Option<&T>) -> Result<bool, ValueError> {
        let old = old.map_or(Ok(None), |old| encoded::<T, T>(&self.handle, old))?;
        let new = new.map_or(Ok(None), |new| encoded::<T, T>(&self.handle, new))?;
        self.exchange(|held| {
            let is_equal = match (held, &old) {
                (None, None) => true,
                (Some(held), Some(old)) if held == old => true,
                (Some(held), Some(old)) => {
                    let held: T = decode_value(held).map_err(ValueError::Unreadable)?;
                    encode_readable_value::<T, T>(&held).map_err(ResourceError::Refused)? == *old
                }
                _ => false,
            };
            Ok((is_equal.then(|| new.clone()), is_equal))
        })
        .await
    }

    /// Changes the value: `change` gets the present one, and returns the new one. `None` stands for no value. Returns the new value.
    ///
    /// If another client writes in between, `change` is called again.
    ///
    /// # Errors
    /// [`ValueError::Unreadable`] if the present value does not decode: nothing changed. Otherwise as [`DistributedValue::set`].
    pub async fn update(
        &self,
        mut change: impl FnMut(Option<T>) -> Option<T>,
    ) -> Result<Option<T>, ValueError> {
        self.exchange(|held| {
            let new = change(read(held)?);
            let value = new.as_ref().map_or(Ok(None), |new| encoded::<T, T>(&self.handle, new))?;
            Ok((Some(value), new))
        })
        .await
    }

    /// Follows the value. The stream begins with the present one.
    ///
    /// # Errors
    /// *not done*; *unknown*.
    pub fn watch(&self) -> impl Future<Output = Result<Values<T>, ValueError>> + Send + use<T> {
        let values = Following::start::<_, _, Unwatch>(&self.handle, &Watch {}, |event| match event {
            ValueEvent::Value(value) => News::Value(value),
            ValueEvent::Deleted => News::End,
        });
        async move { Ok(Values { values: values.await?, types: PhantomData }) }
    }

    /// Reads, lets `decide` return what to write and the result, and writes if nothing has changed meanwhile.
    async fn exchange<R>(
        &self,
        mut decide: impl FnMut(Option<&Bytes>) -> Result<(Option<Option<Bytes>>, R), ValueError>,
    ) -> Result<R, ValueError> {
        // If nothing is written, this read alone decides the result. So it must not be stale.
        let mut held = self.handle.query(&Get {}, Consistency::Linearizable).await?.1;
        loop {
            let (write, result) = decide(held.as_ref().map(|held| &held.value))?;
            let Some(value) = write else { return Ok(result) };
            let when = held.map_or(When::Absent, |held| When::Version(held.version));
            let written = self.write(Ok(value), when, None).await?;
            if written.is_done {
                return Ok(result);
            }
            held = written.before;
        }
    }

    /// Submits a write immediately.
    fn write(
        &self,
        value: Result<Option<Bytes>, ResourceError>,
        when: When,
        ttl: Option<Duration>,
    ) -> Writing {
        let keep_ms = ttl.map(|ttl| u64::try_from(ttl.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX));
        let operation = match value {
            Ok(value) => Set { value, when, keep_ms },
            Err(error) => return Box::pin(std::future::ready(Err(error.into()))),
        };
        match self.fence {
            None => Box::pin(self.handle.command(&operation).reply()),
            Some(token) => {
                let call = self.handle.command_fenced(&token, operation);
                Box::pin(async move { call.await?.1.map_err(ValueError::Fenced) })
            }
        }
    }
}

fn encoded<T, Q>(handle: &Handle<Value>, value: &Q) -> Result<Option<Bytes>, ResourceError>
where
    T: Serialize + DeserializeOwned,
    Q: Serialize + ?Sized,
{
    handle.encoder().readable_value::<T, Q>(value).map(Some).map_err(EncodingError::not_sent)
}

fn read<T: DeserializeOwned>(value: Option<&Bytes>) -> Result<Option<T>, ValueError> {
    value.map(|value| decode_value(value).map_err(ValueError::Unreadable)).transpose()
}

impl<T> ResourceHandle for DistributedValue<T> {
    type State = Value;

    fn from_handle(handle: Handle<Value>) -> Self {
        DistributedValue { handle, consistency: Consistency::default(), fence: None, types: PhantomData }
    }
}

impl<T> Clone for DistributedValue<T> {
    fn clone(&self) -> Self {
        DistributedValue { handle: self.handle.clone(), ..*self }
    }
}

impl<T> fmt::Debug for DistributedValue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DistributedValue").field("path", &self.handle.path()).finish_non_exhaustive()
    }
}

/// The present value, and then each later one. [`DistributedValue::watch`](super::DistributedValue::watch)
/// returns it. Dropping it ends the watch.
pub struct Values<T> {
    values: Following<Option<Bytes>>,
    types: PhantomData<fn() -> T>,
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
