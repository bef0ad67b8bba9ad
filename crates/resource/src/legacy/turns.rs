//! Updates at servers that have no turns. 0.1.1 is the last release without them.

use std::time::Duration;

use atomix_protocol::LocalTime;

/// How long the client assumes that servers without turns still lack them.
const RECHECK_AFTER: Duration = Duration::from_secs(10);

/// Whether the servers know turns. If they don't, an update saves the request for one, and pauses instead.
#[derive(Debug, Default)]
pub(crate) struct TurnSupport {
    /// Until this time, the servers count as having no turns.
    unsupported_until: LocalTime,
}

impl TurnSupport {
    /// Returns whether a request for a turn can succeed.
    pub(crate) fn is_possible(&self, now: LocalTime) -> bool {
        self.unsupported_until <= now
    }

    /// Notes that the servers have not understood an operation of turns.
    pub(crate) fn note_refusal(&mut self, now: LocalTime) {
        self.unsupported_until = now + RECHECK_AFTER;
    }
}
