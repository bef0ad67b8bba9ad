//! The events of one session that the log has not trimmed yet.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use atomix_protocol::{Index, InstanceId, limits};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

use super::{Backlog, Event};

/// Bytes that an index with events counts for, beside its bodies and parts.
const EVENT_CHARGE: u64 = 64;
/// Bytes that a body counts for beside its own. At least as much as its length takes in a frame.
const BODY_CHARGE: u64 = 16;
/// Bytes that a part counts for. At least as much as it takes in a frame.
const PART_CHARGE: u64 = 16;

/// The events of one session. Clones are cheap, and outboxes share their bodies.
#[derive(Clone, Debug, Default)]
pub(super) struct Outbox {
    /// Index of the latest event. It is the last one in `events`, or equal to `trimmed` if there are none.
    last: Index,
    /// Index of the last event that was removed.
    trimmed: Index,
    /// Total of all events through `trimmed`, counted since this replica started. Only differences of totals
    /// are meaningful.
    trimmed_total: Backlog,
    /// The events. Each names the index of the one before, and the first names `trimmed`.
    events: OrdMap<Index, Arc<StoredEvent>>,
    /// Indexes of the events that the client must acknowledge at once.
    atomic: OrdSet<Index>,
}

/// The events of one index.
#[derive(Debug)]
pub(super) struct StoredEvent {
    pub(super) event: Event,
    /// The number of each body among all bodies of that index. Outboxes that share a body have the same
    /// number for it.
    pub(super) numbers: Vec<u32>,
    /// Total of all events through this one.
    total: Backlog,
}

/// The events of one index for one session, while they are collected.
#[derive(Debug, Default)]
pub(super) struct Draft {
    bodies: Vec<Bytes>,
    numbers: Vec<u32>,
    /// Position of the body of each number.
    places: BTreeMap<u32, u32>,
    parts: Vec<(InstanceId, u32)>,
    bytes: u64,
    /// Whether the cluster has the level [`EVENT_ROOM`](crate::EVENT_ROOM).
    has_more_room: bool,
}

impl Draft {
    pub(super) fn new(has_more_room: bool) -> Self {
        Draft { has_more_room, ..Draft::default() }
    }

    /// Adds an event with the body of this number, and returns the body's position. A draft that is too large
    /// already does not grow.
    pub(super) fn add(&mut self, instance: InstanceId, number: u32, body: &Bytes) -> u32 {
        if !self.fits() {
            return 0;
        }
        let place = match self.places.get(&number) {
            Some(place) => *place,
            None => {
                let place = u32::try_from(self.bodies.len()).expect("far fewer bodies than bytes");
                self.places.insert(number, place);
                self.bodies.push(body.clone());
                self.numbers.push(number);
                self.bytes += body.len() as u64 + BODY_CHARGE;
                place
            }
        };
        self.parts.push((instance, place));
        self.bytes += PART_CHARGE;
        place
    }

    /// Returns whether the events fit into one frame.
    pub(super) fn fits(&self) -> bool {
        let most = if self.has_more_room { limits::ROOM_FRAME_BYTES } else { limits::EVENT_BYTES };
        self.bytes + EVENT_CHARGE <= most as u64
    }
}

impl Event {
    /// Returns the bytes that the event counts for in a [`Backlog`].
    pub(crate) fn size(&self) -> u64 {
        let bodies: u64 = self.bodies.iter().map(|body| body.len() as u64 + BODY_CHARGE).sum();
        EVENT_CHARGE + bodies + self.parts.len() as u64 * PART_CHARGE
    }
}

impl Outbox {
    /// Creates an outbox whose events through `trimmed` were removed.
    pub(super) fn after(trimmed: Index) -> Self {
        Outbox { last: trimmed, trimmed, ..Outbox::default() }
    }

    /// Returns the index of the latest event; zero if there was none.
    pub(super) fn last(&self) -> Index {
        self.last
    }

    /// Returns the index of the last event that was trimmed; zero if there was none.
    pub(super) fn trimmed(&self) -> Index {
        self.trimmed
    }

    pub(super) fn push(&mut self, index: Index, atomic: bool, draft: Draft) {
        let Draft { bodies, numbers, parts, .. } = draft;
        let event = Event { previous: self.last, atomic, bodies, parts };
        let before = self.total_through(self.last);
        let total = Backlog { events: before.events + 1, bytes: before.bytes + event.size() };
        self.events.insert(index, Arc::new(StoredEvent { event, numbers, total }));
        if atomic {
            self.atomic.insert(index);
        }
        self.last = index;
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Index, &StoredEvent)> {
        self.events.iter().map(|(index, stored)| (*index, &**stored))
    }

