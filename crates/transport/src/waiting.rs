//! Tracks the bytes that can't be sent yet because the other ends of connections aren't reading.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use tokio::time::Instant;

use crate::link::Link;

/// The factor by which the waiting bytes may temporarily exceed their limit.
const BURST_FACTOR: usize = 4;
/// How long the waiting bytes may remain above their limit.
const BURST_TIME: Duration = Duration::from_secs(5);

/// The unsent bytes of all links except the preferred ones.
#[derive(Default)]
pub(crate) struct Waiting {
    pub(crate) limit: Option<usize>,
    /// The sum of the byte counts in `links`.
    total: usize,
    /// A `(bytes, link)` pair for each link that has waiting bytes. The last pair is the link with the most.
    pub(crate) links: BTreeSet<(usize, u64)>,
    /// The time when the total rose above the limit, or `None` if it is within the limit.
    above_since: Option<Instant>,
}

impl Waiting {
    /// Returns `true` if links must be closed to free memory.
    ///
    /// Short bursts are tolerated, because sending one large event to many clients can briefly exceed the
    /// limit even though all of them are reading.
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
