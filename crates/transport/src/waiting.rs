//! Counts the bytes that wait because other ends do not read.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use tokio::time::Instant;

use crate::link::Link;

/// Factor by which waiting bytes may exceed their limit for a while.
const BURST_FACTOR: usize = 4;
/// Maximum time for which they may do so.
const BURST_TIME: Duration = Duration::from_secs(5);

/// Bytes that wait for links that are not preferred.
#[derive(Default)]
pub(crate) struct Waiting {
    pub(crate) limit: Option<usize>,
    /// Invariant: sum of the bytes in `links`.
    total: usize,
    /// Bytes and number of each link with waiting bytes.
    pub(crate) links: BTreeSet<(usize, u64)>,
    /// Since when the total is above the limit.
    above_since: Option<Instant>,
}

impl Waiting {
    /// Returns whether links must be closed. One large event for many clients exceeds the limit for a moment,
    /// although all of them read.
    pub(crate) fn is_excessive(&mut self) -> bool {
        let Some(limit) = self.limit.filter(|limit| self.total > *limit) else {
            self.above_since = None;
            return false;
        };
        self.total / BURST_FACTOR > limit
            || self.above_since.get_or_insert_with(Instant::now).elapsed() >= BURST_TIME
    }

    pub(crate) fn set(&mut self, link: u64, entry: &mut Link, bytes: usize) {
        self.links.remove(&(entry.waiting, link));
        self.total -= mem::take(&mut entry.waiting);
        if bytes > 0 && !entry.preferred {
            entry.waiting = bytes;
            self.total += bytes;
            self.links.insert((bytes, link));
        }
    }
}
