//! Shares the time of the state machine between the log and the queries of each link (W3).
//!
//! Each of them has a count of the time that its calls have taken, and the lowest count goes next. So a cheap
//! request waits for one expensive call, and not for all that are queued. The log's time counts for less,
//! because all writes and all linearizable reads wait for it.

use core::time::Duration;
use std::collections::BTreeSet;

use atomix_protocol::LinkId;

use crate::node::links::Links;

/// A turn lasts for this much time of its calls. That keeps the cost of the order away from cheap calls.
const QUANTUM: Duration = Duration::from_micros(500);
/// Maximum time that one turn counts for. The log carries the writes of all clients, which must not wait long
/// because one of them was slow.
const MAX_CHARGED: Duration = Duration::from_millis(20);
/// The log gets this many times as much time as all queries together.
const LOG_WEIGHT: u32 = 3;

/// A source of calls. With equal counts, the log goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Log,
    Link(LinkId),
}

/// The count of one source.
#[derive(Debug, Default)]
pub(crate) struct Share {
    used: Duration,
    /// Whether the source waits for its turn, or has it.
    is_active: bool,
}

/// The sources that have calls.
#[derive(Debug, Default)]
pub(crate) struct CallScheduler {
    log: Share,
    waiting: BTreeSet<(Duration, Source)>,
    /// The source whose turn it is, and the time of its calls so far.
    current: Option<(Source, Duration)>,
    /// The count with which the latest turn began. A source that was idle starts there, and has saved nothing.
    floor: Duration,
}

impl CallScheduler {
    /// Notes that a source has calls.
    pub(crate) fn enter(&mut self, links: &mut Links, source: Source) {
        let floor = self.floor;
        let Some(share) = self.share(links, source).filter(|share| !share.is_active) else { return };
        *share = Share { used: share.used.max(floor), is_active: true };
        let used = share.used;
        self.waiting.insert((used, source));
    }

    /// Returns the source whose turn it is.
    pub(crate) fn next(&mut self, links: &mut Links) -> Option<Source> {
        if let Some((source, time)) = self.current {
            if time < QUANTUM {
                return Some(source);
            }
            self.end_quantum(links);
            self.enter(links, source);
        }
        let (used, source) = self.waiting.pop_first()?;
        self.floor = used;
        self.current = Some((source, Duration::ZERO));
        Some(source)
    }

    /// Adds the time of a call to the current turn.
    pub(crate) fn charge(&mut self, took: Duration) {
        if let Some((_, time)) = &mut self.current {
            *time += took;
        }
    }

    /// Ends the current turn. Its source gets another one only after [`CallScheduler::enter`].
    pub(crate) fn end_quantum(&mut self, links: &mut Links) {
        let Some((source, time)) = self.current.take() else { return };
        let weight = match source {
            Source::Log => {
                LOG_WEIGHT.saturating_mul(u32::try_from(self.waiting.len()).unwrap_or(u32::MAX)).max(1)
            }
            Source::Link(_) => 1,
        };
        if let Some(share) = self.share(links, source) {
            *share = Share { used: share.used + time.min(MAX_CHARGED) / weight, is_active: false };
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.current.is_none() && self.waiting.is_empty()
    }

    fn share<'a>(&'a mut self, links: &'a mut Links, source: Source) -> Option<&'a mut Share> {
        match source {
            Source::Log => Some(&mut self.log),
            Source::Link(id) => Some(&mut links.client_mut(id)?.share),
        }
    }
}
