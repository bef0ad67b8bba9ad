//! Deadline of a command, on a clock that all processes of this machine share.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// SIGKILL comes this part of the grace period before its end, since processes need some time to end.
const KILL_PART: u32 = 5;
/// The supervisor sends SIGTERM when this many parts are left. A parent that is not stopped sends it earlier.
const TERM_PARTS: u32 = 3;

/// When the supervisor ends the command by itself, because its parent is stopped.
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

/// Returns the present time. The clock also runs while the machine is suspended, like that of sessions.
pub(super) fn now() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().expect("the time since the boot is not negative")
}
