//! Reading and writing a value as part of a transaction.

use std::borrow::Borrow;
use std::fmt;
use std::time::Duration;

use atomix_resource::encoding::{EncodingError, decode_value, encode_value};
use atomix_resource::transaction::{EffectId, Scope};
use atomix_resource::{Bytes, Lifetime, ResourceError, TransactionError, Version, Versioned};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DistributedValue, encoded, read};
use crate::value::op::{Get, Set, SetKeeping, When};
use crate::value::state::Value;

/// A handle for reading and writing a value as part of a [transaction](atomix_resource::transaction),
/// returned by [`DistributedValue::within`].
///
/// Reads see the transaction's earlier writes. Conditions, on the other hand, are checked against the value
/// as it was before the transaction.
///
/// Conditions and writes don't return errors themselves. If one of them fails, the commit returns the error.
pub struct ValueWithin<'a, T> {
    pub(super) value: &'a DistributedValue<T>,
    pub(super) scope: Scope<'a, Value>,
}

/// A transaction's pending write to the value. A later write replaces an earlier one, because both would get
/// the same version, and a version must identify a single value.
#[derive(Clone)]
struct Written {
    id: EffectId,
    value: Option<Bytes>,
    lifetime: Lifetime,
}

impl<T: Serialize + DeserializeOwned> ValueWithin<'_, T> {
    /// Returns the current value, or `None` if no value is set.
    pub fn get(&self) -> impl Future<Output = Result<Option<T>, TransactionError>> + Send + use<T> {
        let written = self.written();
        let stored = written.is_none().then(|| self.read_stored("get"));
        async move {
            match stored {
                Some(stored) => Ok(stored.await?.map(|stored| stored.value)),
                None => Ok(read(written.flatten().as_ref())
                    .map_err(|error| ResourceError::with_effect_of(&error))?),
            }
        }
    }

    /// Returns the result of the transaction's latest write to the value, if it has made one.
    fn written(&self) -> Option<Option<Bytes>> {
        self.scope.local(|written: &mut Option<Written>| Some(written.clone()?.value))
    }

    /// Returns the value and version from before the transaction, ignoring the transaction's own writes.
    pub fn get_versioned(
        &self,
    ) -> impl Future<Output = Result<Option<Versioned<T>>, TransactionError>> + Send + use<T> {
        self.read_stored("get_versioned")
    }

    fn read_stored(
        &self,
        method: &'static str,
    ) -> impl Future<Output = Result<Option<Versioned<T>>, TransactionError>> + Send + use<T> {
        let rewrites = self.scope.rewrites();
        self.scope.read_before(method, &Get {}).and_then_keeping(move |held| {
            let Some(held) = held else { return Ok(None) };
            rewrites.note_read::<T>(&Bytes::new(), &held.value);
            read(Some(&held.value))
                .map(|value| value.map(|value| Versioned { value, version: held.version.into() }))
        })
    }

    /// Makes the transaction commit only if no value is set.
    pub fn require_absent(&self) -> &Self {
        self.scope.require("require_absent", &Get {}, &None);
        self
    }

    /// Makes the transaction commit only if the stored value has the given `version`.
    pub fn require_version(&self, version: Version) -> &Self {
        self.scope.require_version("require_version", &Get {}, version.index());
        self
    }

    /// Makes the transaction commit only if the stored value equals `value`.
    pub fn require_value<Q>(&self, value: &Q) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let reencode = |stored: &[u8]| encode_value(&decode_value::<T>(stored).ok()?).ok();
        match encoded::<T, Q>(&self.value.handle, value) {
            Ok(value) => {
                self.scope.require_value("require_value", &Get {}, value.unwrap_or_default(), reencode)
            }
            Err(error) => drop(self.scope.fail("require_value", error)),
        }
        self
    }

    /// Stores `value` when the transaction commits.
    ///
    /// If the transaction has read the value or requires it to equal another, and hasn't cleared it, the
    /// value keeps any fields that `T` doesn't have.
    ///
    /// Its TTL is replaced, as it is by [`DistributedValue::set`]. To keep the TTL, use
    /// [`update`](Self::update).
    pub fn set<Q>(&self, value: &Q) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.write("set", self.encode(value), self.value.lifetime)
    }

    /// Stores `value` when the transaction commits, and makes it expire after `ttl`.
    pub fn set_for<Q>(&self, value: &Q, ttl: Duration) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.write("set_for", self.encode(value), Lifetime::of(ttl))
    }

    /// Reads the value, and stores the result of `change` when the transaction commits. Returns that result.
    ///
    /// `change` receives the current value, or `None` if no value is set. It returns the value to store, or
    /// `None` to remove the value. As with [`DistributedValue::update`], the value keeps its expiry time and
    /// any fields that `T` doesn't have.
    ///
    /// Unlike `set`, this method does nothing until you await it.
    ///
    /// # Errors
    /// Fails for the same reasons as [`get`](Self::get). If the new value can't be stored, the commit fails.
    pub async fn update(
        &self,
        change: impl FnOnce(Option<T>) -> Option<T>,
    ) -> Result<Option<T>, TransactionError> {
        let mut old = self.get().await?;
        // A concurrent update in the same transaction may have written the value while we were reading it.
        if self.written().is_some() {
            old = self.get().await?;
        }
        let new = change(old);
        match &new {
            Some(new) => self.write("update", self.encode(new), self.value.lifetime.for_update()),
            None => self.clear(),
        };
        Ok(new)
    }

    /// Removes the value when the transaction commits.
    pub fn clear(&self) -> &Self {
        self.scope.rewrites().forget_all();
        self.write("clear", Ok(None), Lifetime::default())
    }

    /// Encodes a value for writing. If the transaction has read the value, adds the unknown fields.
    fn encode<Q: Serialize + ?Sized>(&self, value: &Q) -> Result<Option<Bytes>, ResourceError> {
        let value = self.scope.rewrites().encode::<T, Q>(self.value.handle.encoder(), &Bytes::new(), value);
        value.map(Some).map_err(EncodingError::not_sent)
    }

    fn write(
        &self,
        method: &'static str,
        value: Result<Option<Bytes>, ResourceError>,
        mut lifetime: Lifetime,
    ) -> &Self {
        let value = match value {
            Ok(value) => value,
            Err(error) => {
                self.scope.fail(method, error);
                return self;
            }
        };
        if let Some(first) = self.scope.local(Option::<Written>::take) {
            self.scope.withdraw(first.id);
            if lifetime.keeps_deadline {
                // This write keeps the existing TTL, so it inherits the lifetime of the write that it
                // replaces. If that write cleared the value, there is no TTL to keep.
                let new = Lifetime { keeps_deadline: false, ..lifetime };
                lifetime = if first.value.is_some() { first.lifetime } else { new };
            }
        }
        let Lifetime { keep_ms, keeps_deadline } = lifetime;
        let when = When::Always;
        let fence = self.value.fence;
        let id = if keeps_deadline {
            let command = move |value| SetKeeping { value, when, keep_ms };
            let id = self.scope.write(method, fence, command(value.clone()));
            self.scope.rebuild_with(id, fence, move |value| command(Some(value)));
            id
        } else {
            let command = move |value| Set { value, when, keep_ms };
            let id = self.scope.write(method, fence, command(value.clone()));
            self.scope.rebuild_with(id, fence, move |value| command(Some(value)));
            id
        };
        self.scope.local(|written| *written = Some(Written { id, value, lifetime }));
        self
    }
}

impl<T> fmt::Debug for ValueWithin<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ValueWithin").field(&self.scope).finish()
    }
}
