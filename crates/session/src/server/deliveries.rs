//! The leader's record of which events were sent to clients and acknowledged.
//!
//! The record isn't replicated, and lasts for only one term.

use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::client::EventHeader;
use atomix_protocol::session::Acknowledged;
use atomix_protocol::{EntryNumber, Sequence, SessionId, limits};
use bytes::Bytes;

use crate::server::table::{Backlog, SessionInfo, StoredEvent, Table};

/// The maximum number of unacknowledged event frames on a connection. Additional frames wait, unless a
/// response depends on them.
const EVENTS_IN_FLIGHT: u64 = 256;
/// The limit on the total size of the unacknowledged events on a connection, in bytes. Once it is reached,
/// additional frames wait.
const BYTES_IN_FLIGHT: u64 = 1 << 20;
/// For large events, the byte limit grows to allow this many frames, up to [`LARGE_BYTES_IN_FLIGHT`].
///
/// If large events were sent one at a time, a watcher would fall behind a writer that has several large
/// values in flight.
const LARGE_EVENTS_IN_FLIGHT: u64 = 16;
const LARGE_BYTES_IN_FLIGHT: u64 = 16 << 20;
/// The leader logs a session's acknowledgments once they cover more than `limit / FOLD_PART`, where `limit`
/// is the session's limit on unacknowledged events.
const FOLD_PART: u64 = 4;
/// The leader also logs acknowledgments once they cover more than this many events across all sessions.
///
/// Otherwise, a thousand watchers could keep millions of acknowledged events in memory on every server.
const FOLD_EVENTS: u64 = 32_768;
/// The maximum number of sessions in one `Acknowledge` entry.
const FOLDED: usize = 4_096;

/// Tracks the events that are in flight to clients, and the acknowledgments that aren't in the log yet.
///
/// The events themselves are stored in the [`Table`], whose current state you pass to the methods. The
/// methods that deal with a single session take time that is only logarithmic in the number of sessions. In
/// contrast, [`Deliveries::fold`] and the methods that look for missing acknowledgments may visit many
/// sessions.
#[derive(Debug)]
pub struct Deliveries {
    /// The limit on each session's unacknowledged events. The leader abandons a session that exceeds it.
    max: Backlog,
    /// The sessions that contacted this leader during the current term.
    sessions: BTreeMap<SessionId, Delivery>,
    /// The sessions for which the table still stores events or responses that the client already
    /// acknowledged. The set may also contain sessions for which that is no longer true.
    untrimmed: BTreeSet<SessionId>,
    /// The sessions in `untrimmed` that may have acknowledged enough events to justify a log entry.
    worth_logging: BTreeSet<SessionId>,
    /// The approximate number of events that all sessions have acknowledged since the last `Acknowledge`
    /// entry.
    unfolded: u64,
    /// The last session in the previous `Acknowledge` entry, if that entry was full. The next entry continues
    /// from here, so that no session is starved.
    last_folded: SessionId,
}

/// The leader's delivery state for one session.
#[derive(Debug, Default)]
struct Delivery {
    /// The entry number of the last acknowledged event. Never beyond the session's last event.
    acknowledged: EntryNumber,
    /// The lowest sequence number for which the client hasn't received a response. This is at most one more
    /// than the last applied sequence number.
    lowest_unanswered: Sequence,
    link: Option<LinkCursor>,
}

/// How far the leader has gotten in sending events on a session's current connection.
#[derive(Clone, Copy, Debug)]
struct LinkCursor {
    /// The entry number of the last event that was sent, or initially the last event that the client had when
    /// it attached.
    sent: EntryNumber,
    /// The applied number when the connection was attached. Events up to this entry number may already have
    /// been sent on a previous connection.
    since: EntryNumber,
}

