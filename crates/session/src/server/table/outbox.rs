//! A session's *outbox*, which stores its events until a log entry acknowledges them (E1, E2).

use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use atomix_protocol::EntryNumber;
use imbl::{OrdMap, OrdSet};

use super::Backlog;
use super::stored_event::{Content, StoredEvent};

/// The maximum number of events in a chunk. A chunk that is shared with a snapshot has to be copied before it
/// is changed, so small chunks keep changes cheap.
const CHUNK_EVENTS: usize = 32;
/// The capacity that an empty outbox keeps allocated, in events.
const SPARE_EVENTS: usize = 4;

/// Consecutive events in ascending order. A chunk is shared with snapshots, and is copied on write.
type Chunk = Arc<Vec<StoredEvent>>;

/// The stored events of one session. Clones are cheap, and different outboxes share their event bodies.
///
/// Each event records the entry number of the previous one. For the first stored event, that entry number is
/// `trimmed`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    /// The entry number of the latest event. This is the last event in `newest`, or `trimmed` if the outbox
    /// is empty.
    last: EntryNumber,
    /// The running total of all events up to and including `last`. The starting point differs between
    /// servers, so only differences between totals are meaningful.
    total: Backlog,
    /// The entry number of the last event that was removed.
    trimmed: EntryNumber,
    /// The running total of all events up to and including `trimmed`.
    trimmed_total: Backlog,
    /// The chunks before `newest`, keyed by the entry number of each chunk's last event. None of these chunks
    /// is empty.
    older: OrdMap<EntryNumber, Chunk>,
    /// The chunk with the latest events, which is only empty if the whole outbox is.
    newest: Chunk,
    /// The entry numbers of the stored events that the client must acknowledge immediately.
    atomic: OrdSet<EntryNumber>,
}

impl Outbox {
    /// Creates an empty outbox whose last removed event was at `trimmed`.
    pub(super) fn after(trimmed: EntryNumber) -> Self {
        Outbox { last: trimmed, trimmed, ..Outbox::default() }
    }

    /// Returns the entry number of the latest event, or zero if the session has never had one.
    pub(crate) fn last(&self) -> EntryNumber {
        self.last
    }

    /// Returns the entry number of the last event that was removed, or zero if none was.
    pub(super) fn trimmed(&self) -> EntryNumber {
        self.trimmed
    }

