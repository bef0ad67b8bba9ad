//! A multimap as a part of a transaction.

use std::borrow::Borrow;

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
    /// Returns this multimap as a part of a [transaction](atomix_resource::transaction), as
    /// [`DistributedMap::within`](crate::DistributedMap::within) does for a map.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> MultiMapWithin<'a, K, V> {
        MultiMapWithin(self.0.within(transaction))
    }
}

/// A multimap as a part of a [transaction](atomix_resource::transaction). It behaves as a [`MapWithin`].
#[derive(Debug)]
pub struct MultiMapWithin<'a, K, V>(MapWithin<'a, (K, V), ()>);

impl<'a, K, V> MultiMapWithin<'a, K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Returns the values of a key, in their order.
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

    /// Returns whether `value` is among the values of `key`.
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

    /// Requires that `value` is not among the values of `key`.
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

    /// Requires that `value` is among the values of `key`.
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

    /// Adds a value to a key, unless the key has it.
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

    /// Removes a value from a key, if the key has it.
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

    /// Removes all keys.
    pub fn clear(&self) -> &Self {
        self.0.clear();
        self
    }
}
