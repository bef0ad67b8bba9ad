//! A node's simulated boot clock, and the timer that wakes the node at its next deadline.
//!
//! Each clock runs at its own rate, and keeps counting while its machine is suspended. It never runs backward
//! unless the machine reboots.

use atomix_protocol::LocalTime;

use crate::sim::checks::{Check, Invariant};
use crate::sim::run::settings::Time;

/// A boot clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    since: Time,
    shown: f64,
    rate: f64,
}

impl Clock {
    pub(crate) fn new(shown: Time, rate: f64) -> Self {
        Clock { since: 0, shown: shown as f64, rate }
    }

    pub(crate) fn read(&self, now: Time) -> LocalTime {
        LocalTime((self.shown + (now - self.since) as f64 * self.rate) as u64)
    }

    /// The first simulated time at which this clock shows `local`.
    pub(crate) fn when(&self, local: LocalTime) -> Time {
        let wait = (local.0 as f64 - self.shown) / self.rate;
        // Plus one, so that rounding never wakes a node too early.
        self.since + if wait <= 0.0 { 0 } else { wait as u64 + 1 }
    }

    /// The machine has restarted, so the clock begins anew.
    pub(crate) fn restart(&mut self, now: Time, shown: Time) {
        *self = Clock { since: now, shown: shown as f64, rate: self.rate };
    }

    /// Changes the speed of the clock.
    pub(crate) fn drift(&mut self, now: Time, rate: f64) {
        *self = Clock { since: now, shown: self.shown + (now - self.since) as f64 * self.rate, rate };
    }
}

/// Number of steps in a row after which a deadline must not be due any more.
const SPINS: u32 = 2_000;

/// Wakes a server or a client at its next deadline.
#[derive(Default)]
pub(crate) struct Timer {
    /// Time of the next scheduled tick.
    due: Option<Time>,
    /// Number of steps without progress.
    spins: u32,
}

impl Timer {
    /// Returns the time for which a tick must be scheduled, unless an earlier one is scheduled already.
    pub(crate) fn set(&mut self, now: Time, clock: &Clock, deadline: Option<LocalTime>) -> Option<Time> {
        let due = clock.when(deadline?).max(now + 1);
        if self.due.is_some_and(|scheduled| scheduled <= due) {
            return None;
        }
        self.due = Some(due);
        Some(due)
    }

    /// Takes the tick of this time. Returns `false` if another tick has replaced it.
    pub(crate) fn fires(&mut self, now: Time) -> bool {
        self.due.take_if(|due| *due == now).is_some()
    }

    /// A deadline that stays due would keep the processor busy.
    pub(crate) fn check_spin(&mut self, local: LocalTime, deadline: Option<LocalTime>) -> Check {
        self.spins = if deadline.is_some_and(|deadline| deadline <= local) { self.spins + 1 } else { 0 };
        check!(Invariant::NoBusyLoop, self.spins < SPINS, "at {local:?} the deadline {deadline:?} stays due")
    }
}
