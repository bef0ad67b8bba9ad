//! Runs on clients: the handle of a value.

pub(super) mod values;
pub(super) mod versioned;
pub(super) mod within;

use std::borrow::Borrow;
use std::convert::Infallible;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::encoding::{EncodingError, decode_value, encode_readable_value};
use atomix_resource::fencing::{Fenceable, Fenced, Fencing, FencingToken};
use atomix_resource::receipts::{Keyable, KeyedRequest};
use atomix_resource::turns::Updates;
use atomix_resource::{
    Apply, Bytes, Consistency, Effect, Handle, Index, Lifetime, ResourceError, ResourceHandle, Session,
    Sharing, Transaction, Ttl, ValueWatch, Version, Versioned, WatchEvent, open,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::values::Values;
use self::within::ValueWithin;
use super::error::ValueError;
use super::op::{
    Get, GetToUpdate, Renew, Set, SetKeeping, TimeLeft, Unwatch, ValueEvent, Watch, When, Written,
};
use super::state::Value;

/// One shared value of the type `T`, such as the configuration of a service.
///
/// `atomix.value(path)` returns this handle. The [module](crate::value) has the guarantees and an example.
///
/// Clones are cheap and share the open value.
pub struct DistributedValue<T> {
    handle: Handle<Value>,
    consistency: Consistency,
    fence: Option<FencingToken>,
    /// How long values live that this handle writes.
    lifetime: Lifetime,
    updates: Arc<Updates>,
    types: PhantomData<fn() -> T>,
}

/// The future of a submitted write.
type WriteFuture<T> = Pin<Box<dyn Future<Output = Result<(Index, T), ValueError>> + Send>>;

/// # Reading and writing
impl<T: Serialize + DeserializeOwned> DistributedValue<T> {
    /// Returns the value.
    ///
    /// # Errors
    /// [`ValueError::Unreadable`] if the value does not decode as a `T`.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn get(&self) -> impl Future<Output = Result<Option<T>, ValueError>> + Send + use<T> {
        let get = self.handle.query(&Get {}, self.consistency);
        async move { read(get.await?.1.as_ref().map(|held| &held.value)) }
    }

    /// Sets the value.
    ///
    /// # Errors
    /// [`ResourceError::Refused`] if a `T` can't be read back from its encoding.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn set<Q>(&self, value: &Q) -> impl Future<Output = Result<(), ValueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let set = self.write(encoded::<T, Q>(&self.handle, value), When::Always);
        async move { set.await.map(drop) }
    }

    /// Removes the value.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn clear(&self) -> impl Future<Output = Result<(), ValueError>> + Send + use<T> {
        let clear = self.write(Ok(None), When::Always);
        async move { clear.await.map(drop) }
    }

    /// Follows the value. The stream begins with the current one.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub fn watch(&self) -> impl Future<Output = Result<Values<T>, ValueError>> + Send + use<T> {
        let values = ValueWatch::start::<_, _, Unwatch>(&self.handle, &Watch {}, |event| match event {
            ValueEvent::Value(value) => WatchEvent::Value(value),
            ValueEvent::Deleted => WatchEvent::End,
        });
        async move { Ok(Values::new(values.await?)) }
    }
}

/// # Updating the value
impl<T: Serialize + DeserializeOwned> DistributedValue<T> {
    /// Changes the value: `change` gets the current one, and returns the new one. `None` stands for no value.
    /// Returns the new value.
    ///
    /// Unlike `set`, the call does nothing until it is awaited. If another client writes between its read and
    /// its write, `change` is called again. The write sets the deadline as `set` does: see
    /// [`DistributedValue::keeping_ttl`].
    ///
    /// # Errors
    /// [`ValueError::Unreadable`] if the current value does not decode: nothing changed.
    /// [`ResourceError::PartlyDone`] if `change` itself has written the value: it is not called again for
    /// that. Otherwise as [`DistributedValue::set`].
    pub async fn update(
        &self,
        mut change: impl FnMut(Option<T>) -> Option<T>,
    ) -> Result<Option<T>, ValueError> {
        let Ok(new) = self.try_update(|value| Ok::<_, Infallible>(change(value))).await?;
        Ok(new)
    }

