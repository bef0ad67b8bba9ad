//! Adds published events to the sessions' outboxes, and removes them once they are acknowledged.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::overview::ClientInfo;
use atomix_protocol::session::{Acknowledged, Overflow};
use atomix_protocol::{EntryNumber, Sequence, SessionId, Term};
use imbl::OrdMap;

use super::clients::client_info;
use super::fan_out::FanOut;
use super::outbox::Outbox;
use super::record::Record;
use super::stored_event::largest_size;
use super::{Backlog, Effect, Event, State, Table};
use crate::server::levels::EVENT_ROOM;
use crate::server::state_machine::Outboxes;

impl Table {
    /// Returns a session's events after the given entry number in order, except for those that were already
    /// acknowledged in the log and removed.
    pub fn events(
        &self,
        session: SessionId,
        after: EntryNumber,
    ) -> impl Iterator<Item = (EntryNumber, &Event)> + '_ {
        let events = self.outbox(session).into_iter().flat_map(move |outbox| outbox.behind(after));
        events.map(|stored| (stored.index, stored.event()))
    }

    pub(crate) fn outbox(&self, session: SessionId) -> Option<&Outbox> {
        self.state.sessions.get(&session).map(|record| &record.outbox)
    }

    /// Returns the number and size of the events that are stored for a session after the given entry number.
    ///
    /// The cost of this method doesn't depend on how many events it counts.
    #[must_use]
    pub fn backlog(&self, session: SessionId, after: EntryNumber) -> Backlog {
        let record = self.state.sessions.get(&session);
        record.map_or_else(Backlog::default, |record| record.outbox.backlog(after))
    }

    /// Returns the sessions that, according to the log, haven't acknowledged the events at `index`, sorted by
    /// ID.
    ///
    /// Only events that a response or a query is waiting for are considered.
    pub fn awaited(&self, index: EntryNumber) -> impl Iterator<Item = SessionId> + '_ {
        let range = (index, SessionId(0))..=(index, SessionId(u64::MAX));
        self.state.awaited.range(range).map(|(_, session)| *session)
    }

    /// Returns the entry number of a session's first stored event after `after` that the client must
    /// acknowledge immediately.
    #[must_use]
    pub fn first_atomic(&self, session: SessionId, after: EntryNumber) -> Option<EntryNumber> {
        self.state.sessions.get(&session)?.outbox.first_atomic(after)
    }

    /// Returns the sessions whose lifetimes aren't currently extended by keep-alives, judging by the log
    /// alone. The sessions are sorted by ID.
    ///
    /// Each of these sessions either was abandoned or hasn't acknowledged an event that requires an immediate
    /// acknowledgment. A new leader starts with this list.
    pub fn withheld(&self) -> impl Iterator<Item = SessionId> + '_ {
        let withheld =
            self.state.sessions.iter().filter(|(_, record)| {
                record.given_up || record.outbox.first_atomic(EntryNumber::ZERO).is_some()
            });
        withheld.map(|(session, _)| *session)
    }

    /// Moves the events that the current entry published into their recipients' outboxes (E1). Returns `true`
    /// if any session received events.
    ///
    /// Each session's events are stored as one item, in the order in which they were published, with a single
    /// copy of each distinct body.
    pub(super) fn fill_outboxes(&mut self, atomic: bool, effects: &mut Vec<Effect>) -> bool {
        if self.published.events.is_empty() {
            (self.published.atomic, self.published.holds_reply) = (false, false);
            return false;
        }
        let published = mem::take(&mut self.published);
        let fan_out = FanOut::new(published.events, |session| self.state.takes_events(session));
        let largest = largest_size(self.state.levels.of(EVENT_ROOM) > 0);
        let index = self.state.index;
        let mut any = false;
        for (session, content) in fan_out.by_session(largest) {
            let Some(record) = self.state.sessions.get_mut(&session).filter(|record| !record.given_up) else {
                continue;
            };
            if content.size() > largest {
                // These events don't fit in a frame. A client must never miss an event without noticing, so
                // abandon the session.
                self.state.give_up(session, effects);
                continue;
            }
            any = true;
            record.outbox.push(index, atomic, content);
            if atomic {
                self.state.awaited.insert((index, session));
            }
            effects.push(Effect::Published { session, atomic });
        }
        any
    }

    pub(super) fn apply_acknowledge(&mut self, list: &[Acknowledged], effects: &mut Vec<Effect>) {
        let mut sessions = 0;
        for Acknowledged { session, event, lowest_unanswered } in list {
            if self.state.acknowledge(*session, *event, *lowest_unanswered) {
                sessions += 1;
                // A busy client acknowledges responses in its commands, so this one is probably idle.
                if let Some(record) = self.state.sessions.get_mut(session) {
                    Arc::make_mut(&mut record.replies).release_capacity();
                }
            }
        }
        if sessions > 0 {
            effects.push(Effect::Trimmed { sessions });
        }
    }

    /// Abandons the session in an `Overflow` entry, unless the leader made that decision in a different term.
    pub(super) fn apply_overflow(&mut self, term: Term, overflow: Overflow, effects: &mut Vec<Effect>) {
        if overflow.decided_in == term && self.state.takes_events(overflow.session) {
            self.state.give_up(overflow.session, effects);
        }
    }
}

impl Outboxes for OrdMap<SessionId, Record> {
    fn backlog(&self, session: SessionId) -> Backlog {
        self.get(&session).map_or_else(Backlog::default, |record| record.outbox.backlog(EntryNumber::ZERO))
    }

    fn timeout(&self, session: SessionId) -> Option<Duration> {
        self.get(&session).map(Record::timeout)
    }

    fn client(&self, session: SessionId) -> Option<ClientInfo> {
        let record = self.get(&session)?;
        Some(client_info(session, &record.principal, record.description.as_deref()))
    }
}

impl State {
    fn takes_events(&self, session: SessionId) -> bool {
        self.sessions.get(&session).is_some_and(|record| !record.given_up)
    }

    /// Discards the responses and events that a client acknowledged (E2). Returns `true` if anything was
    /// discarded.
    pub(super) fn acknowledge(
        &mut self,
        session: SessionId,
        event: EntryNumber,
        lowest_unanswered: Sequence,
    ) -> bool {
        let Some(record) = self.sessions.get_mut(&session) else {
            return false;
        };
        let replies = record.trim(lowest_unanswered);
        let (events, atomic) = record.outbox.trim(event);
        self.stop_awaiting(session, &atomic);
        replies || events
    }

    /// Abandons a session, which discards its events and keeps it from receiving new ones.
    pub(super) fn give_up(&mut self, session: SessionId, effects: &mut Vec<Effect>) {
        let Some(record) = self.sessions.get_mut(&session) else {
            return;
        };
        record.given_up = true;
        let (_, atomic) = record.outbox.trim(record.outbox.last());
        self.stop_awaiting(session, &atomic);
        effects.push(Effect::GivenUp { session });
    }

    /// Stops waiting for a session to acknowledge the events at the given entry numbers.
    pub(super) fn stop_awaiting(&mut self, session: SessionId, atomic: &[EntryNumber]) {
        for index in atomic {
            self.awaited.remove(&(*index, session));
        }
    }
}
