//! Limits how often a candidate registers again after being the leader.
//!
//! Without a limit, leaders whose work fails immediately would pass the leadership around as fast as the
//! cluster can commit writes.

use std::time::Duration;

use atomix_resource::LocalTime;

/// The minimum average interval between registrations.
const INTERVAL: Duration = Duration::from_millis(200);
/// The size of the token bucket, which allows a burst of 16 registrations.
const MAX_CREDIT: Duration = INTERVAL.saturating_mul(16);

/// A token bucket that limits a candidate's registrations. Credit accumulates as time passes, and each
/// registration costs one `INTERVAL`.
pub(super) struct Pace {
    credit: Duration,
    last_registration: LocalTime,
}

impl Pace {
    pub(super) fn new(now: LocalTime) -> Self {
        Pace { credit: MAX_CREDIT, last_registration: now }
    }

    /// Charges the bucket for one registration. Returns the time when the candidate may register, or `None`
    /// if it may register now.
    pub(super) fn reserve(&mut self, now: LocalTime) -> Option<LocalTime> {
        // Skip the limit if the clock hasn't advanced. A loopback session's clock doesn't advance
        // automatically, so the pause would never end.
        if now == self.last_registration {
            return None;
        }
        let credit = (self.credit + now.since(self.last_registration)).min(MAX_CREDIT);
        let pause = INTERVAL.saturating_sub(credit);
        self.credit = credit.saturating_sub(INTERVAL);
        self.last_registration = now + pause;
        (!pause.is_zero()).then_some(self.last_registration)
    }
}
