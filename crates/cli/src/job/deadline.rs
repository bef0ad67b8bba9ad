//! Deadline of a command, on a clock that all processes of this machine share.

use std::time::Duration;

use nix::sys::signal::{SigEvent, SigevNotify, Signal};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use rustix::time::{ClockId, clock_gettime};

/// SIGKILL comes this part of the grace period before its end, since processes need some time to end.
const KILL_PART: u32 = 5;
/// The supervisor sends SIGTERM when this many parts are left. A parent that is not stopped sends it earlier.
const TERM_PARTS: u32 = 3;
/// Time after which an alarm repeats its signal.
const REPEAT: Duration = Duration::from_millis(10);

/// When the supervisor ends the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Deadline {
    /// Time of SIGTERM. `None` once it was sent.
    pub(super) term: Option<Duration>,
    /// Time of SIGKILL.
    pub(super) kill: Duration,
}

impl Deadline {
    /// Returns the deadline for a grant that can't be lost before `sure_until`.
    pub(super) fn new(sure_until: Duration, grace: Duration) -> Self {
        let part = grace / KILL_PART;
        let term = Some(sure_until.saturating_sub(part * TERM_PARTS));
        Deadline { term, kill: sure_until.saturating_sub(part) }
    }

    /// Returns the time until the next signal.
    pub(super) fn next(self) -> Duration {
        self.term.unwrap_or(self.kill).saturating_sub(now())
    }
}

/// Continues this process at a deadline if it is stopped. A command that stops its process group stops the
/// supervisor too.
#[derive(Debug)]
pub(super) struct Alarm(Timer);

impl Alarm {
    pub(super) fn new() -> nix::Result<Self> {
        let signal = SigEvent::new(SigevNotify::SigevSignal { signal: Signal::SIGCONT, si_value: 0 });
        Timer::new(nix::time::ClockId::CLOCK_BOOTTIME, signal).map(Alarm)
    }

    pub(super) fn set(&mut self, deadline: Deadline) {
        // A time of zero would switch the timer off.
        let first = deadline.next().max(Duration::from_nanos(1));
        let _ =
            self.0.set(Expiration::IntervalDelayed(first.into(), REPEAT.into()), TimerSetTimeFlags::empty());
    }
}

/// Returns the present time. The clock also runs while the machine is suspended, like that of sessions.
pub(super) fn now() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().expect("the time since the boot is not negative")
}
