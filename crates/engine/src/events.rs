//! Events of resources, as a leader delivers them: when they leave, when acknowledgements are logged, which replies wait for them.

use atomix_protocol::client::{ClientResponse, ReplyHeader};
use atomix_protocol::session::{Overflow, SessionEntry};
use atomix_protocol::{Index, LocalTime, Sequence, SessionId};
use atomix_raft::Refused;
use bytes::Bytes;

use crate::engine::Engine;
use crate::leader::Leader;

impl Engine {
    /// Sends the reply to a command. After an atomic write the reply waits until all live sessions have acknowledged the events of its
    /// index; a retry waits in the same way. Replies to other commands do not wait behind it.
    pub(crate) fn answer(&mut self, session: SessionId, header: ReplyHeader, body: Bytes, atomic: bool) {
        let Some(leader) = self.leader.as_mut().filter(|leader| leader.link_of(session).is_some()) else {
            return;
        };
        if atomic && let Some(held) = leader.hold(&self.table, header.index) {
            let is_new = held.reply.replace((session, header, body)).is_none();
            self.stats.replies_held += u64::from(is_new);
            return;
        }
        self.reply(session, header, body);
    }

    /// Returns whether a query has to wait, because a live session has not acknowledged the events of an index.
    pub(crate) fn awaits_delivery(&mut self, read: u64, index: Index) -> bool {
        let held = self.leader.as_mut().and_then(|leader| leader.hold(&self.table, index));
        let Some(held) = held else { return false };
        held.reads.retain(|other| self.reads.is_waiting(*other) && *other != read);
        held.reads.push(read);
        true
    }

    /// Sends a reply, after the events that it refers to.
    fn reply(&mut self, session: SessionId, header: ReplyHeader, body: Bytes) {
        self.push_events(session, header.event_index);
        if let Some(id) = self.link_of(session) {
            self.respond(id, ClientResponse::Reply(header, body));
        }
    }

    /// Answers what waited only for this session to acknowledge the events through `through`.
    fn release(&mut self, session: SessionId, through: Index) {
        let released = self.leader.as_mut().map(|leader| leader.held.release(session, through));
        for held in released.unwrap_or_default() {
            if let Some((session, header, body)) = held.reply {
                self.reply(session, header, body);
            }
            for read in held.reads {
                self.serve_read(read);
            }
        }
    }

    /// Sends a session everything through `at_least`, and further events as far as its link has room.
    fn push_events(&mut self, session: SessionId, at_least: Index) {
        let Some(leader) = &mut self.leader else { return };
        let Some(id) = leader.link_of(session) else { return };
        for parcel in leader.deliveries.send(&self.table, session, at_least) {
            self.stats.events_sent += 1;
            self.stats.events_resent += u64::from(parcel.again);
            self.respond(id, ClientResponse::Event(parcel.header, parcel.bodies));
        }
    }

    /// Sends the events after `last_event` on a session's new link. `last_event` is the last one that the client has.
    pub(crate) fn resume_events(&mut self, now: LocalTime, session: SessionId, last_event: Index) {
        let Some(leader) = &mut self.leader else { return };
        let before = leader.deliveries.first_atomic(&self.table, session);
        leader.deliveries.attached(&self.table, session, last_event);
        let acknowledged = leader.deliveries.last_acknowledged(session);
        self.on_acknowledged(now, session, acknowledged, before);
        self.record_contact(now, session, None);
    }

    /// Takes an acknowledgement of events and replies that is not in the log.
    pub(crate) fn acknowledge(
        &mut self,
        now: LocalTime,
        session: SessionId,
        event: Index,
        lowest_unanswered: Option<Sequence>,
    ) {
        let Some(leader) = &mut self.leader else { return };
        let before = leader.deliveries.first_atomic(&self.table, session);
        if leader.deliveries.acknowledged(&self.table, session, event, lowest_unanswered) {
            self.on_acknowledged(now, session, event, before);
        }
    }

