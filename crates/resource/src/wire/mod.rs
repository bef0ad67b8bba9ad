//! What clients and servers both know: requests, replies, and the values and limits in them.
//!
//! Logs and the programs of earlier releases hold these bytes, so a released format never changes.

pub(crate) mod delegation;
pub(crate) mod fencing;
pub(crate) mod grant;
pub(crate) mod marks;
pub(crate) mod path;
pub mod permissions;
pub(crate) mod receipts;
pub(crate) mod request;
pub(crate) mod revocation;
pub(crate) mod transaction;
pub(crate) mod ttl;
pub(crate) mod turns;
pub(crate) mod unwritten;
pub(crate) mod version;

use std::time::Duration;

/// Maximum length of the reason in an error, in characters.
pub(crate) const MAX_REASON_CHARS: usize = 1_000;

/// Returns a duration in milliseconds, as requests and replies carry it.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
