//! The leader's estimate of how long a follower takes to make entries durable (D6).
//!
//! The leader times one acknowledgment at a time. This needs no extra messages, so it works with followers of
//! any version.

use core::time::Duration;

use atomix_protocol::{Index, LocalTime};

/// Times the acknowledgments of one follower.
#[derive(Debug, Default)]
pub(crate) struct AckTimer {
    /// The index whose acknowledgment is being timed, and the start time of that measurement.
    running: Option<(Index, LocalTime)>,
    /// The duration of the last completed measurement.
    last: Option<Duration>,
    /// The shorter of the last two measurements.
    usual: Duration,
}

impl AckTimer {
    /// Starts timing the entries through `index`, unless a measurement is already running.
    pub(crate) fn on_sent(&mut self, now: LocalTime, index: Index) {
        self.running.get_or_insert((index, now));
    }

    /// Completes the running measurement if the follower acknowledged the entry that is being timed. If more
    /// entries are in flight, starts a new measurement for the entry at `sent`.
    pub(crate) fn on_durable(&mut self, now: LocalTime, durable: Index, sent: Index) {
        let Some((_, since)) = self.running.filter(|(index, _)| *index <= durable) else { return };
        let took = now.since(since);
        self.usual = self.last.map_or(took, |before| before.min(took));
        self.last = Some(took);
        self.running = (sent > durable).then_some((sent, now));
    }

    /// Restarts the running measurement, to exclude a delay that the follower's disk didn't cause.
    pub(crate) fn restart(&mut self, now: LocalTime) {
        if let Some((_, since)) = &mut self.running {
            *since = now;
        }
    }

    /// Returns how long the last acknowledgment took.
    pub(crate) fn last(&self) -> Duration {
        self.last.unwrap_or_default()
    }

    /// Returns how long the faster of the last two acknowledgments took.
    pub(crate) fn usual(&self) -> Duration {
        self.usual
    }

    /// Returns how long the last acknowledgment took, or how long the pending one has taken if that is
    /// longer.
    pub(crate) fn lag(&self, now: LocalTime) -> Duration {
        self.last().max(self.running_for(now))
    }

    /// Like `lag`, but ignores a single slow acknowledgment after a fast one, which only indicates a brief
    /// disk stall.
    pub(crate) fn usual_lag(&self, now: LocalTime) -> Duration {
        self.usual.max(self.running_for(now))
    }

    /// Returns how long the pending acknowledgment has taken so far, or zero if none is pending.
    pub(crate) fn running_for(&self, now: LocalTime) -> Duration {
        self.running.map_or(Duration::ZERO, |(_, since)| now.since(since))
    }
}
