//! Applies log entries to the session table and the state machine.

use std::time::Duration;

use atomix_protocol::client::{EndReason, ReplyOutcome};
use atomix_protocol::session::{CommandHeader, Open, SessionEntry};
use atomix_protocol::{Entry, EntryId, EntryKind, Sequence, SessionId, Term};
use bytes::Bytes;

use super::record::{Record, SequenceOrder};
use super::{Effect, State, Table};
use crate::server::interventions::Intervention;
use crate::server::levels::LEADERSHIPS;
use crate::server::state_machine::{Context, Slice, StateMachine};

impl Table {
    /// Applies a log entry of any type, and returns its consequences for clients.
    ///
    /// This method first fires the timers that are due, then continues any unfinished session cleanup, and
    /// finally applies the entry itself. If the entry's payload can't be decoded, every server ignores the
    /// payload.
    ///
    /// # Panics
    /// Panics if the entry doesn't directly follow the last applied entry, which indicates a bug in Raft or
    /// in the caller.
    // Implements T2 of protocol/time.md and M2 of protocol/state-machines.md.
    pub fn apply(&mut self, entry: &Entry, machine: &mut dyn StateMachine) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.apply_into(entry, machine, &mut effects);
        effects
    }

    /// Like [`Table::apply`], but appends the effects to a vector that the caller can reuse.
    #[doc(hidden)]
    pub fn apply_into(&mut self, entry: &Entry, machine: &mut dyn StateMachine, effects: &mut Vec<Effect>) {
        assert_eq!(
            entry.id.index,
            self.state.log_index.next(),
            "entries must be applied exactly once and in order, but the entry at term {} index {} is out \
             of sequence",
            entry.id.term,
            entry.id.index,
        );
        self.state.log_index = entry.id.index;
        self.state.index = self.number_of(entry.id.index);
        self.state.time = self.state.time.max(entry.time);
        self.interventions.clear();
        if entry.kind == EntryKind::NoOp {
            machine.leader_changed(&mut self.context(None, Sequence::ZERO));
        }
        self.fire_timers(machine);
        self.continue_clean_up(machine);
        if entry.kind == EntryKind::NoOp && self.state.levels.of(LEADERSHIPS) > 0 {
            self.state.leaderships.note(self.state.index, entry);
        }
        self.state.note_for_operators(entry);
        if entry.kind == EntryKind::Session
            && let Ok(decoded) = SessionEntry::decode(&entry.payload)
        {
            self.apply_decoded(entry.id.term, decoded, machine, effects);
        }
        self.end_delegated(None, machine, effects);
        self.expel(effects);
        // Move any remaining events from timers and cleanups into the outboxes. If the entry ran a command,
        // they were already moved along with that command's events.
        self.fill_outboxes(false, effects);
    }

    /// Advances cluster time in a state that is about to become a new cluster, and fires the timers that
    /// become due (T4).
    ///
    /// Each log entry does a limited amount of work, so this method applies up to `max_entries` time entries.
    /// Any timers that are still due after that fire once the cluster runs.
    #[doc(hidden)]
    pub fn skip_time(&mut self, by: Duration, max_entries: u64, machine: &mut dyn StateMachine) {
        machine.before_time_skip(&mut self.context(None, Sequence::ZERO), by);
        let (time, payload) = (self.state.time.plus(by), SessionEntry::Time.encode());
        for _ in 0..max_entries.max(1) {
            let id = EntryId::new(Term::default(), self.state.log_index.next());
            self.apply(&Entry { id, time, kind: EntryKind::Session, payload: payload.clone() }, machine);
            if self.next_deadline().is_none_or(|deadline| deadline > time) {
                break;
            }
        }
    }

    /// Renames one of the records among the feature versions, in a state that is about to become a new
    /// cluster.
    #[doc(hidden)]
    pub fn rename_record(&mut self, from: &str, to: String) {
        let level = self.state.levels.of(from);
        self.state.levels.retain(|name| name != from);
        self.state.levels.raise(to, level);
    }

    /// Returns the interventions, such as revocations, that the last applied entry made on behalf of
    /// operators.
    #[must_use]
    pub fn interventions(&self) -> &[Intervention] {
        &self.interventions
    }

    /// Abandons the sessions that the current entry expelled.
    ///
    /// The sessions must not end yet, because their clients may keep relying on them until a full timeout
    /// passes without a confirmed keep-alive (L19).
    fn expel(&mut self, effects: &mut Vec<Effect>) {
        for session in self.interventions.iter().filter_map(Intervention::expelled) {
            self.state.give_up(session, effects);
        }
    }

    // Implements R8 of protocol/consensus.md.
    fn apply_decoded(
        &mut self,
        term: Term,
        entry: SessionEntry,
        machine: &mut dyn StateMachine,
        effects: &mut Vec<Effect>,
    ) {
        match entry {
            SessionEntry::Open(open) => self.apply_open(open, machine, effects),
            SessionEntry::Command(header, body) => self.apply_command(&header, Some(&body), machine, effects),
            SessionEntry::Skip(header) => self.apply_command(&header, None, machine, effects),
            SessionEntry::Close(close) => {
                let ended = self.end(close.session, EndReason::Closed, machine);
                effects.push(ended.unwrap_or(unknown(close.session)));
            }
            // Ignore an expiry that the leader decided on in a different term.
            SessionEntry::Expire(expire) if expire.decided_in != term => {}
            // After the leader decided to expire this session, it became a delegated session, which the
            // cluster keeps for a gateway's caller. The leader doesn't expire such sessions, so ignore the
            // decision.
            SessionEntry::Expire(expire) if machine.last_delegated_request(expire.session).is_some() => {}
            SessionEntry::Expire(expire) => {
                if let Some(ended) = self.end(expire.session, EndReason::Expired, machine) {
                    effects.push(ended);
                }
            }
            SessionEntry::Time => {}
            SessionEntry::Acknowledge(list) => self.apply_acknowledge(&list, effects),
            SessionEntry::Overflow(overflow) => self.apply_overflow(term, overflow, effects),
            SessionEntry::RaiseLevel(raise) => {
                if raise.decided_in == term {
                    self.state.raise_level(raise);
                }
            }
            SessionEntry::Stop(stop) => {
                if let Some(digests) = machine.digests()
                    && stop.decided_in == term
                {
                    digests.stop(&self.context(None, Sequence::ZERO), &stop);
                }
            }
        }
    }

    /// Fires the timers that are due, but not any that they set in turn. Otherwise, timers that keep setting
    /// new, already due timers could block the log forever.
    fn fire_timers(&mut self, machine: &mut dyn StateMachine) {
        if self.state.timers.next_deadline().is_none_or(|deadline| deadline > self.state.time) {
            return;
        }
        for timer in self.state.timers.due(self.state.time) {
            // Skip this timer if an earlier one canceled it.
            if self.state.timers.cancel(timer) {
                machine.timer_fired(&mut self.context(None, Sequence::ZERO), timer);
            }
        }
    }

    fn continue_clean_up(&mut self, machine: &mut dyn StateMachine) {
        if let Some((ended_at, session)) = self.state.cleaning.get_min().copied()
            && machine.session_ended(&mut self.context(None, Sequence::ZERO), session) == Slice::Done
        {
            self.state.cleaning.remove(&ended_at);
        }
    }

    /// Opens a session, or returns the existing one if this is a retry of the same attempt. A different
    /// attempt with the same client ID replaces that client's session (S1, S10).
    fn apply_open(&mut self, open: Open, machine: &mut dyn StateMachine, effects: &mut Vec<Effect>) {
        let client = open.client;
        let attempt = open.attempt;
        let mut predecessor = None;
        if let Some((session, record)) = self.state.session_of(client) {
            if record.attempt == attempt && record.key == open.key {
                let timeout = record.timeout();
                effects.push(Effect::Opened { session, client, attempt, timeout, new: false });
                return;
            }
            // A late duplicate of the previous attempt must not end the session that replaced it.
            if record.predecessor == Some(attempt) {
                effects.push(Effect::OpenRefused { client, attempt });
                return;
            }
            predecessor = Some(record.attempt);
            if let Some(ended) = self.end(session, EndReason::TakenOver, machine) {
                effects.push(ended);
            }
        } else if self.state.sessions.len() >= self.limits.sessions {
            effects.push(Effect::OpenRefused { client, attempt });
            return;
        }
        let session = SessionId(self.state.index.0);
        let record = Record::new(open, predecessor);
        effects.push(Effect::Opened { session, client, attempt, timeout: record.timeout(), new: true });
        self.state.by_client.insert(client, session);
        self.state.count_session(&record.principal);
        self.state.sessions.insert(session, record);
    }

    /// Applies a command if it has its session's next sequence number (S3). A `body` of `None` is a skip,
    /// which uses up the sequence number without calling the state machine.
    fn apply_command(
        &mut self,
        header: &CommandHeader,
        body: Option<&Bytes>,
        machine: &mut dyn StateMachine,
        effects: &mut Vec<Effect>,
    ) {
        let session = header.session;
        let Some(record) = self.state.sessions.get(&session) else {
            effects.push(unknown(session));
            return;
        };
        // Commands that a client sends together carry the same acknowledgment, so skip it if it was already
        // applied.
        let record = if record.has_acknowledged(header.acknowledged_event, header.lowest_unanswered) {
            record
        } else {
            self.state.acknowledge(session, header.acknowledged_event, header.lowest_unanswered);
            &self.state.sessions[&session]
        };
        match record.order_of(header.sequence, self.limits.window) {
            SequenceOrder::Consumed => {
                let (header, body, atomic) = record.answer(header.sequence);
                effects.push(Effect::Reply { session, header, body, kept: true, atomic });
                return;
            }
            SequenceOrder::Beyond => {
                effects.push(Effect::Gap { session, expected: record.last_sequence.next() });
                return;
            }
            SequenceOrder::Next => {}
        }
        // Timers and session cleanups that ran earlier in this entry may have asked for their events to be
        // acknowledged immediately. Clear those flags, because only a command has a response that can wait
        // for the acknowledgments.
        self.published.atomic = false;
        self.published.holds_reply = false;
        let (outcome, reply) = match body {
            Some(body) => {
                let reply = machine.apply(&mut self.context(Some(session), header.sequence), body);
                (ReplyOutcome::Applied, reply)
            }
            None => (ReplyOutcome::Skipped, Bytes::new()),
        };
        // If the state machine wants to end a delegated session, do that before filling the outboxes. The
        // cleanup may publish events too, and each session must receive all events of an entry together.
        self.end_delegated(Some(session), machine, effects);
        // Store the events before the response, because the response refers to the session's last event.
        let atomic = self.published.atomic;
        let holds_reply = self.published.holds_reply;
        let has_receivers = self.fill_outboxes(atomic, effects);
        let is_held = has_receivers && holds_reply;
        let record = self.state.sessions.get_mut(&session).expect("a command does not end its own session");
        let header = record.keep(self.state.index, outcome, &reply, is_held);
        effects.push(Effect::Reply { session, header, body: reply, kept: false, atomic: is_held });
    }

    /// Ends a delegated session (one that the cluster keeps for a gateway's caller) if the state machine asks
    /// for that.
    ///
    /// The session stays open for now if it sent the current command. The same applies if this entry already
    /// started an unfinished cleanup, because `cleaning` holds only one session per entry number.
    fn end_delegated(
        &mut self,
        sender: Option<SessionId>,
        machine: &mut dyn StateMachine,
        effects: &mut Vec<Effect>,
    ) {
        if let Some((session, reason)) = machine.take_ended_session()
            && sender != Some(session)
            && !self.state.cleaning.contains_key(&self.state.index)
        {
            effects.extend(self.end(session, reason, machine));
        }
    }

    /// Ends a session immediately, and runs the first step of its cleanup (S9). Returns `None` if the session
    /// isn't open.
    fn end(
        &mut self,
        session: SessionId,
        reason: EndReason,
        machine: &mut dyn StateMachine,
    ) -> Option<Effect> {
        self.state.remove(session)?;
        let mut context = self.context(None, Sequence::ZERO).closing(reason == EndReason::Closed);
        if machine.session_ended(&mut context, session) == Slice::More {
            self.state.cleaning.insert(self.state.index, session);
        }
        Some(Effect::Ended { session, reason, new: true })
    }

    fn context(&mut self, session: Option<SessionId>, sequence: Sequence) -> Context<'_> {
        let State { index, time, levels, timers, sessions, .. } = &mut self.state;
        Context::new(index.to_application(), *time, session, sequence, levels, timers, &mut self.published)
            .with_outboxes(sessions)
            .with_interventions(&mut self.interventions)
    }
}

/// Returns the effect for a session that isn't open. The table doesn't remember why a session ended.
fn unknown(session: SessionId) -> Effect {
    Effect::Ended { session, reason: EndReason::Unknown, new: false }
}
