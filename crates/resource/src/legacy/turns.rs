//! Lets updates work with servers that don't support reservations (*turns*). 0.1.1 is the last such release.

use std::time::Duration;

use atomix_protocol::LocalTime;

/// How long the client waits before it checks again whether the servers support reservations.
const RECHECK_AFTER: Duration = Duration::from_secs(10);

/// Tracks whether the servers support reservations. If they don't, an update skips asking for one and pauses
/// before it retries.
#[derive(Debug, Default)]
pub(crate) struct TurnSupport {
    /// Until this time, the client assumes that the servers don't support reservations.
    unsupported_until: LocalTime,
}

impl TurnSupport {
    /// Returns whether it is worth asking the servers for a reservation.
    pub(crate) fn is_possible(&self, now: LocalTime) -> bool {
        self.unsupported_until <= now
    }

    /// Records that the servers didn't recognize a reservation operation.
    pub(crate) fn note_refusal(&mut self, now: LocalTime) {
        self.unsupported_until = now + RECHECK_AFTER;
    }
}
