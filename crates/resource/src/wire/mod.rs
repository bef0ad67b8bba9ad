//! The wire format that clients and servers share: requests, responses, and the values and limits in them.
//!
//! These bytes are stored in logs and exchanged with older releases, so a released format must never change.

pub(crate) mod delegation;
pub(crate) mod fencing;
pub(crate) mod grant;
pub(crate) mod idempotency;
pub(crate) mod marks;
pub(crate) mod path;
pub mod permissions;
pub(crate) mod request;
pub(crate) mod reservations;
pub(crate) mod revocation;
pub(crate) mod transaction;
pub(crate) mod ttl;
pub(crate) mod unwritten;
pub(crate) mod version;

use std::time::Duration;

/// The maximum length of an error's reason or a panic message, in characters.
pub(crate) const MAX_REASON_CHARS: usize = 1_000;

/// Converts a duration to the whole milliseconds that requests and responses use, saturating on overflow.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
