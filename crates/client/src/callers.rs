//! Decides when the driver lets other tasks run before it starts its next batch.
//!
//! A caller whose request just completed usually sends another one. Tokio runs a task that was just woken
//! before all the tasks that are already waiting, so the driver would run right after each caller, and every
//! request would cost a system call on both the client and the server. If the driver yields first, many
//! callers run in a row, and their requests go out in a single write.
//!
//! Yielding once isn't enough, because tokio may resume the driver after only a few dozen tasks.

use std::mem;
use std::time::Duration;

use atomix_protocol::LocalTime;
use atomix_session::core::Output;

/// If two batches are further apart than this, the driver stops yielding. Either the callers aren't coming
/// back, or they take so long that yielding would delay requests by much more than it saves.
const MAX_PAUSE: Duration = Duration::from_millis(10);

/// Estimates how many of the callers that the driver woke are about to send another request.
#[derive(Debug, Default)]
pub(crate) struct WokenCallers {
    expected: usize,
    last_batch: LocalTime,
}

/// What the driver did in one batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Batch {
    /// Whether a caller's request started the batch, as opposed to a connection or a timer.
    pub(crate) is_for_caller: bool,
    /// The number of commands and queries that completed.
    pub(crate) completed: usize,
    /// The number of frames that were sent.
    pub(crate) sent: usize,
}

impl Batch {
    pub(crate) fn of(outputs: &[Output], is_for_caller: bool) -> Self {
        let mut batch = Batch { is_for_caller, completed: 0, sent: 0 };
        for output in outputs {
            match output {
                Output::Completed(..) | Output::Answered(..) => batch.completed += 1,
                Output::Send(..) => batch.sent += 1,
                _ => {}
            }
        }
        batch
    }
}

impl WokenCallers {
    pub(crate) fn update(&mut self, now: LocalTime, batch: Batch) {
        if now.since(mem::replace(&mut self.last_batch, now)) > MAX_PAUSE {
            self.expected = 0;
        }
        self.expected = match batch {
            // Don't add up consecutive bursts, because the callers of the earlier one may never come back.
            Batch { completed: 2.., .. } => self.expected.max(batch.completed),
            Batch { completed: 0, is_for_caller: true, .. } => self.expected.saturating_sub(batch.sent),
            // The burst is over. Stop yielding, because that would only add latency.
            _ => 0,
        };
    }

    /// Returns whether the driver should yield once before its next batch.
    pub(crate) fn should_run_first(&self) -> bool {
        self.expected > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn yields_after(batches: &[(bool, usize, usize)]) -> bool {
        let mut callers = WokenCallers::default();
        for &(is_for_caller, completed, sent) in batches {
            callers.update(LocalTime::ZERO, Batch { is_for_caller, completed, sent });
        }
        callers.should_run_first()
    }

    #[test]
    fn the_driver_yields_until_the_woken_callers_are_back() {
        assert!(yields_after(&[(false, 100, 0)]));
        assert!(yields_after(&[(false, 100, 0), (true, 0, 60)]));
        assert!(!yields_after(&[(false, 100, 0), (true, 0, 60), (true, 0, 40)]));
    }

    #[test]
    fn a_single_caller_never_makes_the_driver_yield() {
        assert!(!yields_after(&[(true, 0, 1)]));
        assert!(!yields_after(&[(true, 0, 1), (false, 1, 0)]));
    }

    #[test]
    fn slow_callers_make_the_driver_yield_only_once() {
        let mut callers = WokenCallers::default();
        callers.update(LocalTime::ZERO, Batch { is_for_caller: false, completed: 100, sent: 0 });
        callers.update(LocalTime::ZERO + 2 * MAX_PAUSE, Batch { is_for_caller: true, completed: 0, sent: 2 });
        assert!(!callers.should_run_first());
    }

    #[test]
    fn callers_that_dont_come_back_are_forgotten() {
        let (burst, event_or_timer) = ((false, 100, 0), (false, 0, 1));
        assert!(!yields_after(&[burst, event_or_timer]));
        assert!(!yields_after(&[burst, (true, 0, 1), (false, 1, 0)]));
    }
}
