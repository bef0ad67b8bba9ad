//! The snapshot format of the session table and the state machine.
//!
//! A snapshot is a list of parts, each laid out as
//! `name length u8 | name | version u16 LE | length u64 LE | bytes`:
//!
//! | Part | Version | Contents |
//! |---|---|---|
//! | `sessions` | 2, or 3 with the [mark](atomix_protocol::mark) | A [`Head`], followed by the [`BodyImage`]s and then the [`SessionImage`]s, each in ascending order. |
//! | `leaderships` | 1 | The list of [`Leadership`]s in ascending order. Omitted if the list is empty. |
//! | `clients` | 1 | The times of log entries, and the client descriptions sorted by session. Omitted until the `(clients)` feature is enabled. |
//! | `machine` | 1 | The state machine's snapshot, which extends to the trailer. |
//!
//! All parts except `machine` are encoded with postcard. The state machine writes its state as a stream, so
//! the length isn't known in advance. The header of the last part therefore has the length
//! [`TO_THE_TRAILER`], and the snapshot ends with a *trailer* that contains the real length as `u64 LE`.
//!
//! Equal states always produce identical bytes. An event body that several outboxes share is only written
//! once, and is shared again when the snapshot is restored.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

use atomix_protocol::client::Leadership;
use atomix_protocol::feature::Feature;
use atomix_protocol::{ClusterTime, EntryNumber, InstanceId, Sequence, SessionId, codec};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::leaderships::Leaderships;
use super::outbox::Outbox;
use super::parts::{
    LastPart, Parts, TRAILER_BYTES, begin_part, check_trailer, truncated, write_optional_part,
};
use super::record::Record;
use super::replies::KeptReply;
use super::skips::Skips;
use super::stored_event::{Content, Draft, StoredEvent, largest_size};
use super::{State, Table};
use crate::server::levels::KindLevel;
use crate::server::state_machine::{RestoreError, SnapshotSource, StateMachine};
use crate::server::timers::Timers;

pub(super) const SESSIONS: (&str, u16) = ("sessions", 2);
/// The same format as `SESSIONS`, but with a version number that releases older than 0.1.3 reject (M13).
const MARKED_SESSIONS: (&str, u16) = ("sessions", 3);
pub(super) const LEADERSHIPS: (&str, u16) = ("leaderships", 1);
const CLIENTS: (&str, u16) = ("clients", 1);
const MACHINE: (&str, u16) = ("machine", 1);
/// The placeholder for the length of the last part, which extends to the trailer.
const TO_THE_TRAILER: u64 = u64::MAX;

/// The start of the `sessions` part, which includes the number of event bodies and sessions that follow.
#[derive(Serialize, Deserialize)]
struct Head {
    index: EntryNumber,
    time: ClusterTime,
    timers: Timers,
    levels: Vec<(String, u16)>,
    cleaning: Vec<(EntryNumber, SessionId)>,
    bodies: u64,
    sessions: u64,
}

/// An event body as it is stored in a snapshot.
#[derive(Serialize, Deserialize)]
struct BodyImage {
    /// The entry number at which the body was published.
    index: EntryNumber,
    /// The number that distinguishes this body from the others at the same index.
    number: u32,
    body: Bytes,
}

#[derive(Serialize, Deserialize)]
struct SessionImage {
    session: SessionId,
    /// The session's record. Its outbox and responses aren't serialized with it, but in the following fields.
    record: Record,
    /// The entry number of the last event that was removed from the outbox.
    trimmed: EntryNumber,
    /// The events that are still in the outbox.
    events: Vec<EventImage>,
    /// The responses to the most recent commands, ending with `last_sequence`.
    replies: Vec<KeptReply>,
}

#[derive(Serialize, Deserialize)]
struct EventImage {
    index: EntryNumber,
    atomic: bool,
    /// The `BodyImage::number` of each body that the events use.
    bodies: Vec<u32>,
    parts: Vec<(InstanceId, u32)>,
}

/// The event bodies that were read from a snapshot, keyed by index and number. The flag records whether any
/// event refers to the body.
type Bodies = BTreeMap<(EntryNumber, u32), (Bytes, bool)>;

/// Session state that was read from a snapshot, but isn't in use yet.
#[derive(Debug, Default)]
pub struct Restored(State);

impl Restored {
    /// Reads a whole snapshot, restoring the state machine's part into `machine` and returning the session
    /// state.
    ///
    /// # Errors
    /// Returns an error if the bytes aren't a valid snapshot. The state of `machine` is then unspecified.
    pub fn read(snapshot: &Bytes, machine: &mut dyn StateMachine) -> Result<Self, RestoreError> {
        let (restored, of_machine) = Self::split(snapshot)?;
        machine.restore(of_machine)?;
        Ok(restored)
    }

