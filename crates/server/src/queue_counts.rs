//! Converts the running totals of task queues into increases, which can be added to counters.
//!
//! A queue's totals aren't replicated. They start from zero when the server creates the queue or loads it from
//! a snapshot, whereas a counter must never decrease.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use atomix_session::QueuePage;

/// The totals that each existing queue had in the last scan, unless they were all zero.
#[derive(Default)]
pub(crate) struct QueueCounts(BTreeMap<Arc<str>, [u64; 4]>);

impl QueueCounts {
    /// Replaces the totals in `page`, which starts after the path `after`, with their increases.
    pub(crate) fn keep_increases(&mut self, after: &Arc<str>, page: &mut QueuePage) {
        let range = (Excluded(after.clone()), page.next.clone().map_or(Unbounded, Included));
        // Taking out the whole range also forgets the queues that were deleted.
        let paths = Vec::from_iter(self.0.range(range).map(|(path, _)| path.clone()));
        let earlier = BTreeMap::from_iter(paths.iter().filter_map(|path| self.0.remove_entry(path)));
        for (path, queue) in &mut page.queues {
            let totals = queue.counts;
            if totals != [0; 4] {
                self.0.insert(path.clone(), totals);
            }
            let continues =
                |before: &&[u64; 4]| before.iter().zip(totals).all(|(before, now)| *before <= now);
            if let Some(before) = earlier.get(path).filter(continues) {
                queue.counts = std::array::from_fn(|at| totals[at] - before[at]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use atomix_session::QueueGauges;

    use super::*;

    #[test]
    fn a_page_forgets_only_its_own_deleted_queues() {
        let mut counts = QueueCounts::default();
        let mut increases = |after: &str, paths: &[&str], next: Option<&str>| {
            let queue = QueueGauges { counts: [5, 0, 0, 0], ..QueueGauges::default() };
            let queues = paths.iter().map(|path| (Arc::from(*path), queue)).collect();
            let mut page = QueuePage { queues, next: next.map(Arc::from), ..QueuePage::default() };
            counts.keep_increases(&after.into(), &mut page);
            Vec::from_iter(page.queues.iter().map(|(_, queue)| queue.counts[0]))
        };
        assert_eq!(increases("", &["/a", "/b", "/c"], None), [5, 5, 5]);
        assert!(increases("/a", &[], Some("/b")).is_empty());
        assert_eq!(increases("", &["/a", "/b", "/c"], None), [0, 5, 0]);
    }
}