    /// Prefer this to [`update`](Self::update) if `change` can refuse, for example because a budget is spent.
    /// Then nothing is written, and the inner result is the error of `change`.
    #[doc = example!(r#"
let seats: DistributedValue<u32> = DistributedValue::open(&session, "/seats").await?;
let book = |free: Option<u32>| free.unwrap_or(0).checked_sub(1).map(Some).ok_or("sold out");
assert_eq!(seats.try_update(book).await?, Err("sold out"));
"#)]
    /// # Errors
    /// The same as for [`DistributedValue::update`].
    pub async fn try_update<E>(
        &self,
        mut change: impl FnMut(Option<T>) -> Result<Option<T>, E>,
    ) -> Result<Result<Option<T>, E>, ValueError> {
        self.exchange(|held| {
            let new = match change(read(held)?) {
                Ok(new) => new,
                Err(refusal) => return Ok((None, Err(refusal))),
            };
            let value = new.as_ref().map_or(Ok(None), |new| encoded::<T, T>(&self.handle, new))?;
            Ok((Some(value), Ok(new)))
        })
        .await
    }

    /// Sets the value if it is `old`. `None` stands for no value. Returns whether the value was set.
    ///
    /// Values are equal if their encodings are. If the program has changed its type, the current value is
    /// first read as the type `T`.
    ///
    /// # Errors
    /// The same as for [`DistributedValue::update`].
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

    /// Prefer this to [`set`](Self::set) if you need the previous value, which this method returns.
    ///
    /// # Errors
    /// The same as for [`DistributedValue::set`]. After [`ValueError::Unreadable`], the value is set.
    pub fn get_and_set<Q>(
        &self,
        value: &Q,
    ) -> impl Future<Output = Result<Option<T>, ValueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let set = self.write(encoded::<T, Q>(&self.handle, value), When::Always);
        async move {
            let before = set.await?.1.before.map(|held| decode_value(&held.value)).transpose();
            before.map_err(|reason| ValueError::Unreadable(reason.with_effect(Effect::Done)))
        }
    }
}

/// # Time to live
impl<T: Serialize + DeserializeOwned> DistributedValue<T> {
    /// Sets the value. The servers remove it when at least this much time has passed, unless it was written
    /// again.
    ///
    /// # Errors
    /// The same as for [`DistributedValue::set`].
    pub fn set_for<Q>(
        &self,
        value: &Q,
        ttl: Duration,
    ) -> impl Future<Output = Result<(), ValueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        DistributedValue { lifetime: Lifetime::of(ttl), ..self.clone() }.set(value)
    }

    /// Prefer this to [`set_for`](Self::set_for) if other writes need a time to live too, such as `update`.
    ///
    /// Returns a handle of the same resource. Each value that this handle writes lives at least this long,
    /// and then the servers remove it.
    ///
    /// A later write ends the earlier deadline, unless its handle is
    /// [`keeping_ttl`](DistributedValue::keeping_ttl).
    #[must_use]
    pub fn with_ttl(&self, ttl: Duration) -> Self {
        DistributedValue { lifetime: self.lifetime.with_ttl(ttl), ..self.clone() }
    }

    /// Returns the same value, but with writes that leave the deadline of an existing value as it is, or its
    /// lack of one. Only a new value gets the time to live of [`with_ttl`](DistributedValue::with_ttl).
    ///
    /// While a server has an earlier version, writes that may replace a value fail with
    /// [`ResourceError::NotUnderstood`].
    #[doc = example!(r#"
let calls: DistributedValue<u32> = DistributedValue::open(&session, "/calls").await?;
let this_minute = calls.with_ttl(std::time::Duration::from_secs(60)).keeping_ttl();
assert_eq!(this_minute.update(|calls| Some(calls.unwrap_or(0) + 1)).await?, Some(1));
"#)]
    #[must_use]
    pub fn keeping_ttl(&self) -> Self {
        DistributedValue { lifetime: self.lifetime.keeping_ttl(), ..self.clone() }
    }

    /// Returns how long the value will still live.
    ///
    /// Only log entries carry the cluster's time, so this costs as much as a write. It needs only the right
    /// to read.
    ///
    /// # Errors
    /// [`ResourceError::NotUnderstood`] while a server has an earlier version.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn ttl(&self) -> impl Future<Output = Result<Ttl, ValueError>> + Send + use<T> {
        self.handle.command(&TimeLeft {}).reply()
    }

    /// Lets the value live for `ttl` from now, whichever deadline it had. Returns whether there is a value.
    ///
    /// The value and its version stay, and watches get nothing.
    #[doc = example!(r#"
