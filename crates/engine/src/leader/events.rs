//! Events of resources, as a leader delivers them: when they leave, when acknowledgements are logged, which
//! replies wait for them.

use atomix_protocol::client::{ClientResponse, NotLogged, ReplyHeader, ReplyOutcome};
use atomix_protocol::oversize::ReplyTooLarge;
use atomix_protocol::session::{Overflow, SessionEntry};
use atomix_protocol::{Index, Sequence, SessionId};
use atomix_raft::Refused;
use atomix_session::table::Table;
use bytes::Bytes;

use super::held::Waiters;
use super::{Leader, expulsions, readers};
use crate::node::Node;

impl Leader {
    /// Sends the reply to a command. After an atomic write the reply waits until all live sessions have
    /// acknowledged the events of its index; a retry waits in the same way. Replies to other commands do not
    /// wait behind it (E6).
    pub(super) fn answer(
        &mut self,
        node: &mut Node,
        session: SessionId,
        header: ReplyHeader,
        body: Bytes,
        atomic: bool,
    ) {
        if atomic
            && self.link_of(session).is_some()
            && let Some(held) = self.hold(&node.table, header.index)
        {
            let is_new = held.reply.replace((session, header, body)).is_none();
            node.stats.replies_held += u64::from(is_new);
        } else {
            self.reply(node, session, header, body);
        }
    }

    /// Returns what waits for the events of an index, or `None` if all live sessions have acknowledged them (E6).
    pub(crate) fn hold(&mut self, table: &Table, index: Index) -> Option<&mut Waiters> {
        self.held.hold(index, self.deliveries.holding(table, index))
    }

    /// Sends a reply, after the events that it refers to (E5).
    fn reply(&mut self, node: &mut Node, session: SessionId, header: ReplyHeader, body: Bytes) {
        self.push_events(node, session, header.event_index);
        let Some(attachment) = self.attachments.get_mut(&session) else { return };
        let is_confined = attachment.confined.remove(&header.sequence);
        let Some(id) = attachment.link else { return };
        let is_refused = is_confined && node.machine.access().is_some_and(|access| access.is_refusal(&body));
        if !is_refused {
            let body = ReplyTooLarge::limit(body, node.options.reply_bytes);
            return node.send_reply(id, header, body);
        }
        // The entry had no effect. Clients of all releases know this pair of frames as a forbidden command.
        node.stats.denied += 1;
        node.respond(
            id,
            ClientResponse::NotLogged { sequence: header.sequence, reason: NotLogged::Forbidden },
        );
        let skipped = ReplyHeader { outcome: ReplyOutcome::Skipped, ..header };
        node.respond(id, ClientResponse::Reply(skipped, Bytes::new()));
    }

    /// Answers what waited only for this session to acknowledge the events through `through`.
    fn release(&mut self, node: &mut Node, session: SessionId, through: Index) {
        for held in self.held.release(session, through) {
            if let Some((session, header, body)) = held.reply {
                self.reply(node, session, header, body);
            }
            self.released_reads.extend(held.reads);
        }
    }

    /// Returns the next query that no longer waits for acknowledgements.
    pub(crate) fn take_released_read(&mut self) -> Option<u64> {
        self.released_reads.pop_front()
    }

    /// Sends a session everything through `at_least`, and further events as far as its link has room.
    fn push_events(&mut self, node: &mut Node, session: SessionId, at_least: Index) {
        let Some(id) = self.link_of(session) else { return };
        for parcel in self.deliveries.send(&node.table, session, at_least) {
            self.event_bytes += parcel.bodies.len();
            node.stats.events_sent += 1;
            node.stats.events_resent += u64::from(parcel.again);
            node.respond(id, ClientResponse::Event(parcel.header, parcel.bodies));
        }
    }

