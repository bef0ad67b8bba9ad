//! How long a follower needs to make entries durable, as its leader sees it (D6).
//!
//! The leader times one acknowledgement after the other. That needs no message of its own, so it works with
//! followers of every version.

use core::time::Duration;

use atomix_protocol::{Index, LocalTime};

/// Times the acknowledgements of one follower.
#[derive(Debug, Default)]
pub(crate) struct AckTimer {
    /// The entry whose acknowledgement is being timed, and since when.
    running: Option<(Index, LocalTime)>,
    /// Duration of the last completed measurement.
    last: Option<Duration>,
    /// The shorter one of the last two measurements.
    usual: Duration,
}

impl AckTimer {
    /// Records that the entries through `index` were sent.
    pub(crate) fn on_sent(&mut self, now: LocalTime, index: Index) {
        self.running.get_or_insert((index, now));
    }

    /// Records that the entries through `durable` are acknowledged, of those through `sent`.
    pub(crate) fn on_durable(&mut self, now: LocalTime, durable: Index, sent: Index) {
        let Some((_, since)) = self.running.filter(|(index, _)| *index <= durable) else { return };
        let took = now.since(since);
        self.usual = self.last.map_or(took, |before| before.min(took));
        self.last = Some(took);
        self.running = (sent > durable).then_some((sent, now));
    }

    /// Times the running measurement from now. The absence of a follower says nothing about its disk.
    pub(crate) fn restart(&mut self, now: LocalTime) {
        if let Some((_, since)) = &mut self.running {
            *since = now;
        }
    }

    /// Returns how long the last acknowledgement took.
    pub(crate) fn last(&self) -> Duration {
        self.last.unwrap_or_default()
    }

    /// Returns how long the faster one of the last two acknowledgements took.
    pub(crate) fn usual(&self) -> Duration {
        self.usual
    }

    /// Returns how long the last acknowledgement took, or the next one has taken so far if that is longer.
    pub(crate) fn lag(&self, now: LocalTime) -> Duration {
        self.last().max(self.running_for(now))
    }

    /// The same, without a single slow acknowledgement after a fast one. That disk has stalled and recovered.
    pub(crate) fn usual_lag(&self, now: LocalTime) -> Duration {
        self.usual.max(self.running_for(now))
    }

    /// Returns how long the next acknowledgement has taken so far.
    pub(crate) fn running_for(&self, now: LocalTime) -> Duration {
        self.running.map_or(Duration::ZERO, |(_, since)| now.since(since))
    }
}
