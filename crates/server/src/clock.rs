//! A monotonic clock that also counts the time during which the machine was suspended.

use std::time::Duration;

use atomix_protocol::LocalTime;
use rustix::time::{ClockId, clock_gettime};

#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: ClockId = ClockId::Boottime;
/// On macOS, this clock counts while the machine sleeps.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOCK: ClockId = ClockId::Monotonic;

pub(crate) fn now() -> LocalTime {
    // The reading is positive, because the clock counts from boot.
    LocalTime::ZERO + Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default()
}
