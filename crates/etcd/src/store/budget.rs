//! The limit of one call's work.

use std::sync::Weak;

use super::op::Refusal;
use super::txn::weight;

/// Number of keys that a call may still visit.
#[derive(Debug)]
pub(crate) struct Budget {
    keys: usize,
    /// Alive while the result is awaited. A command has none, because all replicas must do the same work.
    waiter: Option<Weak<()>>,
}

impl Budget {
    pub(crate) fn new(keys: usize) -> Self {
        Budget { keys, waiter: None }
    }

    /// Returns a budget that also ends as soon as the waiter is dropped.
    pub(crate) fn for_waiter(keys: usize, waiter: Weak<()>) -> Self {
        Budget { keys, waiter: Some(waiter) }
    }

    pub(super) fn left(&self) -> usize {
        self.keys
    }

    /// Counts the visit of one key, at which so many bytes are compared.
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