    /// Like [`Restored::read`], but streams a snapshot of `size` bytes, so that it doesn't have to be in
    /// memory.
    #[doc(hidden)]
    pub fn read_from(
        snapshot: &mut dyn Read,
        size: u64,
        machine: &mut dyn StateMachine,
    ) -> Result<Self, RestoreError> {
        let mut input = snapshot.take(size);
        let restored = Self::read_sessions(&mut input)?;
        let mut part = LastPart::new(input)?;
        machine.restore_from(&mut part)?;
        part.finish().map(|()| restored)
    }

    /// Decodes the session state of a snapshot, and returns it along with the state machine's part, which
    /// isn't decoded.
    ///
    /// # Errors
    /// Returns an error if the bytes aren't a valid snapshot.
    #[doc(hidden)]
    pub fn split(snapshot: &Bytes) -> Result<(Self, Bytes), RestoreError> {
        let mut rest = &snapshot[..];
        let restored = Self::read_sessions(&mut rest)?;
        let (of_machine, trailer) = rest.split_last_chunk().ok_or_else(truncated)?;
        check_trailer(*trailer, of_machine.len() as u64)?;
        Ok((restored, snapshot.slice_ref(of_machine)))
    }

    /// Reads a snapshot of `size` bytes up to the state machine's part, and returns the byte range of that
    /// part along with the number of the snapshot's last entry.
    ///
    /// # Errors
    /// Returns an error if the bytes aren't a valid snapshot.
    #[doc(hidden)]
    pub fn find_machine(
        snapshot: &mut dyn Read,
        size: u64,
    ) -> Result<(std::ops::Range<u64>, EntryNumber), RestoreError> {
        let mut input = snapshot.take(size);
        let Restored(state) = Self::read_sessions(&mut input)?;
        Ok((size - input.limit()..size.checked_sub(TRAILER_BYTES).ok_or_else(truncated)?, state.index))
    }

    /// Reads everything that comes before the contents of the state machine's part.
    fn read_sessions(input: &mut dyn Read) -> Result<Self, RestoreError> {
        let mut parts = Parts::new(input)?;
        let first = if parts.is_next(MARKED_SESSIONS) { MARKED_SESSIONS } else { SESSIONS };
        let sessions = parts.take(first)?;
        let leaderships = parts.take_optional(LEADERSHIPS)?;
        let clients = parts.take_optional(CLIENTS)?;
        if parts.length_of(MACHINE)? != TO_THE_TRAILER {
            return Err(malformed("the last part has a length"));
        }

        let mut state = State::read(sessions)?;
        // The `MARKED_SESSIONS` version is valid only if `Feature::Mark` is enabled. The reverse isn't
        // required, because an older release may have applied the entry that enables the feature and then
        // written a snapshot with the old version.
        if first == MARKED_SESSIONS && state.levels.of(Feature::Mark.name()) == 0 {
            return Err(malformed(
                "the session data uses a format version that requires a feature that isn't enabled",
            ));
        }
        if let Some(bytes) = leaderships {
            state.leaderships = codec::from_bytes::<Vec<Leadership>>(&bytes)
                .ok()
                .and_then(|list| Leaderships::read(list, state.index))
                .ok_or_else(|| malformed("the list of leaderships is malformed"))?;
        }
        if let Some(bytes) = clients {
            state.read_clients(&bytes).ok_or_else(|| malformed("the list of clients is malformed"))?;
        }
        Ok(Restored(state))
    }
}

struct Source {
    state: State,
    machine: Box<dyn SnapshotSource>,
}

impl Table {
    /// Returns a snapshot of the table and the state machine.
    #[must_use]
    // Implements M4 of protocol/state-machines.md.
    pub fn snapshot(&self, machine: &dyn StateMachine) -> Box<dyn SnapshotSource> {
        Box::new(Source { state: self.state.clone(), machine: machine.snapshot() })
    }

    /// Replaces the contents of the table and the state machine with those of a snapshot.
    ///
    /// # Errors
    /// Returns an error if the bytes aren't a valid snapshot. The contents of both are then unspecified.
    pub fn restore(&mut self, snapshot: &Bytes, machine: &mut dyn StateMachine) -> Result<(), RestoreError> {
        self.replace(Restored::read(snapshot, machine)?);
        Ok(())
    }

    /// Replaces the table's state with a restored one, and returns the previous state.
    ///
    /// Dropping the previous state can take a while, so the caller may want to do that on another thread.
    pub fn replace(&mut self, restored: Restored) -> Restored {
        Restored(core::mem::replace(&mut self.state, restored.0))
    }

