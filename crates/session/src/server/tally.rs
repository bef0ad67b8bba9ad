//! Keeps running totals of the sizes of the events that one log entry publishes.
//!
//! Every server must reach the same totals, so the way in which events are counted must never change.

use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::SessionId;

use crate::server::state_machine::Publication;

/// The overhead that is counted for each body and for each recipient, in bytes. This covers the space that
/// they need in a frame's header.
const CHARGE: u64 = 16;

/// Running totals over the events of one log entry.
///
/// Each event is only counted once, so the tally must be reset if the list of events changes other than by
/// appending.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// The number of events that are included in `bodies` and `charges`.
    counted: usize,
    bodies: u64,
    charges: u64,
    /// The number of events that are included in `by_session`, which is only computed for entries with a lot
    /// of event data.
    counted_by_session: usize,
    by_session: BTreeMap<SessionId, u64>,
    /// The position of an earlier event whose recipients all had capacity in their outboxes.
    pub(crate) with_room: Option<usize>,
}

impl Tally {
    /// Returns the total size of the event bodies in bytes, after counting any new events.
    pub(crate) fn bodies(&mut self, events: &[Publication]) -> u64 {
        for event in &events[self.counted..] {
            self.bodies += event.body.len() as u64;
            self.charges += charges(event);
        }
        self.counted = events.len();
        self.bodies
    }

    /// Returns the recipients of `next` whose events would exceed `max` bytes if `next` were published.
    pub(crate) fn sessions_above(
        &mut self,
        max: u64,
        events: &[Publication],
        next: &Publication,
    ) -> BTreeSet<SessionId> {
        // Calling `bodies` also updates `charges`.
        let bodies = self.bodies(events);
        let total = bodies + self.charges + next.body.len() as u64 + charges(next);
        if total <= max {
            // Even a session that received every event would be within the limit.
            return BTreeSet::new();
        }
        self.count_by_session(events);
        let is_above =
            |(session, bytes): &(SessionId, u64)| self.by_session.get(session).unwrap_or(&0) + bytes > max;
        shares(next).into_iter().filter(is_above).map(|(session, _)| session).collect()
    }

    /// Returns `true` if any session's events exceed `max` bytes.
    pub(crate) fn is_any_above(&mut self, max: u64, events: &[Publication]) -> bool {
        if self.bodies(events) + self.charges <= max {
            return false;
        }
        self.count_by_session(events);
        self.by_session.values().any(|bytes| *bytes > max)
    }

    fn count_by_session(&mut self, events: &[Publication]) {
        for (session, bytes) in events[self.counted_by_session..].iter().flat_map(shares) {
            *self.by_session.entry(session).or_default() += bytes;
        }
        self.counted_by_session = events.len();
    }
}

/// Returns an upper bound on the overhead that an event adds for any one session, excluding its body.
fn charges(event: &Publication) -> u64 {
    let max = match event.to.is_sorted_by_key(|(session, _)| session) {
        true => event.to.chunk_by(|a, b| a.0 == b.0).map(<[_]>::len).max().unwrap_or(0),
        false => event.to.len(),
    };
    CHARGE * (1 + max as u64)
}

/// Returns the number of bytes that an event takes up in each recipient session's frame. The body is only
/// counted once per session, because the session's instances share it.
fn shares(event: &Publication) -> BTreeMap<SessionId, u64> {
    let mut shares = BTreeMap::new();
    for (session, _) in &event.to {
        *shares.entry(*session).or_insert(event.body.len() as u64 + CHARGE) += CHARGE;
    }
    shares
}

#[cfg(test)]
mod tests {
    use atomix_protocol::InstanceId;

    use super::*;

    fn event(bytes: usize, sessions: &[u64]) -> Publication {
        let to =
            sessions.iter().zip(1..).map(|(session, instance)| (SessionId(*session), InstanceId(instance)));
        Publication { to: to.collect(), body: vec![0; bytes].into() }
    }

    #[test]
    fn each_session_counts_its_own_events_and_each_body_once() {
        let mut tally = Tally::default();
        let mut events = vec![event(500, &[1, 1])];
        let mut above =
            |events: &[Publication], next| Vec::from_iter(tally.sessions_above(1_000, events, &next));
        assert_eq!(above(&events, event(420, &[1])), []);
        assert_eq!(above(&events, event(421, &[1, 2])), [SessionId(1)]);
        events.push(event(900, &[2]));
        assert_eq!(above(&events, event(420, &[1, 2, 3])), [SessionId(2)]);
    }
}
