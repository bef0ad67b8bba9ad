//! Reading and writing a set as part of a transaction.

use std::borrow::Borrow;
use std::time::Duration;

use atomix_resource::{Transaction, TransactionError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::DistributedSet;
use crate::map::handle::encoding::selecting_key;
use crate::map::table::{Span, When};
use crate::map::{MapWithin, read_key};

/// # Transactions
impl<T> DistributedSet<T> {
    /// Returns an object for reading and writing this set as part of a
    /// [transaction](atomix_resource::transaction). See
    /// [`DistributedMap::within`](crate::DistributedMap::within) for details.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> SetWithin<'a, T> {
        SetWithin(self.0.within(transaction))
    }
}

/// A handle for reading and writing a set as part of a [transaction](atomix_resource::transaction). Reads,
/// conditions and writes follow the same rules as for a [`MapWithin`].
#[derive(Debug)]
pub struct SetWithin<'a, T>(MapWithin<'a, T, ()>);

impl<'a, T: Serialize + DeserializeOwned> SetWithin<'a, T> {
    /// Returns `true` if the set contains `value`.
    pub fn contains<Q>(
        &self,
        value: &Q,
    ) -> impl Future<Output = Result<bool, TransactionError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.contains("contains", selecting_key(value))
    }

    /// Returns the number of values in the set.
    pub fn len(&self) -> impl Future<Output = Result<u64, TransactionError>> + Send + use<T> {
        self.0.len()
    }

    /// Returns `true` if the set has no values.
    pub fn is_empty(&self) -> impl Future<Output = Result<bool, TransactionError>> + Send + use<T> {
        self.0.is_empty()
    }

    /// Returns all values in the set, in sorted order.
    pub fn values(&self) -> impl Future<Output = Result<Vec<T>, TransactionError>> + Send + use<'a, T> {
        self.0.of_span("values", Ok(Span::default()), read_key)
    }

    /// Makes the transaction commit only if `value` isn't in the set.
    pub fn require_absent<Q>(&self, value: &Q) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.require_absent(value);
        self
    }

    /// Makes the transaction commit only if `value` is in the set.
    pub fn require_present<Q>(&self, value: &Q) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.require_present(value);
        self
    }

    /// Adds `value` when the transaction commits, unless it is already in the set.
    pub fn add<Q>(&self, value: &Q) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.set("add", (value, &()), When::Absent, None);
        self
    }

    /// Adds `value` when the transaction commits, and makes it expire after `ttl`. If the value is already in
    /// the set, its TTL is reset.
    pub fn add_for<Q>(&self, value: &Q, ttl: Duration) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.set("add_for", (value, &()), When::Always, Some(ttl));
        self
    }

    /// Removes `value`, if it is in the set, when the transaction commits.
    pub fn remove<Q>(&self, value: &Q) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.remove(value);
        self
    }

    /// Removes all values from the set when the transaction commits.
    pub fn clear(&self) -> &Self {
        self.0.clear();
        self
    }
}
