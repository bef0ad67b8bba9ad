//! Publishing to a topic as part of a transaction.

use std::borrow::Borrow;
use std::fmt;

use atomix_resource::Transaction;
use atomix_resource::transaction::{Deferred, Scope};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::op::Publish;
use super::state::Topic;
use super::{Delivery, DistributedTopic};

/// # Transactions
impl<T> DistributedTopic<T> {
    /// Returns an object for publishing to this topic as part of a
    /// [transaction](atomix_resource::transaction).
    ///
    /// Subscribers only receive the messages if the transaction commits. If this handle uses
    /// [`Delivery::Atomic`], the commit waits until they have received them.
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> TopicWithin<'a, T> {
        TopicWithin { topic: self, scope: self.handle.within(transaction) }
    }
}

/// A handle for publishing to a topic as part of a [transaction](atomix_resource::transaction), returned by
/// [`DistributedTopic::within`].
pub struct TopicWithin<'a, T> {
    topic: &'a DistributedTopic<T>,
    scope: Scope<'a, Topic>,
}

impl<T: Serialize + DeserializeOwned> TopicWithin<'_, T> {
    /// Publishes `message` when the transaction commits. After the commit, the returned [`Deferred`] holds
    /// the number of subscriptions.
    pub fn publish<Q>(&self, message: &Q) -> Deferred<u64>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let is_atomic = self.topic.delivery == Delivery::Atomic;
        if is_atomic {
            self.scope.await_delivery();
        }
        match self.topic.handle.encoder().readable_value::<T, Q>(message) {
            Ok(message) => self.scope.effect("publish", &Publish { message, is_atomic }),
            Err(error) => self.scope.fail_effect("publish", error.not_sent()),
        }
    }
}

impl<T> fmt::Debug for TopicWithin<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TopicWithin").field(&self.scope).finish()
    }
}