    /// Returns a hash of the table's replicated state, for use in consistency checks.
    ///
    /// Servers that applied the same entries have the same hash. This method encodes the table's whole state
    /// in memory.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let mut bytes = Vec::new();
        self.state.write(&mut bytes).expect("encoding into memory can't fail");
        bytes.extend_from_slice(&self.state.leaderships_part());
        bytes.extend_from_slice(&self.state.clients_part());
        // Use FNV-1a, which is the same on all platforms and is good enough to detect accidental differences.
        let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        bytes.iter().fold(0xcbf2_9ce4_8422_2325, mix)
    }
}

impl SnapshotSource for Source {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        // Encode the sessions twice, the first time only to get their length. Buffering the encoded bytes
        // instead could almost double the memory usage.
        let mut length = CountingWriter { out: &mut io::sink(), count: 0 };
        self.state.write(&mut length)?;
        let is_marked = self.state.levels.of(Feature::Mark.name()) > 0;
        begin_part(out, if is_marked { MARKED_SESSIONS } else { SESSIONS }, length.count)?;
        self.state.write(out)?;
        write_optional_part(out, LEADERSHIPS, &self.state.leaderships_part())?;
        write_optional_part(out, CLIENTS, &self.state.clients_part())?;
        begin_part(out, MACHINE, TO_THE_TRAILER)?;
        let mut counted = CountingWriter { out, count: 0 };
        self.machine.write_to(&mut counted)?;
        let length = counted.count;
        out.write_all(&length.to_le_bytes())
    }
}

fn take_value<T: DeserializeOwned>(rest: &mut Bytes, problem: &str) -> Result<T, RestoreError> {
    let (value, left) = codec::take_from_bytes(rest).map_err(|_| malformed(problem))?;
    *rest = left;
    Ok(value)
}

fn malformed(what: &str) -> RestoreError {
    RestoreError(what.into())
}

impl State {
    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let bodies = self.bodies();
        let head = Head {
            index: self.index,
            time: self.time,
            timers: self.timers.clone(),
            levels: self.levels.iter().map(|(kind, level)| (kind.to_owned(), level)).collect(),
            cleaning: self.cleaning.iter().map(|(index, session)| (*index, *session)).collect(),
            bodies: bodies.len() as u64,
            sessions: self.sessions.len() as u64,
        };
        out.write_all(&codec::to_bytes(&head))?;
        for ((index, number), body) in bodies {
            out.write_all(&codec::to_bytes(&BodyImage { index, number, body: body.clone() }))?;
        }
        for (session, record) in &self.sessions {
            out.write_all(&codec::to_bytes(&SessionImage::of(*session, record)))?;
        }
        Ok(())
    }

    /// Encodes the `leaderships` part. The part is empty if there are no leaderships, so that older servers
    /// can read the snapshot.
    fn leaderships_part(&self) -> Bytes {
        let list: Vec<Leadership> = self.leaderships.iter().collect();
        if list.is_empty() { Bytes::new() } else { codec::to_bytes(&list) }
    }

    /// Returns the distinct event bodies in all outboxes, keyed by index and number. A shared body has the
    /// same number in every outbox.
    fn bodies(&self) -> BTreeMap<(EntryNumber, u32), &Bytes> {
        let events = self.sessions.iter().flat_map(|(_, record)| record.outbox.iter());
        let bodies = events.flat_map(|stored| {
            let numbers = stored.content.numbers().iter().map(|number| (stored.index, *number));
            numbers.zip(stored.content.bodies())
        });
        bodies.collect()
    }

    fn read(mut rest: Bytes) -> Result<State, RestoreError> {
        let head: Head = take_value(&mut rest, "the head of the sessions is malformed")?;
        let mut state = State { index: head.index, time: head.time, timers: head.timers, ..State::default() };
        let mut bodies = Bodies::new();
        for _ in 0..head.bodies {
            let image: BodyImage = take_value(&mut rest, "an event body is malformed")?;
            let key = (image.index, image.number);
            if bodies.last_key_value().is_some_and(|(last, _)| *last >= key) {
                return Err(malformed("event bodies are out of order"));
            }
            bodies.insert(key, (image.body, false));
        }
        for _ in 0..head.sessions {
            state.read_session(take_value(&mut rest, "a session is malformed")?, &mut bodies)?;
        }
        if !rest.is_empty() || bodies.values().any(|(_, used)| !used) {
            return Err(malformed(
                "the snapshot contains bytes or event bodies that don't belong to any session",
            ));
        }
        state.read_lists(head.levels, head.cleaning)?;
        state.skips = Skips::read(&state.levels).ok_or_else(|| malformed("the skips are out of order"))?;
        state.log_index = state.skips.index_of(state.index);
        Ok(state)
    }

    fn read_session(&mut self, image: SessionImage, bodies: &mut Bodies) -> Result<(), RestoreError> {
        let session = image.session;
        let ascending = self.sessions.get_max().is_none_or(|(last, _)| *last < session);
        if !ascending || session.0 > self.index.0 {
            return Err(malformed("sessions are out of order"));
        }
        if self.by_client.insert(image.record.client, session).is_some() {
            return Err(malformed("a client has two sessions"));
        }
        let record = image.into_record(bodies)?;
        self.count_session(&record.principal);
        let trimmed = record.outbox.trimmed();
        let has_future_event = record.outbox.last() > self.index;
        let has_event_before_opening = trimmed > EntryNumber::ZERO && trimmed.0 < session.0;
        if has_future_event || has_event_before_opening {
            return Err(malformed("a session has impossible events"));
        }
        let atomic = record.outbox.iter().filter(|stored| stored.atomic);
        self.awaited.extend(atomic.map(|stored| (stored.index, session)));
        self.sessions.insert(session, record);
        Ok(())
    }

    fn read_lists(
        &mut self,
        levels: Vec<(String, u16)>,
        cleaning: Vec<(EntryNumber, SessionId)>,
    ) -> Result<(), RestoreError> {
        let over = |(ended_at, session): &(EntryNumber, SessionId)| {
            *ended_at <= self.index && session.0 < ended_at.0 && !self.sessions.contains_key(session)
        };
        if !cleaning.is_sorted_by(|a, b| a.0 < b.0) || !cleaning.iter().all(over) {
            return Err(malformed("the list of pending clean-ups is inconsistent"));
        }
        if !levels.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(malformed("levels are out of order"));
        }
        self.cleaning = cleaning.into_iter().collect();
        self.levels = levels.into_iter().map(|(kind, level)| KindLevel { kind, level }).collect();
        Ok(())
    }
}

