//! A command's deadline, measured on a clock that all processes on this machine share.

use std::time::Duration;

use nix::sys::signal::{SigEvent, SigevNotify, Signal};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use rustix::time::{ClockId, clock_gettime};

/// The grace period is divided into this many equal parts. SIGKILL is sent one part before the end, because
/// even killed processes take some time to exit.
const KILL_PART: u32 = 5;
/// The supervisor sends SIGTERM when this many parts of the grace period remain. This only matters if the
/// parent process is stopped, because the parent normally requests SIGTERM at the start of the grace period.
const TERM_PARTS: u32 = 3;
/// The interval at which an alarm repeats its signal.
const REPEAT: Duration = Duration::from_millis(10);

/// The times at which the supervisor terminates the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Deadline {
    /// When to send SIGTERM, or `None` if it was already sent.
    pub(super) term: Option<Duration>,
    /// When to send SIGKILL.
    pub(super) kill: Duration,
}

impl Deadline {
    /// Computes a command's deadline. `sure_until` is the earliest time that another client could acquire the
    /// lock or other grant.
    pub(super) fn new(sure_until: Duration, grace: Duration) -> Self {
        let part = grace / KILL_PART;
        let term = Some(sure_until.saturating_sub(part * TERM_PARTS));
        Deadline { term, kill: sure_until.saturating_sub(part) }
    }

    /// Returns the time remaining until the next signal is due.
    pub(super) fn next(self) -> Duration {
        self.term.unwrap_or(self.kill).saturating_sub(now())
    }
}

/// A timer that sends SIGCONT to the supervisor at the deadline.
///
/// A command that stops its own process group also stops the supervisor, which has to be running to enforce
/// the deadline.
#[derive(Debug)]
pub(super) struct Alarm(Timer);

impl Alarm {
    pub(super) fn new() -> nix::Result<Self> {
        let signal = SigEvent::new(SigevNotify::SigevSignal { signal: Signal::SIGCONT, si_value: 0 });
        Timer::new(nix::time::ClockId::CLOCK_BOOTTIME, signal).map(Alarm)
    }

    pub(super) fn set(&mut self, deadline: Deadline) {
        // A duration of zero would disarm the timer.
        let first = deadline.next().max(Duration::from_nanos(1));
        let _ =
            self.0.set(Expiration::IntervalDelayed(first.into(), REPEAT.into()), TimerSetTimeFlags::empty());
    }
}

/// Returns the time since boot. Like the clock that sessions use, it keeps running while the machine is
/// suspended.
pub(super) fn now() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().expect("the time since boot should never be negative")
}
