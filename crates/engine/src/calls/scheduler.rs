//! Divides the state machine's time fairly between the log and each connection's queries (W3).
//!
//! The log and each connection are *sources* of calls. The scheduler tracks how much time each source has
//! used, and lets the one that has used the least run for a *quantum*. A cheap request therefore waits for
//! one expensive call rather than for all that are queued. The log's time is discounted, because all writes
//! and linearizable reads depend on it.

use core::time::Duration;
use std::collections::BTreeSet;

use atomix_protocol::LinkId;

use crate::node::links::Links;

/// How long the log or a connection may keep starting calls before the scheduler chooses who runs next.
/// Running several cheap calls in a row keeps the scheduling overhead low.
const QUANTUM: Duration = Duration::from_micros(500);
/// The maximum time that is charged for one quantum. The log carries every client's writes, and they
/// shouldn't all have to wait long because one of them was slow.
const MAX_CHARGED: Duration = Duration::from_millis(20);
/// The log gets this many times as much time as all queries combined.
const LOG_WEIGHT: u32 = 3;

/// A source of calls. `Log` sorts first, so it wins when the used times are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Log,
    Link(LinkId),
}

/// The scheduling state of one source.
#[derive(Debug, Default)]
pub(crate) struct Share {
    used: Duration,
    /// Whether the source is currently running or waiting to run.
    is_active: bool,
}

/// Chooses which source runs next.
#[derive(Debug, Default)]
pub(crate) struct CallScheduler {
    log: Share,
    waiting: BTreeSet<(Duration, Source)>,
    /// The running source, and how much time its calls have taken in this quantum.
    current: Option<(Source, Duration)>,
    /// The total time used by the source that was chosen most recently. When an idle source becomes active,
    /// its total is raised to this value, so that it can't build up credit by being idle.
    floor: Duration,
}

impl CallScheduler {
    /// Queues a source that has calls to run, unless it is already queued or running.
    pub(crate) fn enter(&mut self, links: &mut Links, source: Source) {
        let floor = self.floor;
        let Some(share) = self.share(links, source).filter(|share| !share.is_active) else { return };
        *share = Share { used: share.used.max(floor), is_active: true };
        let used = share.used;
        self.waiting.insert((used, source));
    }

    /// Returns the source of the next call, starting a new quantum if the current one is used up.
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

    /// Adds the duration of a call to the current quantum.
    pub(crate) fn charge(&mut self, took: Duration) {
        if let Some((_, time)) = &mut self.current {
            *time += took;
        }
    }

    /// Ends the current quantum and charges its time to the source. That source doesn't run again until it is
    /// passed to [`CallScheduler::enter`].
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
