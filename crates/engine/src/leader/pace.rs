//! How many `Time` entries a leader logs at once.
//!
//! One entry handles only a few deadlines of a resource, and all versions must agree on that number. So if
//! many deadlines pass at once, the leader logs more entries per round trip.

use atomix_protocol::limits;

/// Maximum number of entries at once. With 8 deadlines each, they remove as many keys as one session can have writes in
/// flight.
const MAX_ENTRIES: u32 = 128;
/// Unacknowledged bytes in an outbox from which the pace falls. Acknowledged ones that are not logged yet may
/// take half of the room.
const BACKLOG_BYTES: u64 = limits::OPTIONAL_EVENTS_BYTES / 8;

/// The number of `Time` entries in the last round.
#[derive(Debug, Default)]
pub(super) struct Pace {
    entries: u32,
    /// Whether an event has gone to an outbox with a backlog since the last round began.
    is_backlogged: bool,
}

impl Pace {
    /// Notes the unacknowledged bytes of an outbox that has got an event.
    pub(super) fn note_outbox(&mut self, bytes: u64) {
        self.is_backlogged |= bytes >= BACKLOG_BYTES;
    }

    /// Returns the number of entries for the next round. `is_behind`: the last applied entry has left a timer
    /// that was due.
    pub(super) fn next_round(&mut self, is_behind: bool) -> u32 {
        let entries = match (is_behind, self.is_backlogged) {
            (false, _) => 1,
            (true, false) => self.entries * 2,
            (true, true) => self.entries / 2,
        };
        *self = Pace { entries: entries.clamp(1, MAX_ENTRIES), is_backlogged: false };
        self.entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pace_doubles_while_timers_are_behind_and_outboxes_have_room() {
        let mut pace = Pace::default();
        assert_eq!([true; 9].map(|is_behind| pace.next_round(is_behind)), [1, 2, 4, 8, 16, 32, 64, 128, 128]);
        pace.note_outbox(BACKLOG_BYTES);
        assert_eq!([true, true, false].map(|is_behind| pace.next_round(is_behind)), [64, 128, 1]);
    }
}
