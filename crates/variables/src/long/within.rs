//! Reading and changing a counter as part of a transaction.

use atomix_resource::transaction::{Deferred, Scope};
use atomix_resource::{ResourceError, Transaction, TransactionError};

use super::DistributedLong;
use super::op::{Add, Get, Overflow, Set};
use super::state::Long;

/// # Transactions
impl DistributedLong {
    /// Returns an object for reading and changing this counter as part of a
    /// [transaction](atomix_resource::transaction).
    ///
    /// If this handle is fenced, its writes only commit while the guard is still held.
    ///
    #[doc = example!(r#"
let orders = DistributedLong::open(&session, "/orders").await?;
let txn = atomix_resource::Transaction::new();
let sum = orders.within(&txn).add(5);
txn.commit().await?;
assert_eq!(sum.get()?, 5);
"#)]
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> LongWithin<'a> {
        LongWithin(self.writer.within(transaction))
    }
}

/// A handle for reading and changing a counter as part of a [transaction](atomix_resource::transaction),
/// returned by [`DistributedLong::within`].
///
/// Reads see the transaction's earlier writes. Conditions, on the other hand, are checked against the value
/// that the counter had before the transaction.
#[derive(Debug)]
pub struct LongWithin<'a>(Scope<'a, Long>);

/// The changes that a transaction has made to a counter so far, so that its reads can include them.
#[derive(Clone, Copy, Default)]
struct Overlay {
    /// The value from the transaction's last `set`, if any.
    base: Option<i64>,
    /// The sum of the additions since the last `set`, or since the transaction started.
    delta: i128,
}

impl LongWithin<'_> {
    /// Returns the counter's value, including the transaction's changes so far.
    pub fn get(&self) -> impl Future<Output = Result<i64, TransactionError>> + Send + use<> {
        let Overlay { base, delta } = self.0.local(|overlay: &mut Overlay| *overlay);
        let sum = move |base: i64| i64::try_from(i128::from(base) + delta).map_err(|_| Overflow);
        let stored = base.is_none().then(|| self.0.read_before("get", &Get {}));
        async move {
            match stored {
                Some(stored) => stored.and_then_keeping(sum).await,
                None => Ok(sum(base.unwrap_or(0)).map_err(|error| ResourceError::with_effect_of(&error))?),
            }
        }
    }

    /// Makes the transaction commit only if the counter equals `value`.
    pub fn require_value(&self, value: i64) -> &Self {
        self.0.require("require_value", &Get {}, &value);
        self
    }

    /// Sets the counter to `value` when the transaction commits.
    pub fn set(&self, value: i64) -> &Self {
        self.0.local(|overlay| *overlay = Overlay { base: Some(value), delta: 0 });
        self.0.effect("set", &Set { value, when: None });
        self
    }

    /// Adds `delta` to the counter when the transaction commits. After the commit, the returned [`Deferred`]
    /// holds the new value.
    ///
    /// If the addition overflows, the whole transaction is rejected. An addition doesn't read the counter, so
    /// it never makes its own transaction conflict with other writes.
    pub fn add(&self, delta: i64) -> Deferred<i64> {
        self.0.local(|overlay: &mut Overlay| overlay.delta += i128::from(delta));
        self.0.try_effect("add", &Add { delta }, |overflow| overflow.to_string())
    }
}