# use std::time::Duration;
let code: DistributedValue<u32> = DistributedValue::open(&session, "/code").await?;
code.set_for(&1234, Duration::from_secs(10)).await?;
assert!(code.renew(Duration::from_secs(60)).await?);
assert!(code.ttl().await?.remaining() > Some(Duration::from_secs(10)));
assert!(code.persist().await?);
assert_eq!(code.ttl().await?, Ttl::Unlimited);
"#)]
    /// # Errors
    /// - [`ValueError::Fenced`] if the servers refuse the token of a fenced handle.
    /// - [`ResourceError::NotUnderstood`] while a server has an earlier version.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn renew(&self, ttl: Duration) -> impl Future<Output = Result<bool, ValueError>> + Send + use<T> {
        let renew = self.send(Renew { keep_ms: Lifetime::of(ttl).keep_ms });
        async move { Ok(renew.await?.1) }
    }

    /// Ends the deadline of the value, so that it stays. Returns whether there is a value.
    ///
    /// # Errors
    /// The same as for [`DistributedValue::renew`].
    pub fn persist(&self) -> impl Future<Output = Result<bool, ValueError>> + Send + use<T> {
        let persist = self.send(Renew { keep_ms: None });
        async move { Ok(persist.await?.1) }
    }
}

/// # Transactions
impl<T> DistributedValue<T> {
    /// Returns this value as a part of a [transaction](atomix_resource::transaction). Its writes have the
    /// time to live of this handle. If the handle is fenced, they require that the guard is held.
    ///
    #[doc = example!(r#"
let owner: DistributedValue<String> = DistributedValue::open(&session, "/owner").await?;
let changes = DistributedLong::open(&session, "/changes").await?;
let txn = atomix_resource::Transaction::new();
owner.within(&txn).require_absent().set("ada");
changes.within(&txn).add(1);
txn.commit().await?;
assert_eq!(changes.get().await?, 1);
"#)]
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> ValueWithin<'a, T> {
        ValueWithin { value: self, scope: self.handle.within(transaction) }
    }
}

/// # Writing by version
impl<T: Serialize + DeserializeOwned> DistributedValue<T> {
    /// Returns the value with its version, for [`DistributedValue::replace_if`] and
    /// [`DistributedValue::remove_if`].
    #[doc = example!(r#"
let owner: DistributedValue<String> = DistributedValue::open(&session, "/owner").await?;
owner.set("ada").await?;
let seen = owner.get_versioned().await?.unwrap();
assert!(owner.replace_if(seen.version, "alan").await?.is_some());
assert!(!owner.remove_if(seen.version).await?); // seen is out of date
"#)]
    /// # Errors
    /// The same as for [`DistributedValue::get`].
    pub fn get_versioned(
        &self,
    ) -> impl Future<Output = Result<Option<Versioned<T>>, ValueError>> + Send + use<T> {
        let get = self.handle.query(&Get {}, self.consistency);
        async move {
            let Some(held) = get.await?.1 else { return Ok(None) };
            Ok(read(Some(&held.value))?.map(|value| Versioned { value, version: held.version.into() }))
        }
    }

    /// Sets the value if it still has this `version`. Returns the new version, or `None` if it was written or
    /// removed since.
    ///
    /// # Errors
    /// The same as for [`DistributedValue::set`].
    pub fn replace_if<Q>(
        &self,
        version: Version,
        value: &Q,
    ) -> impl Future<Output = Result<Option<Version>, ValueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let replace = self.write(encoded::<T, Q>(&self.handle, value), When::Version(version.index()));
        async move {
            let (index, written) = replace.await?;
            Ok(written.is_done.then_some(index.into()))
        }
    }

    /// Removes the value if it still has this `version`. Returns whether it was removed.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn remove_if(
        &self,
        version: Version,
    ) -> impl Future<Output = Result<bool, ValueError>> + Send + use<T> {
        let remove = self.write(Ok(None), When::Version(version.index()));
        async move { Ok(remove.await?.1.is_done) }
    }
}

