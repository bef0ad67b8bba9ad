//! The rate limit of a candidacy. Without one, leaders whose work fails at once would pass the leadership around
//! as fast as the cluster can write.

use std::time::Duration;

use atomix_resource::LocalTime;

/// Minimum time between two registrations, on average.
const INTERVAL: Duration = Duration::from_millis(200);
/// Maximum credit: 16 registrations without a pause.
const MAX_CREDIT: Duration = INTERVAL.saturating_mul(16);

/// A token bucket for the registrations that follow a leadership.
pub(super) struct Pace {
    credit: Duration,
    last_registration: LocalTime,
}

impl Pace {
    pub(super) fn new(now: LocalTime) -> Self {
        Pace { credit: MAX_CREDIT, last_registration: now }
    }

    /// Counts a registration. Returns its time, if it has to wait.
    pub(super) fn reserve(&mut self, now: LocalTime) -> Option<LocalTime> {
        // On a clock that stands still, as that of a loop-back session does, a pause would never end.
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
