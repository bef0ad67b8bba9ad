//! Decides how many `Time` entries the leader proposes in one batch, which the code calls a *round* (T2).
//!
//! One entry handles only a few of a resource's deadlines, and that number can't change because all releases
//! must agree on it. When many deadlines are due at once, the leader catches up by proposing larger batches.

use atomix_protocol::limits;

/// The maximum number of entries in a batch. Each entry handles 8 deadlines, so a full batch can expire as
/// many keys as one session can have writes in flight.
const MAX_ENTRIES: u32 = 128;
/// Batches start to shrink once an outbox holds this many unacknowledged bytes. This is well below the limit
/// at which watchers are dropped, because up to half of that limit can be taken up by events that were
/// acknowledged but not yet trimmed.
const BACKLOG_BYTES: u64 = limits::OPTIONAL_EVENTS_BYTES / 8;

/// Doubles the batch size while timers are overdue, and halves it instead while a client has a backlog of
/// events.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The number of entries in the previous batch.
    entries: u32,
    /// Whether an event was added to a backlogged outbox since the previous batch was proposed.
    is_backlogged: bool,
}

impl Pace {
    /// Records the unacknowledged bytes in an outbox that just received an event.
    pub(super) fn note_outbox(&mut self, bytes: u64) {
        self.is_backlogged |= bytes >= BACKLOG_BYTES;
    }

    /// Returns the number of entries for the next batch. `is_behind` says whether a timer was still overdue
    /// after the last applied entry.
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