/// The events of one log entry, ready to be sent to a session as a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventFrame {
    /// The header of the frame.
    pub header: EventHeader,
    /// The concatenated bodies of the events.
    pub bodies: Bytes,
    /// Whether the events were published before the session's current connection was attached, in which case
    /// the client may already have received them.
    pub again: bool,
}

impl Deliveries {
    /// Creates an empty record, which is the state of a server that isn't the leader.
    ///
    /// A session whose unacknowledged events exceed `max` is considered to be
    /// [`overflowing`](Self::overflowing).
    #[must_use]
    pub fn new(max: Backlog) -> Self {
        Deliveries {
            max,
            sessions: BTreeMap::new(),
            untrimmed: BTreeSet::new(),
            worth_logging: BTreeSet::new(),
            unfolded: 0,
            last_folded: SessionId(0),
        }
    }

    /// Clears the record. Call this when the server stops being the leader.
    pub fn deposed(&mut self) {
        *self = Deliveries::new(self.max);
    }

    /// Records that a session has a new connection, and that its client has received the events up to
    /// `last_event`.
    ///
    /// Later events are sent on the new connection. Returns `true` if `last_event` acknowledges events that
    /// weren't acknowledged before.
    pub fn attached(&mut self, table: &Table, session: SessionId, last_event: EntryNumber) -> bool {
        let Some(info) = table.session(session) else {
            return false;
        };
        let acknowledges_more = self.acknowledged(table, session, last_event, None);
        let delivery = self.sessions.entry(session).or_default();
        // Don't trust a client that claims to have an event that was never published. Send it everything that
        // it hasn't acknowledged instead.
        let sent = if last_event <= info.event_index { last_event } else { delivery.acknowledged };
        delivery.link = Some(LinkCursor { sent, since: table.applied_number() });
        acknowledges_more
    }

    /// Records that a session no longer has a connection.
    pub fn detached(&mut self, session: SessionId) {
        if let Some(delivery) = self.sessions.get_mut(&session) {
            delivery.link = None;
        }
    }

    /// Removes a session that was ended by an applied log entry.
    pub fn ended(&mut self, session: SessionId) {
        self.sessions.remove(&session);
        self.untrimmed.remove(&session);
        self.worth_logging.remove(&session);
    }

    /// Records an acknowledgment that isn't in the log yet.
    ///
    /// The acknowledgment covers the events up to and including `event`. If `lowest_unanswered` is given, it
    /// also covers the responses to all commands with a lower sequence number. Values that are impossible
    /// according to the table are ignored.
    ///
    /// Returns `true` if this acknowledges events that weren't acknowledged before.
    pub fn acknowledged(
        &mut self,
        table: &Table,
        session: SessionId,
        event: EntryNumber,
        lowest_unanswered: Option<Sequence>,
    ) -> bool {
        let Some(info) = table.session(session) else {
            return false;
        };
        let delivery = self.sessions.entry(session).or_default();
        let lowest = lowest_unanswered.unwrap_or_default().min(info.last_sequence.next());
        delivery.lowest_unanswered = delivery.lowest_unanswered.max(lowest);
        let acknowledges_more = event > delivery.acknowledged && event <= info.event_index;
        if acknowledges_more {
            let before = table.backlog(session, delivery.acknowledged);
            self.unfolded += before.events - table.backlog(session, event).events;
            delivery.acknowledged = event;
        }
        let untrimmed = untrimmed(table, session, delivery.acknowledged);
        if untrimmed.events > 0 || delivery.has_replies(&info) {
            self.untrimmed.insert(session);
        }
        if is_worth_logging(untrimmed, self.max) {
            self.worth_logging.insert(session);
        }
        acknowledges_more
    }

    /// Returns the entry number of the last event that a session acknowledged directly to this leader in the
    /// current term, or zero if there is none.
    #[must_use]
    pub fn last_acknowledged(&self, session: SessionId) -> EntryNumber {
        self.sessions.get(&session).map_or(EntryNumber::ZERO, |delivery| delivery.acknowledged)
    }

