//! Events between the leader and its clients. Each client must get them once, in order and without gaps, and
//! before later results.

use std::collections::BTreeMap;

use atomix_protocol::client::{ClientResponse, ReplyHeader};
use atomix_protocol::session::{Overflow, SessionEntry};
use atomix_protocol::{EntryKind, Index, InstanceId, Sequence, SessionId};
use atomix_session::table::{Backlog, Effect};
use bytes::Bytes;

use super::World;

/// A session with more unacknowledged events is given up. Clients acknowledge after 64 events or 64 KiB.
pub(super) const OUTBOX: Backlog = Backlog { events: 100, bytes: 160 << 10 };
/// Interval in milliseconds between two checks of the leader for acknowledgements to log.
const LOOK: u64 = 20;

/// An event for one instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PublishedEvent {
    index: Index,
    instance: InstanceId,
    body: Bytes,
}

/// A reply that waits for acknowledgements.
pub(super) struct Held {
    session: SessionId,
    header: ReplyHeader,
    body: Bytes,
}

/// Events published to each session.
pub(super) type Published = BTreeMap<SessionId, Vec<PublishedEvent>>;

impl World {
    // --- the leader ---

    /// Notes an entry that was applied for the first time on any server.
    pub(super) fn note_published(&mut self, effect: &Effect) {
        if let Effect::Published { session, .. } = effect {
            let table = &self.servers[self.leader].table;
            let now = table.applied().0;
            let (index, event) = table.events(*session, now.previous()).next().expect("it was published");
            assert_eq!(index, now);
            let of = self.published.entry(*session).or_default();
            for (instance, body) in &event.parts {
                let body = event.bodies[*body as usize].clone();
                of.push(PublishedEvent { index, instance: *instance, body });
            }
        }
    }

    /// Updates whether a session's contacts count.
    pub(super) fn judge_contacts(&mut self) {
        let now = self.servers[self.leader].now(self.real);
        let of = &mut self.servers[self.leader];
        for (session, _) in of.table.sessions() {
            let given_up = of.table.session(session).is_some_and(|info| info.given_up);
            if given_up {
                of.liveness.withhold(now, session);
            } else {
                let first = of.deliveries.first_atomic(&of.table, session);
                of.liveness.await_events(now, session, first, of.table.applied().0);
            }
        }
    }

    /// Sends events, releases held replies, and handles full outboxes.
    pub(super) fn lead_events(&mut self) {
        self.judge_contacts();
        let sessions: Vec<_> =
            self.servers[self.leader].table.sessions().map(|(session, _)| session).collect();
        for session in &sessions {
            self.send_events(*session, Index::ZERO);
        }
        for held in std::mem::take(&mut self.servers[self.leader].held) {
            if self.is_held(held.header.index) {
                self.servers[self.leader].held.push(held);
            } else {
                self.let_go(held);
            }
        }
        if !self.real.is_multiple_of(LOOK) {
            return;
        }
        for session in sessions {
            let of = &self.servers[self.leader];
            if of.deliveries.overflowing(&of.table, session)
                && !of.table.session(session).expect("open").given_up
            {
                let overflow = Overflow { session, decided_in: self.term };
                self.append(EntryKind::Session, SessionEntry::Overflow(overflow).encode());
            }
        }
        let of = &mut self.servers[self.leader];
        let due = of.deliveries.wants_fold(&of.table) || self.real.is_multiple_of(10 * LOOK);
        let said = if due { of.deliveries.fold(&of.table) } else { Vec::new() };
        if !said.is_empty() {
            self.coverage.folded += 1;
            self.append(EntryKind::Session, SessionEntry::Acknowledge(said).encode());
        }
    }

    pub(super) fn attach_events(&mut self, session: SessionId, last_event: Index) {
        // A server may send more than necessary.
        let repeat = self.faults.cuts > 0 && self.below(4) == 0;
        let from = if repeat { Index(self.below(last_event.0 + 1)) } else { last_event };
        let of = &mut self.servers[self.leader];
        of.deliveries.attached(&of.table, session, from);
    }

    pub(super) fn acknowledged(&mut self, session: SessionId, event: Index, lowest: Option<Sequence>) {
        let of = &mut self.servers[self.leader];
        of.deliveries.acknowledged(&of.table, session, event, lowest);
    }

    /// Sends the events through `at_least`, however many are in flight.
    fn send_events(&mut self, session: SessionId, at_least: Index) {
        let of = &mut self.servers[self.leader];
        for frame in of.deliveries.send(&of.table, session, at_least) {
            self.coverage.events_resent += u64::from(frame.again);
            let response = ClientResponse::Event(frame.header, frame.bodies);
            self.send_to_session(session, &response);
            if self.faults.cuts > 0 && self.below(20) == 0 {
                self.send_to_session(session, &response);
            }
        }
    }

    /// Sends a reply after its events. It waits until all clients have acknowledged the events of its index.
    pub(super) fn send_reply(&mut self, session: SessionId, header: ReplyHeader, body: Bytes, atomic: bool) {
        let held = Held { session, header, body };
        if atomic && self.is_held(header.index) {
            self.coverage.held += 1;
            self.servers[self.leader].held.push(held);
        } else {
            self.let_go(held);
        }
    }

    fn is_held(&self, index: Index) -> bool {
        let of = &self.servers[self.leader];
        of.deliveries.is_held(&of.table, index)
    }

    fn let_go(&mut self, reply: Held) {
        self.send_events(reply.session, reply.header.event_index);
        self.send_to_session(reply.session, &ClientResponse::Reply(reply.header, reply.body));
    }

    // --- the client ---

    pub(super) fn delivered(&mut self, client: usize, index: Index, instance: InstanceId, body: Bytes) {
        let reported = PublishedEvent { index, instance, body };
        let of = &self.clients[client];
        let session = of.session.expect("events come behind the opening");
        let expected = self.published.get(&session).and_then(|events| events.get(of.events));
        assert_eq!(Some(&reported), expected, "EventDelivery: event {} of session {session}", of.events);
        assert!(
            index > of.reported,
            "EventDelivery, E5: an event of {index} after a reply or an answer at {}",
            of.reported
        );
        self.clients[client].events += 1;
        self.coverage.events += 1;
    }

    /// Checks that all events at or before an index were delivered. A result that ends with its session need
    /// not wait.
    pub(super) fn check_events_before(&self, client: usize, index: Index) {
        let of = &self.clients[client];
        let next = self.next_event(client);
        assert!(
            of.core.state().is_final() || next.is_none_or(|next| next.index > index),
            "EventDelivery, Q2: {next:?} comes after a result at {index}"
        );
    }

    fn next_event(&self, client: usize) -> Option<&PublishedEvent> {
        let of = &self.clients[client];
        self.published.get(&of.session?)?.get(of.events)
    }

    /// Returns the last event that was delivered to a client.
    pub(super) fn last_event(&self, client: usize) -> Index {
        let of = &self.clients[client];
        let events = of.session.and_then(|session| self.published.get(&session));
        let last = of.events.checked_sub(1).and_then(|last| events?.get(last));
        last.map_or(Index::ZERO, |reported| reported.index)
    }

    /// Returns whether a client has all events of its session, or has no session.
    pub(crate) fn has_all_events(&self, client: usize) -> bool {
        self.clients[client].core.state().is_final() || self.next_event(client).is_none()
    }
}
