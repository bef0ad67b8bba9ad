//! Counts the bytes of the events of one entry. All replicas must count alike, so the charges never change.

use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::SessionId;

use crate::server::state_machine::Publication;

/// Bytes that a body counts for beside its own, and that each receiver counts for. They cover what the frame
/// of a session needs.
const CHARGE: u64 = 16;

/// Sums over the events of an entry. The list of events may only grow, and each event is counted once.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// Number of events in `bodies` and `charges`.
    counted: usize,
    bodies: u64,
    charges: u64,
    /// Number of events in `by_session`. Only large entries need it.
    counted_by_session: usize,
    by_session: BTreeMap<SessionId, u64>,
    /// Position of an event whose receivers all have room in their outboxes.
    pub(crate) with_room: Option<usize>,
}

impl Tally {
    /// Returns the bytes of the bodies.
    pub(crate) fn bodies(&mut self, events: &[Publication]) -> u64 {
        for event in &events[self.counted..] {
            self.bodies += event.body.len() as u64;
            self.charges += charges(event);
        }
        self.counted = events.len();
        self.bodies
    }

    /// Returns the receivers of `next` that would have more than `max` bytes of events with it.
    pub(crate) fn sessions_above(
        &mut self,
        max: u64,
        events: &[Publication],
        next: &Publication,
    ) -> BTreeSet<SessionId> {
        // `bodies` also brings `charges` up to date.
        let bodies = self.bodies(events);
        let total = bodies + self.charges + next.body.len() as u64 + charges(next);
        if total <= max {
            // Even a session that gets all events has room.
            return BTreeSet::new();
        }
        self.count_by_session(events);
        let is_above =
            |(session, bytes): &(SessionId, u64)| self.by_session.get(session).unwrap_or(&0) + bytes > max;
        shares(next).into_iter().filter(is_above).map(|(session, _)| session).collect()
    }

    /// Returns whether a session has more than `max` bytes of events.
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

/// Returns the maximum that an event counts for in one session, beside its body.
fn charges(event: &Publication) -> u64 {
    let max = match event.to.is_sorted_by_key(|(session, _)| session) {
        true => event.to.chunk_by(|a, b| a.0 == b.0).map(<[_]>::len).max().unwrap_or(0),
        false => event.to.len(),
    };
    CHARGE * (1 + max as u64)
}

/// Returns the bytes that an event takes in the frame of each session. The instances of a session share the
/// body.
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