    /// Sends the events that earlier turns have left: those of one session, and more as far as this turn has room.
    pub(super) fn push_unsent(&mut self, node: &mut Node) {
        while let Some(session) = self.unsent.pop_front() {
            if let Some(attachment) = self.attachments.get_mut(&session) {
                attachment.has_unsent = false;
            }
            self.push_events(node, session, Index::ZERO);
            if self.event_bytes >= node.options.event_bytes_per_turn {
                break;
            }
        }
        self.has_unsent_atomic &= !self.unsent.is_empty();
    }

    /// Returns whether the next call must wait until events have left. No events leave during a call, and the
    /// keep-alives of a session wait for its atomic ones.
    pub(crate) fn delays_calls(&self) -> bool {
        self.has_unsent_atomic
    }

    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(crate) fn end_turn(&mut self) {
        self.event_bytes = 0;
    }

    /// Sends the events after `last_event` on a session's new link. `last_event` is the last one that the
    /// client has (E4).
    pub(super) fn resume_events(&mut self, node: &mut Node, session: SessionId, last_event: Index) {
        self.deliveries.attached(&node.table, session, last_event);
        let acknowledged = self.deliveries.last_acknowledged(session);
        self.on_acknowledged(node, session, acknowledged);
        self.record_contact(node, session, None);
    }

    /// Takes an acknowledgement of events and replies that is not in the log.
    pub(crate) fn acknowledge(
        &mut self,
        node: &mut Node,
        session: SessionId,
        event: Index,
        lowest_unanswered: Option<Sequence>,
    ) {
        if node.is_lent() {
            self.postpone_acknowledgement(node, session, event, lowest_unanswered);
        } else if self.deliveries.acknowledged(&node.table, session, event, lowest_unanswered) {
            self.on_acknowledged(node, session, event);
        }
    }

    /// Keeps an acknowledgement until the current call has returned. The session's keep-alives must not wait
    /// that long, so they count again if it owes nothing more.
    fn postpone_acknowledgement(
        &mut self,
        node: &Node,
        session: SessionId,
        event: Index,
        lowest_unanswered: Option<Sequence>,
    ) {
        let noted = self.acknowledgements.entry(session).or_default();
        *noted = (noted.0.max(event), noted.1.max(lowest_unanswered));
        let attachment =
            self.attachments.get_mut(&session).filter(|_| !self.housekeeping.giving_up.contains(&session));
        if attachment.and_then(|attachment| attachment.owed.take_if(|owed| *owed <= event)).is_some() {
            self.liveness.await_events(node.now, session, None, Index::ZERO);
        }
    }

    /// Takes the acknowledgements that have arrived during a call.
    pub(crate) fn take_acknowledgements(&mut self, node: &mut Node) {
        for (session, (event, lowest_unanswered)) in core::mem::take(&mut self.acknowledgements) {
            self.acknowledge(node, session, event, lowest_unanswered);
            // The table may show that the client has named an event that it can't have.
            self.await_events(node, session);
        }
    }

    fn on_acknowledged(&mut self, node: &mut Node, session: SessionId, event: Index) {
        self.release(node, session, event);
        self.await_events(node, session);
        self.push_events(node, session, Index::ZERO);
    }

    /// Tells the record of contacts which atomic events a session owes. Its keep-alives wait for these.
    pub(super) fn await_events(&mut self, node: &Node, session: SessionId) {
        let info = node.table.session(session).filter(|info| !info.given_up);
        let Some(info) = info.filter(|_| !self.housekeeping.giving_up.contains(&session)) else {
            return self.withhold(node, session);
        };
        let first = self.deliveries.first_atomic(&node.table, session);
        self.liveness.await_events(node.now, session, first, node.table.applied().0);
        if let Some(attachment) = self.attachments.get_mut(&session) {
            attachment.owed = first.map(|_| info.event_index);
        }
    }

    /// Stops counting the contacts of a session, whatever it acknowledges.
    fn withhold(&mut self, node: &Node, session: SessionId) {
        self.liveness.withhold(node.now, session);
        if let Some(attachment) = self.attachments.get_mut(&session) {
            attachment.owed = None;
        }
    }

