//! The checker for streams that have a single order and no gaps. Every reader must see the same successor
//! after each item.

use std::cell::RefCell;
use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct Succession(RefCell<BTreeMap<u64, u64>>);

impl Succession {
    /// Records the next item of a stream. `last` is the item that the same stream returned before.
    pub(crate) fn record(&self, last: &mut Option<u64>, item: u64) {
        if let Some(last) = last.replace(item) {
            let successor = *self.0.borrow_mut().entry(last).or_insert(item);
            assert_eq!(item, successor, "two streams differ after {last}");
        }
    }
}
