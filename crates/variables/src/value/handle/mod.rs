//! The client-side handle for a value.

mod update;
pub(super) mod values;
pub(super) mod versioned;
pub(super) mod within;

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::encoding::{EncodingError, decode_value};
use atomix_resource::fencing::{Fenceable, Fenced, Fencing, FencingToken};
use atomix_resource::idempotency::{Keyable, KeyedRequest};
use atomix_resource::reservations::Updates;
use atomix_resource::{
    Apply, Bytes, Consistency, Effect, Handle, Index, Lifetime, ResourceError, ResourceHandle, Session,
    Sharing, Transaction, Ttl, ValueWatch, Version, Versioned, WatchEvent, open,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::values::Values;
use self::within::ValueWithin;
use super::error::ValueError;
use super::op::{Get, Renew, Set, SetKeeping, TimeLeft, Unwatch, ValueEvent, Watch, When, Written};
use super::state::Value;

/// A handle to a single replicated value of type `T`, such as a service's configuration.
///
/// Call `atomix.value(path)` to get a handle. See the [module documentation](crate::value) for guarantees and
/// an example.
///
/// Cloning a handle is cheap, and all clones share the same open resource.
pub struct DistributedValue<T> {
    handle: Handle<Value>,
    consistency: Consistency,
    fence: Option<FencingToken>,
    /// The TTL settings for writes through this handle.
    lifetime: Lifetime,
    updates: Arc<Updates>,
    types: PhantomData<fn() -> T>,
}

/// A future that resolves to the entry number and the response of a write that was already submitted.
type WriteFuture<T> = Pin<Box<dyn Future<Output = Result<(Index, T), ValueError>> + Send>>;

/// # Reading and writing
impl<T: Serialize + DeserializeOwned> DistributedValue<T> {
    /// Returns the current value, or `None` if no value is set.
    ///
    /// # Errors
    /// Fails with [`ValueError::Unreadable`] if the value can't be decoded as a `T`.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn get(&self) -> impl Future<Output = Result<Option<T>, ValueError>> + Send + use<T> {
        let get = self.handle.query(&Get {}, self.consistency);
        async move { read(get.await?.1.as_ref().map(|held| &held.value)) }
    }

    /// Stores `value`, replacing the current value if there is one.
    ///
    /// # Errors
    /// Fails with [`ResourceError::Refused`] if the encoded value can't be decoded back into a `T`.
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

    /// Removes the current value, so that [`get`](Self::get) returns `None`.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn clear(&self) -> impl Future<Output = Result<(), ValueError>> + Send + use<T> {
        let clear = self.write(Ok(None), When::Always);
        async move { clear.await.map(drop) }
    }

    /// Starts watching the value, and returns a stream that yields the current value and then each new one.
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

    /// Stores `value` and returns the previous value, or `None` if no value was set.
    ///
    /// # Errors
    /// Fails with [`ValueError::Unreadable`] if the previous value can't be decoded. The new value is still
    /// stored in that case. This method can also fail for the same reasons as [`DistributedValue::set`].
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
    /// Stores `value` so that it expires after `ttl`.
    ///
    /// The servers remove the value once at least `ttl` has passed, unless it is written again before then.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedValue::set`].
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

    /// Returns a new handle to the same resource. A value that you write through the new handle expires after
    /// `ttl`, and never earlier.
    ///
    /// Use this method instead of [`set_for`](Self::set_for) to set a TTL with other kinds of writes, such as
    /// `update`.
    ///
    /// Each write through the new handle restarts the TTL, unless you also call
    /// [`keeping_ttl`](DistributedValue::keeping_ttl).
    #[must_use]
    pub fn with_ttl(&self, ttl: Duration) -> Self {
        DistributedValue { lifetime: self.lifetime.with_ttl(ttl), ..self.clone() }
    }

    /// Returns a new handle to the same resource. When you overwrite the value through the new handle, the
    /// value keeps its expiry time, as it does with a plain [`update`](Self::update).
    ///
    /// An existing value that has no TTL remains without one. If you combine this method with
    /// [`with_ttl`](DistributedValue::with_ttl), that TTL only applies when no value was set before the
    /// write.
    ///
    /// During an upgrade from a version of Atomix that doesn't support this option, any write that could
    /// replace a value fails with [`ResourceError::NotUnderstood`].
    #[doc = example!(r#"
