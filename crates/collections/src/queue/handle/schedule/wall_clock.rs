//! The client's wall clock, in Unix milliseconds. Only clients read this clock, and the replicated state
//! machine never does (T3).

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "schedules use the client's wall clock to decide when a task is due"
)]

use std::time::{Duration, SystemTime};

/// A time on the wall clock.
pub(in crate::queue::handle) type WallTime = SystemTime;

/// The end of the year 9999, in Unix milliseconds. Every platform can represent times up to this one.
pub(super) const END_OF_TIME: u64 = 253_402_300_799_999;

pub(super) fn now() -> u64 {
    to_millis(SystemTime::now())
}

pub(super) fn to_millis(time: WallTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX).min(END_OF_TIME)
}

pub(in crate::queue::handle) fn from_millis(milliseconds: u64) -> WallTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(milliseconds.min(END_OF_TIME))
}
