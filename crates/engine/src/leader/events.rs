//! Sends events to clients, and processes and logs their acknowledgments.
//!
//! A writer can ask to wait until its events are delivered. Such *confirmed events* (E6) are called `atomic`
//! in the code. While a session owes an acknowledgment for one, its keep-alives don't extend its life.
//!
//! The leader *abandons* a session whose outbox overflows (E3), which the code calls *giving up*. Logging the
//! acknowledgments that only the leader has seen (E2) is called *folding*.

use atomix_protocol::client::{ClientResponse, NotLogged, ReplyHeader, ReplyOutcome};
use atomix_protocol::oversize::ReplyTooLarge;
use atomix_protocol::session::{Overflow, SessionEntry};
use atomix_protocol::{EntryNumber, Sequence, SessionId};
use atomix_raft::Refused;
use atomix_session::table::Table;
use bytes::Bytes;

use super::held::Waiters;
use super::{Leader, expulsions, hidden_events, readers};
use crate::node::Node;
use crate::node::lending::HasState;

impl Leader {
    /// Sends the response to a command or to its retry.
    ///
    /// If the command is `atomic`, holds the response until all live sessions have acknowledged the command's
    /// events. A held response doesn't delay the responses to other commands (E6).
    pub(super) fn answer(
        &mut self,
        node: &mut Node,
        state: HasState,
        session: SessionId,
        header: ReplyHeader,
        body: Bytes,
        atomic: bool,
    ) {
        if atomic
            && self.link_of(session).is_some()
            && let Some(held) = self.hold(node.table.get(state), header.index)
        {
            let is_new = held.reply.replace((session, header, body)).is_none();
            node.stats.replies_held += u64::from(is_new);
        } else {
            self.reply(node, state, session, header, body);
        }
    }

    /// Returns the response and queries that are waiting for the events at `index` to be acknowledged, so
    /// that the caller can add to them. Returns `None` if all live sessions have already acknowledged those
    /// events (E6).
    pub(crate) fn hold(&mut self, table: &Table, index: EntryNumber) -> Option<&mut Waiters> {
        self.held.hold(index, self.deliveries.holding(table, index))
    }

    /// Sends a response, preceded by any events that the client must receive first (E5).
    fn reply(
        &mut self,
        node: &mut Node,
        state: HasState,
        session: SessionId,
        header: ReplyHeader,
        body: Bytes,
    ) {
        // Zero means that no event precedes the response, so there is no need to look for any.
        if header.event_index > EntryNumber::ZERO {
            self.push_events(node, state, session, header.event_index);
        }
        let Some(attachment) = self.attachments.get_mut(&session) else { return };
        let is_confined = attachment.confined.remove(&header.sequence);
        let Some(id) = attachment.link else { return };
        let is_refused =
            is_confined && node.machine.get(state).access().is_some_and(|access| access.is_refusal(&body));
        if !is_refused {
            let body = ReplyTooLarge::limit(body, node.options.reply_bytes);
            return node.send_reply(id, header, body);
        }
        // The command was logged in restricted form and had no effect. Report it as forbidden and then as
        // skipped, because clients of every release understand that sequence of responses.
        node.stats.denied += 1;
        node.respond(
            id,
            ClientResponse::NotLogged { sequence: header.sequence, reason: NotLogged::Forbidden },
        );
        let skipped = ReplyHeader { outcome: ReplyOutcome::Skipped, ..header };
        node.respond(id, ClientResponse::Reply(skipped, Bytes::new()));
    }

    /// Releases the responses and queries that were waiting only for `session` to acknowledge the events up
    /// to `through`.
    fn release(&mut self, node: &mut Node, state: HasState, session: SessionId, through: EntryNumber) {
        for held in self.held.release(session, through) {
            if let Some((session, header, body)) = held.reply {
                self.reply(node, state, session, header, body);
            }
            self.released_reads.extend(held.reads);
        }
    }

    /// Removes and returns the number of the next query that has finished waiting for acknowledgments.
    pub(crate) fn take_released_read(&mut self) -> Option<u64> {
        self.released_reads.pop_front()
    }

    /// Sends a session all of its events up to `at_least`, and as many later ones as the limits on events in
    /// flight allow.
    fn push_events(&mut self, node: &mut Node, state: HasState, session: SessionId, at_least: EntryNumber) {
        let Some(id) = self.link_of(session) else { return };
        for parcel in self.deliveries.send(node.table.get(state), session, at_least) {
            self.event_bytes += parcel.bodies.len();
            node.stats.events_sent += 1;
            node.stats.events_resent += u64::from(parcel.again);
            let (header, bodies) = hidden_events::blank(node, id, parcel.header, parcel.bodies);
            node.respond(id, ClientResponse::Event(header, bodies));
        }
    }