    /// Returns the events to send on a session's connection now, in order, and marks them as sent.
    ///
    /// All events up to and including `at_least` are returned, because a response that depends on them is
    /// about to be sent. Later events are subject to the limits on events and bytes in flight, and the next
    /// acknowledgment allows more of them to be sent.
    // Implements E5 of protocol/events.md.
    pub fn send(&mut self, table: &Table, session: SessionId, at_least: EntryNumber) -> Vec<EventFrame> {
        let Some(delivery) = self.sessions.get_mut(&session) else {
            return Vec::new();
        };
        let Some(link) = &mut delivery.link else {
            return Vec::new();
        };
        let Some(outbox) = table.outbox(session).filter(|outbox| outbox.last() > link.sent) else {
            return Vec::new();
        };
        let left = outbox.backlog(delivery.acknowledged);
        let unsent = outbox.backlog(link.sent);
        // The events in flight are those that were sent but not acknowledged.
        let mut in_flight = Backlog {
            events: left.events.saturating_sub(unsent.events),
            bytes: left.bytes.saturating_sub(unsent.bytes),
        };
        let mut frames = Vec::new();
        for event in outbox.behind(link.sent) {
            let index = event.index;
            let size = event.content.size();
            let room = (LARGE_EVENTS_IN_FLIGHT * size).clamp(BYTES_IN_FLIGHT, LARGE_BYTES_IN_FLIGHT);
            let full = in_flight.events >= EVENTS_IN_FLIGHT || in_flight.bytes >= room;
            if full && index > at_least {
                break;
            }
            in_flight.events += 1;
            in_flight.bytes += size;
            link.sent = index;
            frames.push(EventFrame::of(event, index <= link.since));
        }
        frames
    }

    /// Returns `true` if a session has too many unacknowledged events and hasn't been abandoned yet.
    #[must_use]
    // Implements E3 of protocol/events.md.
    pub fn overflowing(&self, table: &Table, session: SessionId) -> bool {
        let (backlog, max) = match self.sessions.get(&session) {
            Some(delivery) => (table.backlog(session, delivery.acknowledged), self.max),
            // The session hasn't contacted this leader yet, and may have sent acknowledgments that the
            // previous leader never logged. Allow 50% more to account for those.
            None => {
                let Backlog { events, bytes } = self.max;
                let max = Backlog { events: events + events / 2, bytes: bytes + bytes / 2 };
                (table.backlog(session, EntryNumber::ZERO), max)
            }
        };
        backlog.events > max.events || backlog.bytes > max.bytes
    }

    /// Returns `true` if enough acknowledgments have accumulated to be worth writing to the log in an
    /// `Acknowledge` entry.
    pub fn wants_fold(&mut self, table: &Table) -> bool {
        if self.unfolded > FOLD_EVENTS {
            return true;
        }
        while let Some(session) = self.worth_logging.first().copied() {
            if is_worth_logging(untrimmed(table, session, self.last_acknowledged(session)), self.max) {
                return true;
            }
            self.worth_logging.remove(&session);
        }
        false
    }

    /// Returns the acknowledgments to write to the log in an `Acknowledge` entry.
    ///
    /// The result covers a limited number of sessions. Sessions that have acknowledged enough to justify an
    /// entry come first, and the others take turns.
    pub fn fold(&mut self, table: &Table) -> Vec<Acknowledged> {
        let mut list = Vec::new();
        let mut done = Vec::new();
        let rotation =
            self.untrimmed.range(self.last_folded..).chain(self.untrimmed.range(..self.last_folded));
        let rest = rotation.filter(|session| !self.worth_logging.contains(session));
        for session in self.worth_logging.iter().chain(rest) {
            if list.len() >= FOLDED {
                break;
            }
            match self.sessions.get(session).and_then(|delivery| delivery.to_trim(table, *session)) {
                Some(acknowledged) => list.push(acknowledged),
                None => done.push(*session),
            }
        }
        for session in done {
            self.untrimmed.remove(&session);
            self.worth_logging.remove(&session);
        }
        // If the entry is full, some sessions have to wait for the next entry, so don't reset the count of
        // unlogged acknowledgments to zero. Halve it instead. If it were left unchanged, it would never fall
        // while busy sessions keep filling every entry.
        (self.unfolded, self.last_folded) = match list.get(FOLDED - 1) {
            Some(last) => (self.unfolded / 2, last.session),
            None => (0, SessionId(0)),
        };
        list
    }

