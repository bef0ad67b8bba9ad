//! Reading and writing a multimap as part of a transaction.

use std::borrow::Borrow;
use std::time::Duration;

use atomix_resource::{Transaction, TransactionError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::DistributedMultiMap;
use super::handle::{pairs_of, read_value};
use crate::map::MapWithin;
use crate::map::handle::encoding::selecting_key;
use crate::map::table::When;

/// # Transactions
impl<K, V> DistributedMultiMap<K, V> {
    /// Returns an object for reading and writing this multimap as part of a
    /// [transaction](atomix_resource::transaction). See
    /// [`DistributedMap::within`](crate::DistributedMap::within) for details.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> MultiMapWithin<'a, K, V> {
        MultiMapWithin(self.0.pairs_within(transaction))
    }
}

/// A handle for reading and writing a multimap as part of a [transaction](atomix_resource::transaction).
/// Reads, conditions and writes follow the same rules as for a [`MapWithin`].
#[derive(Debug)]
pub struct MultiMapWithin<'a, K, V>(MapWithin<'a, (K, V), ()>);

impl<'a, K, V> MultiMapWithin<'a, K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Returns all values of `key`, in sorted order.
    pub fn get<Q>(
        &self,
        key: &Q,
    ) -> impl Future<Output = Result<Vec<V>, TransactionError>> + Send + use<'a, K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.of_span("get", pairs_of(key), read_value::<V>)
    }

    /// Returns `true` if `value` is one of the values of `key`.
    pub fn contains<Q, W>(
        &self,
        key: &Q,
        value: &W,
    ) -> impl Future<Output = Result<bool, TransactionError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.0.contains("contains", selecting_key(&(key, value)))
    }

    /// Makes the transaction commit only if `value` isn't one of the values of `key`.
    pub fn require_absent<Q, W>(&self, key: &Q, value: &W) -> &Self
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.0.require_presence("require_absent", &(key, value), false);
        self
    }

    /// Makes the transaction commit only if `value` is one of the values of `key`.
    pub fn require_present<Q, W>(&self, key: &Q, value: &W) -> &Self
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.0.require_presence("require_present", &(key, value), true);
        self
    }

    /// Adds `value` to the values of `key` when the transaction commits, unless the key already has that
    /// value.
    pub fn put<Q, W>(&self, key: &Q, value: &W) -> &Self
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.0.set("put", (&(key, value), &()), When::Absent, None);
        self
    }

    /// Adds `value` to the values of `key` when the transaction commits, and makes the pair expire after
    /// `ttl`. If the pair already exists, its TTL is reset.
    pub fn put_for<Q, W>(&self, key: &Q, value: &W, ttl: Duration) -> &Self
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.0.set("put_for", (&(key, value), &()), When::Always, Some(ttl));
        self
    }

    /// Removes `value` from the values of `key`, if it is present, when the transaction commits.
    pub fn remove<Q, W>(&self, key: &Q, value: &W) -> &Self
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.0.unset(&(key, value));
        self
    }

    /// Removes all key-value pairs when the transaction commits.
    pub fn clear(&self) -> &Self {
        self.0.clear();
        self
    }
}
