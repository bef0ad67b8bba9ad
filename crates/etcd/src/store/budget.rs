//! Limits how much work one operation on the store can do.

use std::sync::Weak;

use super::op::Refusal;
use super::txn::weight;

/// The number of keys that an operation may still visit. Long keys and values count as several keys.
#[derive(Debug)]
pub(crate) struct Budget {
    keys: usize,
    /// Lets a read stop early once nobody is waiting for its result. Commands have no waiter, because every
    /// server must do exactly the same work.
    waiter: Option<Weak<()>>,
}

impl Budget {
    pub(crate) fn new(keys: usize) -> Self {
        Budget { keys, waiter: None }
    }

    /// Returns a budget that also counts as exhausted as soon as `waiter` is dropped.
    pub(crate) fn for_waiter(keys: usize, waiter: Weak<()>) -> Self {
        Budget { keys, waiter: Some(waiter) }
    }

    pub(super) fn left(&self) -> usize {
        self.keys
    }

    /// Charges the budget for visiting one key and comparing `bytes` bytes. Fails if the budget is exhausted.
    pub(super) fn spend(&mut self, bytes: usize) -> Result<(), Refusal> {
        let cost = weight(bytes);
        let is_abandoned = matches!(&self.waiter, Some(waiter) if waiter.strong_count() == 0);
        if is_abandoned || cost > self.keys {
            return Err(Refusal::TooManyKeys);
        }
        self.keys -= cost;
        Ok(())
    }
}