    /// Sends events that didn't fit in earlier event loop iterations. Always serves at least one waiting
    /// session, and continues until this iteration's byte limit is reached.
    pub(super) fn push_unsent(&mut self, node: &mut Node, state: HasState) {
        while let Some(session) = self.unsent.pop_front() {
            if let Some(attachment) = self.attachments.get_mut(&session) {
                attachment.has_unsent = false;
            }
            self.push_events(node, state, session, EntryNumber::ZERO);
            if self.event_bytes >= node.options.event_bytes_per_iteration {
                break;
            }
        }
        self.has_unsent_atomic &= !self.unsent.is_empty();
    }

    /// Returns whether the next state machine call must wait, because some events that writers wait for
    /// haven't been sent yet.
    ///
    /// No events are sent during a call, so a slow call would keep sessions from acknowledging those events,
    /// and their keep-alives would go unconfirmed (W1).
    pub(crate) fn delays_calls(&self) -> bool {
        self.has_unsent_atomic
    }

    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(crate) fn end_iteration(&mut self) {
        self.event_bytes = 0;
    }

    /// Resumes event delivery on a session's new connection. `last_event` is the last event that the client
    /// received (E4).
    pub(super) fn resume_events(
        &mut self,
        node: &mut Node,
        state: HasState,
        session: SessionId,
        last_event: EntryNumber,
    ) {
        self.deliveries.attached(node.table.get(state), session, last_event);
        let acknowledged = self.deliveries.last_acknowledged(session);
        self.on_acknowledged(node, state, session, acknowledged);
        self.record_contact(node, session, None);
    }

    /// Records a client's acknowledgment of events and responses, without logging it yet.
    pub(crate) fn acknowledge(
        &mut self,
        node: &mut Node,
        session: SessionId,
        event: EntryNumber,
        lowest_unanswered: Option<Sequence>,
    ) {
        let Some(state) = node.has_state() else {
            return self.postpone_acknowledgement(node, session, event, lowest_unanswered);
        };
        if self.deliveries.acknowledged(node.table.get(state), session, event, lowest_unanswered) {
            self.on_acknowledged(node, state, session, event);
        }
    }

    /// Stores an acknowledgment until the running state machine call returns.
    ///
    /// The session's keep-alives can't wait that long, so they count again immediately if the acknowledgment
    /// covers everything that the session owes.
    fn postpone_acknowledgement(
        &mut self,
        node: &Node,
        session: SessionId,
        event: EntryNumber,
        lowest_unanswered: Option<Sequence>,
    ) {
        let noted = self.acknowledgements.entry(session).or_default();
        *noted = (noted.0.max(event), noted.1.max(lowest_unanswered));
        let attachment =
            self.attachments.get_mut(&session).filter(|_| !self.housekeeping.giving_up.contains(&session));
        if attachment.and_then(|attachment| attachment.owed.take_if(|owed| *owed <= event)).is_some() {
            self.liveness.await_events(node.now, session, None, EntryNumber::ZERO);
        }
    }

    /// Processes the acknowledgments that arrived during a state machine call.
    pub(crate) fn take_acknowledgements(&mut self, node: &mut Node, state: HasState) {
        for (session, (event, lowest_unanswered)) in core::mem::take(&mut self.acknowledgements) {
            self.acknowledge(node, session, event, lowest_unanswered);
            // `postpone_acknowledgement` had to trust the client, which may have acknowledged an event that
            // doesn't exist. Recompute what the session owes from the session table.
            self.await_events(node, state, session);
        }
    }

    fn on_acknowledged(&mut self, node: &mut Node, state: HasState, session: SessionId, event: EntryNumber) {
        node.end_quiet();
        self.release(node, state, session, event);
        self.await_events(node, state, session);
        self.push_events(node, state, session, EntryNumber::ZERO);
    }

    /// Tells the liveness tracker which confirmed events a session must acknowledge before its keep-alives
    /// count again.
    pub(super) fn await_events(&mut self, node: &Node, state: HasState, session: SessionId) {
        let info = node.table.get(state).session(session).filter(|info| !info.given_up);
        let Some(info) = info.filter(|_| !self.housekeeping.giving_up.contains(&session)) else {
            return self.withhold(node, session);
        };
        let first = self.deliveries.first_atomic(node.table.get(state), session);
        self.liveness.await_events(node.now, session, first, node.table.get(state).applied_number());
        if let Some(attachment) = self.attachments.get_mut(&session) {
            attachment.owed = first.map(|_| info.event_index);
        }
    }

    /// Makes a session expire by ignoring any further keep-alives and requests from it, no matter what it
    /// acknowledges.
    fn withhold(&mut self, node: &Node, session: SessionId) {
        self.liveness.withhold(node.now, session);
        if let Some(attachment) = self.attachments.get_mut(&session) {
            attachment.owed = None;
        }
    }