    /// Returns the events after an index.
    pub(super) fn behind(&self, after: Index) -> impl Iterator<Item = (Index, &Event)> {
        let range = (Bound::Excluded(after), Bound::Unbounded);
        self.events.range(range).map(|(index, stored)| (*index, &stored.event))
    }

    pub(super) fn backlog(&self, after: Index) -> Backlog {
        let all = self.total_through(self.last);
        let before = self.total_through(after);
        Backlog { events: all.events - before.events, bytes: all.bytes - before.bytes }
    }

    /// Returns the first event after an index that the client must acknowledge at once.
    pub(super) fn first_atomic(&self, after: Index) -> Option<Index> {
        self.atomic.get_next(&after.next()).copied()
    }

    /// Drops events through `acknowledged`. An index after the latest event is impossible and ignored.
    /// Returns whether anything was dropped, and the indexes of urgent events among it.
    pub(super) fn trim(&mut self, acknowledged: Index) -> (bool, Vec<Index>) {
        if acknowledged > self.last {
            return (false, Vec::new());
        }
        let before = self.trimmed;
        while let Some((index, stored)) = self.events.get_min().filter(|(index, _)| *index <= acknowledged) {
            self.trimmed = *index;
            self.trimmed_total = stored.total;
            self.events.remove(&self.trimmed);
        }
        let mut atomic = Vec::new();
        while let Some(index) = self.atomic.get_min().copied().filter(|index| *index <= acknowledged) {
            self.atomic.remove(&index);
            atomic.push(index);
        }
        (self.trimmed > before, atomic)
    }

    fn total_through(&self, index: Index) -> Backlog {
        self.events.get_prev(&index).map_or(self.trimmed_total, |(_, stored)| stored.total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outbox() -> Outbox {
        let mut outbox = Outbox::default();
        for index in [3, 5, 9, 10] {
            let mut draft = Draft::default();
            draft.add(InstanceId(1), 0, &Bytes::from(vec![0; index]));
            outbox.push(Index(index as u64), index == 5 || index == 10, draft);
        }
        outbox
    }

    fn backlog(events: u64, bodies: u64) -> Backlog {
        Backlog { events, bytes: bodies + events * (EVENT_CHARGE + BODY_CHARGE + PART_CHARGE) }
    }

    #[test]
    fn the_backlog_is_the_same_before_and_after_trimming() {
        for trimmed in [0, 3, 4, 9] {
            let mut outbox = outbox();
            outbox.trim(Index(trimmed));
            let expected = [(4, 2, 19), (9, 1, 10), (10, 0, 0), (99, 0, 0)];
            for (after, events, bodies) in expected.into_iter().filter(|(after, ..)| *after >= trimmed) {
                assert_eq!(
                    outbox.backlog(Index(after)),
                    backlog(events + u64::from(after == 4), bodies + if after == 4 { 5 } else { 0 }),
                    "after {after}"
                );
            }
        }
    }

    #[test]
    fn trimming_believes_only_what_can_be() {
        let mut outbox = outbox();
        for impossible in [11, u64::MAX] {
            assert_eq!(outbox.trim(Index(impossible)), (false, Vec::new()));
        }
        assert_eq!(outbox.backlog(Index::ZERO), backlog(4, 27));
        assert_eq!(outbox.trim(Index(4)), (true, Vec::new()));
        assert_eq!((outbox.trimmed(), outbox.first_atomic(Index::ZERO)), (Index(3), Some(Index(5))));
        assert_eq!(outbox.trim(Index(4)), (false, Vec::new()));
        assert_eq!(outbox.trim(Index(10)), (true, vec![Index(5), Index(10)]));
        assert_eq!(
            (outbox.trimmed(), outbox.last(), outbox.first_atomic(Index::ZERO)),
            (Index(10), Index(10), None)
        );
    }

    #[test]
    fn a_draft_that_fits_no_frame_is_known_for_it() {
        let mut draft = Draft::default();
        let large = Bytes::from(vec![0; limits::EVENT_BYTES / 2]);
        draft.add(InstanceId(1), 0, &large);
        draft.add(InstanceId(2), 0, &large);
        assert!(draft.fits(), "the same body counts once");
        draft.add(InstanceId(1), 1, &large);
        assert!(!draft.fits());
    }
}