impl SessionImage {
    fn of(session: SessionId, record: &Record) -> Self {
        SessionImage {
            session,
            record: record.clone(),
            trimmed: record.outbox.trimmed(),
            events: record.outbox.iter().map(EventImage::of).collect(),
            replies: record.replies.iter().cloned().collect(),
        }
    }

    fn into_record(self, bodies: &mut Bodies) -> Result<Record, RestoreError> {
        let kept = self.replies.len() as u64;
        let lowest = self.record.lowest_unanswered;
        let next = self.record.last_sequence.next();
        let first = next.since(Sequence(kept));
        let is_lowest_possible = Sequence(1) <= lowest && lowest <= next;
        let keeps_answered_replies = kept > 0 && first < lowest.0;
        if !is_lowest_possible || keeps_answered_replies {
            return Err(malformed("the sequences of a session are inconsistent"));
        }
        if self.record.given_up && !self.events.is_empty() {
            return Err(malformed("a session that was given up has events"));
        }
        let mut outbox = Outbox::after(self.trimmed);
        for image in self.events {
            if image.index <= outbox.last() || image.index.0 < self.session.0 {
                return Err(malformed("events are out of order"));
            }
            outbox.push(image.index, image.atomic, image.content(bodies)?);
        }
        Ok(Record { outbox, replies: Arc::new(self.replies.into()), ..self.record })
    }
}

impl EventImage {
    fn of(stored: &StoredEvent) -> Self {
        let StoredEvent { index, atomic, ref content, .. } = *stored;
        EventImage { index, atomic, bodies: content.numbers().to_vec(), parts: content.parts().to_vec() }
    }

    /// Rebuilds the events from the snapshot's shared bodies. `self.bodies` must list each body once, in the
    /// order in which `self.parts` first uses them.
    fn content(&self, bodies: &mut Bodies) -> Result<Content, RestoreError> {
        // Use the larger of the two size limits, which is valid whether or not `(event room)` is enabled.
        let mut draft = Draft::new(largest_size(true));
        let mut seen = 0;
        for (instance, place) in &self.parts {
            let number = usize::try_from(*place).ok().and_then(|place| self.bodies.get(place));
            let number = *number.ok_or_else(|| malformed("an event has no body"))?;
            let (body, used) = bodies
                .get_mut(&(self.index, number))
                .ok_or_else(|| malformed("an event refers to a missing body"))?;
            *used = true;
            let drafted_place = draft.add(*instance, number, body);
            if drafted_place != *place || *place > seen {
                return Err(malformed("the bodies of an event are out of order"));
            }
            seen = seen.max(*place + 1);
        }
        if self.parts.is_empty() || seen as usize != self.bodies.len() || !draft.fits() {
            return Err(malformed("an event is malformed"));
        }
        Ok(draft.finish())
    }
}

/// A writer that counts the bytes that it forwards.
struct CountingWriter<'a> {
    out: &'a mut dyn Write,
    count: u64,
}

impl Write for CountingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.count += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