    /// Delivers the events that an applied entry added to a session's outbox, and checks the outbox for
    /// overflow.
    pub(super) fn on_events(&mut self, node: &mut Node, state: HasState, session: SessionId, atomic: bool) {
        if atomic {
            self.await_events(node, state, session);
            self.await_readers(node, state);
        }
        // One entry can produce hundreds of megabytes of events across all watchers. Spread them over several
        // event loop iterations so that they don't delay heartbeats.
        if self.event_bytes < node.options.event_bytes_per_iteration {
            self.push_events(node, state, session, EntryNumber::ZERO);
        } else if let Some(attachment) = self.attachments.get_mut(&session) {
            self.has_unsent_atomic |= atomic;
            if !core::mem::replace(&mut attachment.has_unsent, true) {
                self.unsent.push_back(session);
            }
        }
        // If this client has a backlog of events, propose time entries more slowly, so that timers don't
        // publish events faster than the client can receive them.
        if self.housekeeping.time_entry.is_some() {
            let unacknowledged =
                node.table.get(state).backlog(session, self.deliveries.last_acknowledged(session));
            self.housekeeping.pace.note_outbox(unacknowledged.bytes);
        }
        if node.is_established()
            && !self.housekeeping.giving_up.contains(&session)
            && self.deliveries.overflowing(node.table.get(state), session)
        {
            self.housekeeping.overflowing.insert(session);
        }
    }

    /// Handles a session that the cluster has abandoned, for example because an operator expelled it, its
    /// outbox overflowed, or it was too slow to acknowledge an event from a resource that its client may only
    /// read (A5).
    ///
    /// The session's contacts no longer count, so it will expire. Writers stop waiting for its
    /// acknowledgments.
    pub(super) fn on_given_up(&mut self, node: &mut Node, state: HasState, session: SessionId) {
        node.stats.overflows += u64::from(node.machine.get(state).expulsion(session).is_none());
        self.housekeeping.giving_up.remove(&session);
        self.withhold(node, session);
        if let Some(id) = self.link_of(session)
            && !expulsions::tell(node, state, id, session)
        {
            readers::dismiss(node, state, id, session);
        }
        self.release(node, state, session, EntryNumber(u64::MAX));
    }

    /// Discards the records of a session that ended, and stops writers from waiting for its acknowledgments.
    pub(super) fn forget_session(&mut self, node: &mut Node, state: HasState, session: SessionId) {
        self.liveness.ended(session);
        self.invitations.sessions.remove(&session);
        self.deliveries.ended(session);
        self.housekeeping.overflowing.remove(&session);
        self.housekeeping.giving_up.remove(&session);
        self.release(node, state, session, EntryNumber(u64::MAX));
    }

    /// Proposes `Overflow` entries to abandon the sessions whose outboxes are full. Each entry takes effect
    /// only if it is logged in this leader's term (E3).
    pub(super) fn give_up_overflowing(&mut self, node: &mut Node, state: HasState) -> Result<(), Refused> {
        while let Some(&session) = self.housekeeping.overflowing.first() {
            // Check again, because the session may have acknowledged events since it overflowed.
            if self.deliveries.overflowing(node.table.get(state), session) {
                self.propose_in_term(
                    node,
                    &SessionEntry::Overflow(Overflow { session, decided_in: self.term }),
                )?;
                self.housekeeping.giving_up.insert(session);
            }
            self.housekeeping.overflowing.pop_first();
        }
        Ok(())
    }

    /// Proposes an `Acknowledge` entry if enough unlogged acknowledgments have accumulated (E2).
    pub(super) fn fold_if_wanted(&mut self, node: &mut Node, state: HasState) -> Result<(), Refused> {
        if self.housekeeping.fold.is_none() && self.deliveries.wants_fold(node.table.get(state)) {
            self.fold(node, state)?;
        }
        Ok(())
    }

    fn fold(&mut self, node: &mut Node, state: HasState) -> Result<(), Refused> {
        if !node.is_established() || self.housekeeping.fold.is_some() {
            return Ok(());
        }
        let acknowledged = self.deliveries.fold(node.table.get(state));
        if !acknowledged.is_empty() {
            self.housekeeping.fold =
                Some(self.propose_in_term(node, &SessionEntry::Acknowledge(acknowledged))?);
        }
        Ok(())
    }

    /// Logs pending acknowledgments so that the next snapshot doesn't contain acknowledged events (E2).
    /// `first` is `true` on the first call for each snapshot.
    ///
    /// Returns whether the snapshot must wait for an `Acknowledge` entry to be applied. It doesn't wait if
    /// the proposal is rejected.
    pub(crate) fn fold_before_snapshot(&mut self, node: &mut Node, state: HasState, first: bool) -> bool {
        if first && self.fold(node, state).is_err() {
            return false;
        }
        self.housekeeping.fold.is_some()
    }
}