    /// Sends events that an applied entry has put into the outbox of a session.
    pub(super) fn on_events(&mut self, node: &mut Node, session: SessionId, atomic: bool) {
        if atomic {
            self.await_events(node, session);
            self.await_readers(node);
        }
        // One entry can have hundreds of megabytes for its watchers. Heartbeats must not wait for all of them.
        if self.event_bytes < node.options.event_bytes_per_turn {
            self.push_events(node, session, Index::ZERO);
        } else if let Some(attachment) = self.attachments.get_mut(&session) {
            self.has_unsent_atomic |= atomic;
            if !core::mem::replace(&mut attachment.has_unsent, true) {
                self.unsent.push_back(session);
            }
        }
        // Timers must not publish events faster than this client takes them.
        if self.housekeeping.time_entry.is_some() {
            let unacknowledged = node.table.backlog(session, self.deliveries.last_acknowledged(session));
            self.housekeeping.pace.note_outbox(unacknowledged.bytes);
        }
        if node.is_established()
            && !self.housekeeping.giving_up.contains(&session)
            && self.deliveries.overflowing(&node.table, session)
        {
            self.housekeeping.overflowing.insert(session);
        }
    }

    /// A session was expelled, or given up for its full outbox or as a late reader. Its contacts count no
    /// more, so it expires. No reply waits for its acknowledgements.
    pub(super) fn on_given_up(&mut self, node: &mut Node, session: SessionId) {
        node.stats.overflows += u64::from(node.machine.expulsion(session).is_none());
        self.housekeeping.giving_up.remove(&session);
        self.withhold(node, session);
        if let Some(id) = self.link_of(session)
            && !expulsions::tell(node, id, session)
        {
            readers::dismiss(node, id, session);
        }
        self.release(node, session, Index(u64::MAX));
    }

    /// Forgets a session that an applied entry has ended. No reply waits for its acknowledgements.
    pub(super) fn forget_session(&mut self, node: &mut Node, session: SessionId) {
        self.liveness.ended(session);
        self.invitations.sessions.remove(&session);
        self.deliveries.ended(session);
        self.housekeeping.overflowing.remove(&session);
        self.housekeeping.giving_up.remove(&session);
        self.release(node, session, Index(u64::MAX));
    }

    /// Logs that sessions with full outboxes are given up. The entry counts only in the term of the decision (E3).
    pub(super) fn give_up_overflowing(&mut self, node: &mut Node) -> Result<(), Refused> {
        while let Some(&session) = self.housekeeping.overflowing.first() {
            // The session may have acknowledged events since then.
            if self.deliveries.overflowing(&node.table, session) {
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

    /// Logs acknowledgements when a session has many that are not in the log (E2).
    pub(super) fn fold_if_wanted(&mut self, node: &mut Node) -> Result<(), Refused> {
        if self.housekeeping.fold.is_none() && self.deliveries.wants_fold(&node.table) {
            self.fold(node)?;
        }
        Ok(())
    }

    fn fold(&mut self, node: &mut Node) -> Result<(), Refused> {
        if !node.is_established() || self.housekeeping.fold.is_some() {
            return Ok(());
        }
        let acknowledged = self.deliveries.fold(&node.table);
        if !acknowledged.is_empty() {
            self.housekeeping.fold =
                Some(self.propose_in_term(node, &SessionEntry::Acknowledge(acknowledged))?);
        }
        Ok(())
    }

    /// Logs acknowledgements before a snapshot, so that the snapshot does not contain acknowledged events.
    /// Returns whether the snapshot has to wait for that entry. If the log takes no entry now, the snapshot
    /// does not wait (E2).
    pub(crate) fn fold_before_snapshot(&mut self, node: &mut Node, first: bool) -> bool {
        if first && self.fold(node).is_err() {
            return false;
        }
        self.housekeeping.fold.is_some()
    }
}