/// # Fencing and other options of a handle
impl<T: Serialize + DeserializeOwned> DistributedValue<T> {
    /// Returns the same value, but with writes that carry the fencing token of a lock's guard. Once the
    /// lock has a later holder, the servers refuse them with [`ValueError::Fenced`]. The
    /// returned handle ends with the current session.
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        let handle = self.handle.for_fencing();
        DistributedValue { fence: Some(guard.fencing_token()), handle, ..self.clone() }
    }

    /// Returns the same value with another consistency for reads.
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        DistributedValue { consistency, ..self.clone() }
    }
}

/// # Path and opening
impl<T: Serialize + DeserializeOwned> DistributedValue<T> {
    /// Returns the path of the value.
    #[must_use]
    pub fn path(&self) -> &str {
        self.handle.path()
    }

    /// Prefer `atomix.value(path)`, unless you have only a [`Session`], as in a test without a cluster.
    ///
    /// Opens the value at a path, and creates it if there is none.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T> {
        open(session, path, &(), Sharing::Shared)
    }
}

impl<T: Serialize + DeserializeOwned> DistributedValue<T> {
    /// Reads, lets `decide` return what to write and the result, and writes if nothing has changed meanwhile.
    async fn exchange<R>(
        &self,
        mut decide: impl FnMut(Option<&Bytes>) -> Result<(Option<Option<Bytes>>, R), ValueError>,
    ) -> Result<R, ValueError> {
        let mut update = self.updates.begin(self.handle.session(), &[]).await;
        loop {
            let held = update.read(&self.handle, &Get {}, &GetToUpdate {}).await?;
            let (write, result) = update.decide(|| decide(held.as_ref().map(|held| &held.value)))?;
            let Some(value) = write else { return Ok(result) };
            let when = held.map_or(When::Absent, |held| When::Version(held.version));
            let write = self.write(Ok(value), when);
            update.end_turn();
            if write.await?.1.is_done {
                return Ok(result);
            }
        }
    }

    /// Submits a write immediately.
    fn write(&self, value: Result<Option<Bytes>, ResourceError>, when: When) -> WriteFuture<Written> {
        let value = match value {
            Ok(value) => value,
            Err(error) => return Box::pin(std::future::ready(Err(error.into()))),
        };
        let Lifetime { keep_ms, keeps_deadline } = self.lifetime;
        let may_replace = value.is_some() && when != When::Absent;
        if keeps_deadline && may_replace {
            self.send(SetKeeping { value, when, keep_ms })
        } else {
            self.send(Set { value, when, keep_ms })
        }
    }

    /// Submits a command immediately, with the fencing token of this handle.
    fn send<O>(&self, operation: O) -> WriteFuture<O::Reply>
    where
        O: Fenceable<Reply: 'static>,
        Value: Apply<O> + Apply<Fenced<O>>,
    {
        match self.fence {
            None => {
                let call = self.handle.command::<O>(&operation);
                Box::pin(async move { Ok(call.await?) })
            }
            Some(token) => {
                let call = self.handle.command_fenced(&token, operation);
                Box::pin(async move {
                    let (index, reply) = call.await?;
                    Ok((index, reply.map_err(ValueError::Fenced)?))
                })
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

impl<T> Keyable for DistributedValue<T> {
    fn keyed(&self, request: &KeyedRequest) -> Self {
        DistributedValue { handle: self.handle.keyed(request), ..self.clone() }
    }
}

impl<T> ResourceHandle for DistributedValue<T> {
    type State = Value;

    fn from_handle(handle: Handle<Value>) -> Self {
        DistributedValue {
            updates: Updates::of(&handle),
            handle,
            consistency: Consistency::default(),
            fence: None,
            lifetime: Lifetime::default(),
            types: PhantomData,
        }
    }
}

impl<T> Clone for DistributedValue<T> {
    fn clone(&self) -> Self {
        DistributedValue { handle: self.handle.clone(), updates: self.updates.clone(), ..*self }
    }
}

impl<T> fmt::Debug for DistributedValue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DistributedValue").field("path", &self.handle.path()).finish_non_exhaustive()
    }
}