    /// Acts on an acknowledgement. `before` is the first atomic event that was unacknowledged until then.
    fn on_acknowledged(&mut self, now: LocalTime, session: SessionId, event: Index, before: Option<Index>) {
        self.release(session, event);
        if let Some(leader) = &mut self.leader {
            leader.count_contacts(now, &self.table, session, before);
        }
        self.push_events(session, Index::ZERO);
    }

    /// Sends events that an applied entry has put into the outbox of a session.
    pub(crate) fn on_events(&mut self, now: LocalTime, session: SessionId, atomic: bool) {
        if let Some(leader) = self.leader.as_mut().filter(|_| atomic) {
            leader.liveness.withhold(now, session);
        }
        self.push_events(session, Index::ZERO);
        let is_established = self.is_established();
        if let Some(leader) = self.leader.as_mut().filter(|_| is_established)
            && !leader.giving_up.contains(&session)
            && leader.deliveries.overflowing(&self.table, session)
        {
            leader.overflowing.insert(session);
        }
    }

    /// A session was given up for its full outbox. Its contacts count no more, so it expires. No reply waits for its acknowledgements.
    pub(crate) fn on_given_up(&mut self, now: LocalTime, session: SessionId) {
        self.stats.overflows += 1;
        if let Some(leader) = &mut self.leader {
            leader.giving_up.remove(&session);
            leader.liveness.withhold(now, session);
        }
        self.release(session, Index(u64::MAX));
    }

    /// Forgets a session that an applied entry has ended. No reply waits for its acknowledgements.
    pub(crate) fn forget_session(&mut self, session: SessionId) {
        if let Some(leader) = &mut self.leader {
            leader.liveness.ended(session);
            leader.deliveries.ended(session);
            leader.overflowing.remove(&session);
            leader.giving_up.remove(&session);
        }
        self.release(session, Index(u64::MAX));
    }

    /// Logs that sessions with full outboxes are given up. The entry counts only in the term of the decision.
    pub(crate) fn give_up_overflowing(&mut self, now: LocalTime) -> Result<(), Refused> {
        while let Some(leader) = &mut self.leader
            && let Some(session) = leader.overflowing.first().copied()
        {
            // The session may have acknowledged events since then.
            if !leader.deliveries.overflowing(&self.table, session) {
                leader.overflowing.pop_first();
                continue;
            }
            self.propose_in_term(now, |decided_in| SessionEntry::Overflow(Overflow { session, decided_in }))?;
            if let Some(leader) = &mut self.leader {
                leader.giving_up.extend(leader.overflowing.pop_first());
            }
        }
        Ok(())
    }

    /// Logs acknowledgements when a session has many that are not in the log.
    pub(crate) fn fold_if_wanted(&mut self, now: LocalTime) -> Result<(), Refused> {
        let leader = self.leader.as_mut().filter(|leader| leader.fold.is_none());
        if leader.is_some_and(|leader| leader.deliveries.wants_fold(&self.table)) {
            return self.fold(now);
        }
        Ok(())
    }

    fn fold(&mut self, now: LocalTime) -> Result<(), Refused> {
        let is_established = self.is_established();
        let folds = |leader: &&mut Leader| is_established && leader.fold.is_none();
        let Some(leader) = self.leader.as_mut().filter(folds) else { return Ok(()) };
        let acknowledged = leader.deliveries.fold(&self.table);
        if acknowledged.is_empty() {
            return Ok(());
        }
        self.propose_in_term(now, |_| SessionEntry::Acknowledge(acknowledged))?;
        if let (Some(raft), Some(leader)) = (&self.raft, &mut self.leader) {
            leader.fold = Some(raft.last().index);
        }
        Ok(())
    }

    /// Logs acknowledgements before a snapshot, so that the snapshot does not contain acknowledged events. Returns whether the
    /// snapshot has to wait for that entry. If the log takes no entry now, the snapshot does not wait.
    pub(crate) fn fold_before_snapshot(&mut self, now: LocalTime, first: bool) -> bool {
        if first && self.fold(now).is_err() {
            return false;
        }
        self.leader.as_ref().is_some_and(|leader| leader.fold.is_some())
    }
}