    pub(super) fn push(&mut self, index: EntryNumber, atomic: bool, content: Content) {
        if self.newest.len() == CHUNK_EVENTS {
            let full = std::mem::replace(&mut self.newest, Arc::new(Vec::with_capacity(CHUNK_EVENTS)));
            self.older.insert(self.last, full);
        }
        self.total = Backlog { events: self.total.events + 1, bytes: self.total.bytes + content.size() };
        let public = OnceLock::new();
        let stored = StoredEvent { index, previous: self.last, atomic, total: self.total, content, public };
        Arc::make_mut(&mut self.newest).push(stored);
        if atomic {
            self.atomic.insert(index);
        }
        self.last = index;
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &StoredEvent> {
        self.behind(EntryNumber::ZERO)
    }

    /// Returns the stored events whose entry number is greater than `after`.
    pub(crate) fn behind(&self, after: EntryNumber) -> impl Iterator<Item = &StoredEvent> {
        let range = (Bound::Excluded(after), Bound::Unbounded);
        let older = self.has_older_behind(after).then(|| self.older.range(range));
        let chunks = older.into_iter().flatten().map(|(_, chunk)| chunk).chain([&self.newest]);
        chunks.flat_map(move |chunk| &chunk[count_through(chunk, after)..])
    }

    pub(crate) fn backlog(&self, after: EntryNumber) -> Backlog {
        let before = self.total_through(after);
        Backlog { events: self.total.events - before.events, bytes: self.total.bytes - before.bytes }
    }

    /// Returns the entry number of the first event after `after` that the client must acknowledge
    /// immediately.
    pub(super) fn first_atomic(&self, after: EntryNumber) -> Option<EntryNumber> {
        self.atomic.get_next(&after.next()).copied()
    }

    /// Removes the events up to and including `acknowledged`. An entry number beyond the latest event is
    /// invalid and is ignored.
    ///
    /// Returns whether any events were removed, and the entry numbers of those that required an immediate
    /// acknowledgment.
    pub(super) fn trim(&mut self, acknowledged: EntryNumber) -> (bool, Vec<EntryNumber>) {
        if acknowledged > self.last || acknowledged <= self.trimmed {
            return (false, Vec::new());
        }
        let before = self.trimmed;
        self.trimmed_total = self.total_through(acknowledged);
        self.trimmed = self.first_behind(acknowledged).map_or(self.last, |first| first.previous);
        while let Some(last) = self.older.get_min().map(|(last, _)| *last) {
            if last > acknowledged {
                drop_through(self.older.get_mut(&last).expect("the first key"), acknowledged);
                break;
            }
            self.older.remove(&last);
        }
        drop_through(&mut self.newest, acknowledged);
        let mut atomic = Vec::new();
        while let Some(index) = self.atomic.get_min().copied().filter(|index| *index <= acknowledged) {
            self.atomic.remove(&index);
            atomic.push(index);
        }
        (self.trimmed > before, atomic)
    }

    fn has_older_behind(&self, after: EntryNumber) -> bool {
        !self.older.is_empty() && self.newest.first().is_some_and(|first| after < first.previous)
    }

    fn first_behind(&self, after: EntryNumber) -> Option<&StoredEvent> {
        let chunk =
            if self.has_older_behind(after) { self.older.get_next(&after.next())?.1 } else { &self.newest };
        chunk.get(count_through(chunk, after))
    }

    fn total_through(&self, index: EntryNumber) -> Backlog {
        if index >= self.last {
            return self.total;
        }
        if index <= self.trimmed {
            return self.trimmed_total;
        }
        let next = self.first_behind(index).expect("the latest event is behind the index");
        Backlog { events: next.total.events - 1, bytes: next.total.bytes - next.content.size() }
    }
}

/// Returns the number of events in a chunk that are at or before `index`.
fn count_through(chunk: &[StoredEvent], index: EntryNumber) -> usize {
    // Most callers only want the latest event, so check for that first. A binary search would cause cache
    // misses.
    match chunk.last() {
        Some(last) if last.index <= index => chunk.len(),
        Some(last) if last.previous <= index => chunk.len() - 1,
        _ => chunk.partition_point(|stored| stored.index <= index),
    }
}

fn drop_through(chunk: &mut Chunk, index: EntryNumber) {
    let count = count_through(chunk, index);
    if count == 0 {
        return;
    }
    let events = Arc::make_mut(chunk);
    events.drain(..count);
    // Release the memory from a burst of events, so that idle sessions stay small.
    if events.is_empty() {
        events.shrink_to(SPARE_EVENTS);
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::InstanceId;
    use bytes::Bytes;
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::super::stored_event::{BODY_CHARGE, EVENT_CHARGE, PART_CHARGE};
    use super::*;

    /// Returns an event whose body is as long as its entry number.
    fn content(index: u64) -> Content {
        Content::single(InstanceId(1), 0, &Bytes::from(vec![0; index as usize]))
    }

    fn outbox() -> Outbox {
        let mut outbox = Outbox::default();
        for index in [3, 5, 9, 10] {
            outbox.push(EntryNumber(index), index == 5 || index == 10, content(index));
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
            outbox.trim(EntryNumber(trimmed));
            let expected = [(4, 2, 19), (9, 1, 10), (10, 0, 0), (99, 0, 0)];
            for (after, events, bodies) in expected.into_iter().filter(|(after, ..)| *after >= trimmed) {
                assert_eq!(
                    outbox.backlog(EntryNumber(after)),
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
            assert_eq!(outbox.trim(EntryNumber(impossible)), (false, Vec::new()));
        }
        assert_eq!(outbox.backlog(EntryNumber::ZERO), backlog(4, 27));
        assert_eq!(outbox.trim(EntryNumber(4)), (true, Vec::new()));
        assert_eq!(
            (outbox.trimmed(), outbox.first_atomic(EntryNumber::ZERO)),
            (EntryNumber(3), Some(EntryNumber(5)))
        );
        assert_eq!(outbox.trim(EntryNumber(4)), (false, Vec::new()));
        assert_eq!(outbox.trim(EntryNumber(10)), (true, vec![EntryNumber(5), EntryNumber(10)]));
        assert_eq!(
            (outbox.trimmed(), outbox.last(), outbox.first_atomic(EntryNumber::ZERO)),
            (EntryNumber(10), EntryNumber(10), None)
        );
    }

    fn assert_holds(outbox: &Outbox, indexes: &[u64]) {
        for after in 0..=outbox.last().0 + 1 {
            let expected: Vec<u64> = indexes.iter().copied().filter(|index| *index > after).collect();
            let found: Vec<u64> = outbox.behind(EntryNumber(after)).map(|stored| stored.index.0).collect();
            assert_eq!(found, expected, "after {after}");
            assert_eq!(
                outbox.backlog(EntryNumber(after)),
                backlog(expected.len() as u64, expected.iter().sum())
            );
        }
        let last = outbox.iter().fold(outbox.trimmed(), |previous, stored| {
            assert_eq!(stored.previous, previous);
            stored.index
        });
        assert_eq!(last, outbox.last());
    }

    #[test]
    fn an_outbox_of_many_chunks_equals_a_list_and_a_clone_keeps_its_events() {
        for seed in 0..20 {
            let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
            let mut outbox = Outbox::default();
            let mut indexes: Vec<u64> = Vec::new();
            for _ in 0..8 {
                let clone = (outbox.clone(), indexes.clone());
                for _ in 0..random.random_range(0..3 * CHUNK_EVENTS) {
                    let index = outbox.last().0 + random.random_range(1..3);
                    outbox.push(EntryNumber(index), false, content(index));
                    indexes.push(index);
                }
                let acknowledged = outbox.last().0.saturating_sub(random.random_range(0..12u64).pow(2));
                let drops = indexes.first().is_some_and(|first| *first <= acknowledged);
                indexes.retain(|index| *index > acknowledged);
                assert_eq!(outbox.trim(EntryNumber(acknowledged)).0, drops);
                assert_holds(&outbox, &indexes);
                assert_holds(&clone.0, &clone.1);
            }
        }
    }
}
