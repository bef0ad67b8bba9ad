//! A set as a part of a transaction.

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
    /// Returns this set as a part of a [transaction](atomix_resource::transaction), as
    /// [`DistributedMap::within`](crate::DistributedMap::within) does for a map.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> SetWithin<'a, T> {
        SetWithin(self.0.within(transaction))
    }
}

/// A set as a part of a [transaction](atomix_resource::transaction). It behaves as a [`MapWithin`].
#[derive(Debug)]
pub struct SetWithin<'a, T>(MapWithin<'a, T, ()>);

impl<'a, T: Serialize + DeserializeOwned> SetWithin<'a, T> {
    /// Returns whether the set has a value.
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

    /// Returns the number of values.
    pub fn len(&self) -> impl Future<Output = Result<u64, TransactionError>> + Send + use<T> {
        self.0.len()
    }

    /// Returns whether the set has no values.
    pub fn is_empty(&self) -> impl Future<Output = Result<bool, TransactionError>> + Send + use<T> {
        self.0.is_empty()
    }

    /// Returns all values, in their order.
    pub fn values(&self) -> impl Future<Output = Result<Vec<T>, TransactionError>> + Send + use<'a, T> {
        self.0.of_span("values", Ok(Span::default()), read_key)
    }

    /// Requires that the set lacks a value.
    pub fn require_absent<Q>(&self, value: &Q) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.require_absent(value);
        self
    }

    /// Requires that the set has a value.
    pub fn require_present<Q>(&self, value: &Q) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.require_present(value);
        self
    }

    /// Adds a value, unless the set has it.
    pub fn add<Q>(&self, value: &Q) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.set("add", (value, &()), When::Absent, None);
        self
    }

    /// Adds a value, or renews it. The servers remove it once `ttl` has passed.
    pub fn add_for<Q>(&self, value: &Q, ttl: Duration) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.set("add_for", (value, &()), When::Always, Some(ttl));
        self
    }

    /// Removes a value, if the set has it.
    pub fn remove<Q>(&self, value: &Q) -> &Self
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.remove(value);
        self
    }

    /// Removes all values.
    pub fn clear(&self) -> &Self {
        self.0.clear();
        self
    }
}