    /// Returns `true` if the response to the command at `index` must wait because a client hasn't
    /// acknowledged that command's events yet.
    #[must_use]
    // Implements E6 of protocol/events.md.
    pub fn is_held(&self, table: &Table, index: EntryNumber) -> bool {
        self.holding(table, index).next().is_some()
    }

    /// Returns the sessions whose acknowledgments the response to the command at `index` is waiting for.
    pub fn holding<'a>(
        &'a self,
        table: &'a Table,
        index: EntryNumber,
    ) -> impl Iterator<Item = SessionId> + 'a {
        table.awaited(index).filter(move |session| self.last_acknowledged(*session) < index)
    }

    /// Returns the entry number of the session's first unacknowledged event that requires an immediate
    /// acknowledgment.
    ///
    /// Until the session acknowledges that event, its keep-alives don't extend its lifetime.
    #[must_use]
    pub fn first_atomic(&self, table: &Table, session: SessionId) -> Option<EntryNumber> {
        table.first_atomic(session, self.last_acknowledged(session))
    }
}

impl Delivery {
    /// Returns `true` if the table still stores responses that the client has already received.
    fn has_replies(&self, info: &SessionInfo) -> bool {
        // The stored responses are always those of the most recent commands.
        let kept_from = info.last_sequence.next().since(Sequence(info.replies as u64));
        info.replies > 0 && self.lowest_unanswered.0 > kept_from
    }

    fn to_trim(&self, table: &Table, session: SessionId) -> Option<Acknowledged> {
        let info = table.session(session)?;
        let any = untrimmed(table, session, self.acknowledged).events > 0 || self.has_replies(&info);
        let event = self.acknowledged;
        let lowest_unanswered = self.lowest_unanswered;
        any.then_some(Acknowledged { session, event, lowest_unanswered })
    }
}

impl EventFrame {
    fn of(event: &StoredEvent, again: bool) -> Self {
        let length = |body: &Bytes| u32::try_from(body.len()).expect("events fit into frames");
        let header = EventHeader {
            index: event.index,
            previous: event.previous,
            atomic: event.atomic,
            bodies: event.content.bodies().iter().map(length).collect(),
            parts: event.content.parts().to_vec(),
        };
        let bodies = match event.content.bodies() {
            // Avoid a copy if there is only one body.
            [body] => body.clone(),
            bodies => bodies.concat().into(),
        };
        EventFrame { header, bodies, again }
    }
}

/// Returns the number and size of a session's events that were acknowledged, but are still in its outbox.
fn untrimmed(table: &Table, session: SessionId, acknowledged: EntryNumber) -> Backlog {
    let Some(outbox) = table.outbox(session) else { return Backlog::default() };
    let all = outbox.backlog(EntryNumber::ZERO);
    let left = outbox.backlog(acknowledged);
    Backlog { events: all.events - left.events, bytes: all.bytes - left.bytes }
}

fn is_worth_logging(untrimmed: Backlog, max: Backlog) -> bool {
    // Don't let a higher `max` raise the threshold above its default. Until acknowledged events are removed,
    // they take up the space that is available for optional events, and that space doesn't grow with `max`.
    untrimmed.events > max.events.min(limits::OUTBOX_EVENTS) / FOLD_PART
        || untrimmed.bytes > max.bytes.min(limits::OUTBOX_BYTES) / FOLD_PART
}