let calls: DistributedValue<u32> = DistributedValue::open(&session, "/calls").await?;
let this_minute = calls.with_ttl(std::time::Duration::from_secs(60)).keeping_ttl();
assert_eq!(this_minute.update(|calls| Some(calls.unwrap_or(0) + 1)).await?, Some(1));
"#)]
    #[must_use]
    pub fn keeping_ttl(&self) -> Self {
        DistributedValue { lifetime: self.lifetime.keeping_ttl(), ..self.clone() }
    }

    /// Returns how much time remains before the value expires.
    ///
    /// This call is as expensive as a write, because the cluster's current time is only available in log
    /// entries. However, it only needs the `read` permission.
    ///
    /// # Errors
    /// Fails with [`ResourceError::NotUnderstood`] during an upgrade from a version of Atomix that doesn't
    /// support this operation.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn ttl(&self) -> impl Future<Output = Result<Ttl, ValueError>> + Send + use<T> {
        self.handle.command(&TimeLeft {}).reply()
    }

    /// Sets the value to expire `ttl` from now, replacing any previous TTL. Returns `true` if a value is set.
    ///
    /// The value and its version don't change, and watches aren't notified.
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
    /// - Fails with [`ValueError::Fenced`] if this is a fenced handle and the servers reject its token.
    /// - Fails with [`ResourceError::NotUnderstood`] during an upgrade from a version of Atomix that doesn't
    ///   support this operation.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn renew(&self, ttl: Duration) -> impl Future<Output = Result<bool, ValueError>> + Send + use<T> {
        let renew = self.send(Renew { keep_ms: Lifetime::of(ttl).keep_ms });
        async move { Ok(renew.await?.1) }
    }

    /// Removes the value's TTL, so that it never expires. Returns `true` if a value is set.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedValue::renew`].
    pub fn persist(&self) -> impl Future<Output = Result<bool, ValueError>> + Send + use<T> {
        let persist = self.send(Renew { keep_ms: None });
        async move { Ok(persist.await?.1) }
    }
}

/// # Transactions
impl<T> DistributedValue<T> {
    /// Returns an object for reading and writing this value as part of a
    /// [transaction](atomix_resource::transaction).
    ///
    /// Writes in the transaction use this handle's TTL. If this handle is fenced, its writes only commit
    /// while the guard is still held.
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

/// # Conditional writes by version
impl<T: Serialize + DeserializeOwned> DistributedValue<T> {
    /// Returns the current value together with its version, or `None` if no value is set.
    ///
    /// Pass the version to [`DistributedValue::replace_if`] or [`DistributedValue::remove_if`] to change the
    /// value only if nobody else has written it in the meantime.
    #[doc = example!(r#"
let owner: DistributedValue<String> = DistributedValue::open(&session, "/owner").await?;
owner.set("ada").await?;
let seen = owner.get_versioned().await?.unwrap();
assert!(owner.replace_if(seen.version, "alan").await?.is_some());
assert!(!owner.remove_if(seen.version).await?); // `seen.version` is now out of date.
"#)]
    /// # Errors
    /// Fails for the same reasons as [`DistributedValue::get`].
    pub fn get_versioned(
        &self,
    ) -> impl Future<Output = Result<Option<Versioned<T>>, ValueError>> + Send + use<T> {
        let get = self.handle.query(&Get {}, self.consistency);
        async move {
            let Some(held) = get.await?.1 else { return Ok(None) };
            Ok(read(Some(&held.value))?.map(|value| Versioned { value, version: held.version.into() }))
        }
    }

    /// Stores `value` if the current value still has the given `version` (compare-and-swap).
    ///
    /// Returns the new version. If the value was written or removed after you read `version`, returns `None`
    /// and changes nothing. Like `set`, this method replaces the whole value and its TTL.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedValue::set`].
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
            Ok(written.is_done.then(|| index.into()))
        }
    }

    /// Removes the value if it still has the given `version`. Returns `true` if the value was removed.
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

/// # Fencing and other handle options
impl<T: Serialize + DeserializeOwned> DistributedValue<T> {
    /// Returns a handle to the same resource that sends `guard`'s fencing token with every write.
    ///
    /// Once the lock has a newer holder, writes through the returned handle fail with [`ValueError::Fenced`].
    /// The returned handle stops working when the current session ends.
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        let handle = self.handle.for_fencing().for_guard(guard);
        DistributedValue { fence: Some(guard.fencing_token()), handle, ..self.clone() }
    }

    /// Returns a handle to the same resource that uses the given consistency level for reads.
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        DistributedValue { consistency, ..self.clone() }
    }
}

/// # Opening a value and getting its path
impl<T: Serialize + DeserializeOwned> DistributedValue<T> {
    /// Returns the path of the value.
    #[must_use]
    pub fn path(&self) -> &str {
        self.handle.path()
    }

    /// Opens the value at `path`, creating the resource if it doesn't exist.
    ///
    /// Most applications should call `atomix.value(path)` instead. This function is for code that has only a
    /// [`Session`], such as a test that runs without a cluster.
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
    /// Submits a write immediately.
    fn write(&self, value: Result<Option<Bytes>, ResourceError>, when: When) -> WriteFuture<Written> {
        match value {
            Ok(value) => self.write_with(value, when, self.lifetime),
            Err(error) => Box::pin(std::future::ready(Err(error.into()))),
        }
    }

    /// Like `write`, but with other TTL settings.
    fn write_with(&self, value: Option<Bytes>, when: When, lifetime: Lifetime) -> WriteFuture<Written> {
        let Lifetime { keep_ms, keeps_deadline } = lifetime;
        let may_replace = value.is_some() && when != When::Absent;
        if keeps_deadline && may_replace {
            self.send(SetKeeping { value, when, keep_ms })
        } else {
            self.send(Set { value, when, keep_ms })
        }
    }

    /// Submits a command immediately, attaching this handle's fencing token if it has one.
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
