//! A simple model of sessions, which applies each committed entry once. It shares no code with the real
//! session table.
//!
//! The model gets the effects of commands on resources from the [`Reference`] copy. Maps and locks are
//! compared with their own models in the tests of the `collections` and `coordination` crates.

use std::collections::{BTreeMap, BTreeSet};

use atomix_coordination::legacy::lock::op::{Acquire, Acquired, LockEvent};
use atomix_protocol::client::EndReason;
use atomix_protocol::envelope::{Envelope, OperationStatus};
use atomix_protocol::question::{FindKind, KindState};
use atomix_protocol::session::{CommandHeader, Open, SessionEntry};
use atomix_protocol::skip::Skip;
use atomix_protocol::tags::{READING, TRANSACTION_SUPPORT};
use atomix_protocol::{ClientId, Entry, EntryKind, Index, InstanceId, ResourceId, Sequence, SessionId, Term};
use atomix_resource::Operation;
use atomix_resource::idempotency;
use atomix_session::StateMachine as _;
use atomix_session::table::Limits;
use atomix_session::{Intervention, Outcome, TRANSACTIONS};
use bytes::Bytes;

use crate::sim::checks::{Check, Failure, Invariant, Subject};
use crate::sim::history::inspection;
use crate::sim::history::reference_copy::{EntryEffects, Reference};
use crate::sim::nodes::versions::Version;
use crate::sim::run::coverage::Situation;
use crate::sim::run::settings::Settings;
use crate::sim::workload::operation::is_refusal;

/// Second byte of the query that reads for a transaction, and takes a snapshot.
const TAKE_SNAPSHOT: u8 = 0;
/// The last result of a transaction's reads at a server without snapshots and reservations.
const EMPTY_NOTE: &[u8] = &[1, 2, 0, 0];

/// Names a command.
type Request = (SessionId, Sequence);

/// Decodes an entry that concerns sessions.
pub(crate) fn session_entry(entry: &Entry) -> Option<SessionEntry> {
    SessionEntry::decode(&entry.payload).ok().filter(|_| entry.kind == EntryKind::Session)
}

/// The open session of a client. Its id is the index of the entry that opened it.
#[derive(Clone)]
pub(crate) struct LiveSession {
    pub(crate) session: SessionId,
    request: Open,
    /// The attempt whose session this one has taken over.
    predecessor: Option<u64>,
}

/// A session.
#[derive(Clone, Default)]
pub(crate) struct SessionRecord {
    pub(crate) ended: Option<(Index, EndReason)>,
    lowest: Sequence,
    effects: Vec<Effect>,
    /// Events that the client must get, in order.
    pub(crate) events: Vec<ExpectedEvent>,
    /// Index of the entry after which the session gets no more events.
    pub(crate) given_up: Option<Index>,
    /// Term in which the session was expelled.
    pub(crate) expelled_in: Option<Term>,
}

/// Effect of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Effect {
    pub(crate) index: Index,
    /// `None` if the client has skipped the sequence number.
    pub(crate) reply: Option<Bytes>,
}

/// An event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExpectedEvent {
    pub(crate) index: Index,
    pub(crate) instance: InstanceId,
    pub(crate) body: Bytes,
}

impl SessionRecord {
    pub(crate) fn effect(&self, sequence: Sequence) -> Option<&Effect> {
        self.effects.get(usize::try_from(sequence.0.checked_sub(1)?).ok()?)
    }

    /// Only open sessions that were not given up get events.
    pub(crate) fn gets_events(&self) -> bool {
        self.ended.is_none() && self.given_up.is_none()
    }

    /// The client has the replies below this sequence number.
    fn acknowledge(&mut self, lowest_unanswered: Sequence) {
        self.lowest = self.lowest.max(lowest_unanswered.min(self.last().next()));
    }

    /// The last sequence number in the log.
    pub(crate) fn last(&self) -> Sequence {
        Sequence(self.effects.len() as u64)
    }
}

/// All sessions.
#[derive(Clone)]
pub(crate) struct Model {
    /// The log index of the last applied entry. Every other index in the model is an entry's number.
    pub(crate) log_index: Index,
    /// The number of the last applied entry.
    pub(crate) applied: Index,
    /// By how much the numbers exceed the log indexes, after each entry that changed this.
    ahead: BTreeMap<Index, u64>,
    limits: Limits,
    pub(crate) sessions: BTreeMap<SessionId, SessionRecord>,
    /// The open session of each client.
    pub(crate) open: BTreeMap<ClientId, LiveSession>,
    /// The commands that clients have submitted.
    pub(crate) submitted: BTreeMap<Request, Bytes>,
    not_done: BTreeSet<Request>,
    /// Grants of locks, by lock and token. True if the term changed while the holder
    /// waited.
    pub(crate) grants: BTreeMap<(ResourceId, Index), bool>,
    /// Term in which each request for a lock began to wait.
    waiting: BTreeMap<Request, Term>,
    pub(crate) reference: Reference,
    /// The earlier versions of the servers that have refused a query as unknown, by the index of their state.
    pub(crate) refusals: BTreeSet<(Index, Version)>,
    /// The sessions of which a server has reported a hung call.
    pub(crate) hung: BTreeSet<SessionId>,
    /// Situations that are not counted yet.
    pub(crate) situations: Vec<Situation>,
}

impl Model {
    pub(crate) fn new(settings: &Settings) -> Self {
        let limits = Limits { sessions: settings.server_sessions, window: settings.server_window };
        let reference = Reference::new(limits, settings.program.as_ref());
        Model {
            log_index: Index::ZERO,
            applied: Index::ZERO,
            ahead: BTreeMap::new(),
            limits,
            sessions: BTreeMap::new(),
            open: BTreeMap::new(),
            submitted: BTreeMap::new(),
            not_done: BTreeSet::new(),
            grants: BTreeMap::new(),
            refusals: BTreeSet::new(),
            hung: BTreeSet::new(),
            waiting: BTreeMap::new(),
            reference,
            situations: Vec::new(),
        }
    }

    /// The number of the entry at a log index.
    pub(crate) fn number_of(&self, index: Index) -> Index {
        index.plus(self.ahead.range(..index).next_back().map_or(0, |(_, ahead)| *ahead))
    }

    /// The number of the entry before the last applied one.
    fn previous(&self) -> Index {
        self.number_of(self.log_index.previous())
    }

    /// The sessions that were open after an entry.
    pub(crate) fn open_at(&self, index: Index) -> impl Iterator<Item = SessionId> + '_ {
        let by_then = self.sessions.range(..=SessionId(index.0));
        by_then.filter(move |(_, record)| record.ended.is_none_or(|(at, _)| at > index)).map(|(id, _)| *id)
    }

    /// A client got the reply that a command was not executed. It must never be.
    pub(crate) fn not_done(&mut self, session: SessionId, sequence: Sequence) -> Check {
        let effect = self.sessions.get(&session).and_then(|record| record.effect(sequence));
        self.not_done.insert((session, sequence));
        check!(
            Invariant::NotDoneIsFinal,
            effect.is_none_or(|effect| effect.reply.is_none()),
            "the command has {effect:?}"
        )
    }

    /// All servers are restored to a copy. Open sessions keep their submitted commands and the results that
    /// they know.
    pub(crate) fn return_to(&mut self, copy: Model) {
        let later = std::mem::replace(self, copy);
        let applied = self.applied;
        let goes_on = |session: SessionId| session.0 <= applied.0;
        self.submitted.extend(later.submitted.into_iter().filter(|((session, _), _)| goes_on(*session)));
        self.not_done.extend(later.not_done.into_iter().filter(|(session, _)| goes_on(*session)));
    }

    /// Applies the next committed entry. Returns the session that it ended.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Result<Option<(SessionId, EndReason)>, Failure> {
        self.log_index = entry.id.index;
        self.applied = self.number_of(entry.id.index);
        let (term, number) = (entry.id.term, self.applied);
        let decoded = session_entry(entry);
        let mut ended = None;
        let EntryEffects { reply, events } = self.reference.apply(entry, self.applied);
        match decoded {
            Some(SessionEntry::Open(open)) => ended = self.open(open),
            Some(SessionEntry::Command(header, body)) if self.take_sequence(&header, reply.clone()) => {
                let checked = self.command(term, (header.session, header.sequence), &body, reply);
                checked.context(|| format!("command {} of session {}", header.sequence, header.session))?;
            }
            Some(SessionEntry::Skip(header)) => _ = self.take_sequence(&header, None),
            Some(SessionEntry::Close(close)) => ended = self.end(close.session, EndReason::Closed),
            Some(SessionEntry::Expire(expire)) if expire.decided_in == term => {
                ended = self.end(expire.session, EndReason::Expired);
                let expelled_in = self.sessions.get(&expire.session).and_then(|record| record.expelled_in);
                self.note(
                    Situation::ExpulsionAcrossLeaders,
                    expelled_in.is_some_and(|earlier| earlier < term),
                );
            }
            Some(SessionEntry::Acknowledge(list)) => {
                self.note(Situation::AcknowledgeFolded, !list.is_empty());
                for one in list {
                    let Some(record) = self.sessions.get_mut(&one.session) else { continue };
                    record.acknowledge(one.lowest_unanswered);
                }
            }
            Some(SessionEntry::Overflow(overflow)) if overflow.decided_in == term => {
                if let Some(record) = self.receiver(overflow.session) {
                    record.given_up = Some(number);
                    self.situations.push(Situation::OutboxOverflow);
                }
            }
            Some(SessionEntry::RaiseLevel(raise)) if raise.decided_in == term => {
                let before = self.reference.levels_at(self.previous()).of(&raise.kind);
                self.note(Situation::LevelRaised, 0 < before && before < raise.level);
                let is_raised = |skip: &Skip| skip.ahead > self.applied.since(self.log_index);
                if let Some(skip) = Skip::named(&raise.kind).filter(is_raised) {
                    self.ahead.insert(self.log_index, skip.ahead);
                }
            }
            _ => {}
        }
        events.into_iter().try_for_each(|(session, events)| self.add_events(term, session, &events))?;
        self.note_interventions(term);
        Ok(ended)
    }

    /// Records what the last entry has done on behalf of operators. An expelled session gets no more events.
    fn note_interventions(&mut self, term: Term) {
        for intervention in self.reference.table.interventions() {
            self.situations.push(match intervention {
                Intervention::Revoked { .. } => Situation::GrantRevoked,
                Intervention::Ignored { .. } => Situation::RevocationIgnored,
                Intervention::Audited { .. } => continue,
                _ => Situation::SessionEndedByOperator,
            });
            if let Some(record) = intervention.expelled().and_then(|session| self.sessions.get_mut(&session))
            {
                record.given_up.get_or_insert(self.applied);
                record.expelled_in.get_or_insert(term);
            }
        }
    }

    /// Records a situation if it has occurred.
    fn note(&mut self, situation: Situation, occurred: bool) {
        if occurred {
            self.situations.push(situation);
        }
    }

    /// The record of a session that gets events.
    fn receiver(&mut self, session: SessionId) -> Option<&mut SessionRecord> {
        self.sessions.get_mut(&session).filter(|record| record.gets_events())
    }

    fn add_events(&mut self, term: Term, session: SessionId, events: &[ExpectedEvent]) -> Check {
        let Some(record) = self.receiver(session) else {
            return fail!(
                Invariant::EventDelivery,
                "the entry at {} has events for session {session}",
                self.applied
            );
        };
        record.events.extend_from_slice(events);
        for ExpectedEvent { instance, body, .. } in events {
            if let Some((lock, kinds)) = self.reference.lock_of(*instance)
                && let Some(LockEvent::Granted { contender, token }) =
                    kinds.read_lock_event(self.applied, body)
            {
                self.grant(term, (session, contender), lock, token)?;
            }
        }
        Ok(())
    }

    /// Adds a grant. The token is the index of the entry that has granted the lock. So the tokens of a lock
    /// ascend.
    fn grant(&mut self, term: Term, request: Request, lock: ResourceId, token: Index) -> Check {
        self.grants.insert((lock, token), self.waiting.remove(&request).is_some_and(|since| since != term));
        check!(
            Invariant::ResourceGuarantees,
            token == self.applied,
            "{request:?} got token {token} of {lock} at {}",
            self.applied
        )
    }

    fn open(&mut self, request: Open) -> Option<(SessionId, EndReason)> {
        let (predecessor, ended) = match self.open.get(&request.client) {
            // Retries and late requests open no session.
            Some(old) if old.request.attempt == request.attempt && old.request.key == request.key => {
                return None;
            }
            Some(old) if old.predecessor == Some(request.attempt) => return None,
            Some(old) => (Some(old.request.attempt), self.end(old.session, EndReason::TakenOver)),
            None if self.open.len() >= self.limits.sessions => return None,
            None => (None, None),
        };
        let session = SessionId(self.applied.0);
        self.open.insert(request.client, LiveSession { session, request, predecessor });
        self.sessions.insert(session, SessionRecord { lowest: Sequence(1), ..SessionRecord::default() });
        ended
    }

    fn end(&mut self, session: SessionId, reason: EndReason) -> Option<(SessionId, EndReason)> {
        let record = self.sessions.get_mut(&session).filter(|record| record.ended.is_none())?;
        record.ended = Some((self.applied, reason));
        self.open.retain(|_, open| open.session != session);
        let before = self.reference.registry_at(self.previous())?;
        let (holders, waiters) = inspection::lock_requests(before);
        let held = holders.iter().any(|request| request.session == session);
        let waited = waiters.iter().any(|request| request.session == session);
        self.note(Situation::ExpiredWhileHolding, reason == EndReason::Expired && held);
        self.note(Situation::ExpiredWhileWaiting, reason == EndReason::Expired && waited);
        self.note(Situation::GhostTakenOver, reason == EndReason::TakenOver && (held || waited));
        Some((session, reason))
    }

    /// Records the effect of a command or a skip. Returns `false` if it is not the next one of an open
    /// session.
    fn take_sequence(&mut self, header: &CommandHeader, reply: Option<Bytes>) -> bool {
        let record = self.sessions.get_mut(&header.session);
        let Some(record) = record.filter(|record| record.ended.is_none()) else { return false };
        record.acknowledge(header.lowest_unanswered);
        let fits = header.sequence.since(record.lowest) < self.limits.window;
        let is_next = fits && header.sequence == record.last().next();
        if is_next {
            record.effects.push(Effect { index: self.applied, reply });
        }
        is_next
    }

    /// Checks a command that takes effect. `reply` is that of the reference copy.
    fn command(&mut self, term: Term, request: Request, body: &Bytes, reply: Option<Bytes>) -> Check {
        check!(
            Invariant::NotDoneIsFinal,
            !self.not_done.contains(&request),
            "it was called not done, now it is done"
        )?;
        let submitted = self.submitted.get(&request);
        check!(
            Invariant::AtMostOnce,
            submitted == Some(body),
            "it is {body:?}, submitted was {submitted:?}"
        )?;
        let Some(reply) = reply else {
            return fail!(Invariant::AtMostOnce, "the reference copy has not executed it");
        };
        self.note(Situation::LevelRefused, is_refusal(&reply, OperationStatus::UnknownOperation));
        if matches!(Envelope::decode(body), Ok(Envelope::Open(open)) if open.kind == TRANSACTIONS) {
            // The reply is a tag and a `Result`.
            self.note(Situation::TransactionApplied, reply.get(1) == Some(&0));
            self.note(Situation::TransactionRefused, reply.get(1) == Some(&1));
        }
        if matches!(Envelope::decode(body), Ok(Envelope::Open(open)) if open.kind == idempotency::LEVEL) {
            // The reply is a tag and a verdict.
            self.note(Situation::WriteReplayed, reply.get(1) == Some(&2));
        }
        if let Ok(Envelope::Operation(operation, _)) = Envelope::decode(body)
            && operation.number == Acquire::NUMBER
            && let Some((lock, kinds)) = self.reference.lock_of(operation.instance)
        {
            match kinds.read_acquired(self.applied, &reply) {
                Some(Acquired::Granted { token }) => self.grant(term, request, lock, token)?,
                Some(Acquired::Waiting) => _ = self.waiting.insert(request, term),
                _ => {}
            }
        }
        Ok(())
    }

    /// Compares the answer to a query with that of the reference copy. Servers don't know a session after its
    /// end.
    pub(crate) fn check_answer(
        &mut self,
        invariant: Invariant,
        session: SessionId,
        query: &Bytes,
        outcome: &Outcome,
    ) -> Check {
        if !self.open_at(outcome.index).any(|open| open == session) {
            return Ok(());
        }
        // A server that has returned to an earlier version refuses a query that it lacks (M2).
        if is_refusal(&outcome.body, OperationStatus::UnknownOperation)
            && self.is_lacked(session, query, outcome.index)
        {
            return Ok(());
        }
        // The client of a hung query gets an error (W2).
        if self.hung.contains(&session)
            && String::from_utf8_lossy(&outcome.body).contains("did not return within")
        {
            return Ok(());
        }
        // The other answers depend on the servers that are connected.
        if let Some(FindKind { kind }) = FindKind::decode(query) {
            let is_on = self.reference.levels_at(outcome.index).of(&kind) > 0;
            let state = FindKind::read_answer(&outcome.body);
            let is_right = state.is_some_and(|state| (state == KindState::On) == is_on);
            return check!(invariant, is_right, "{kind} is {state:?} at {}", outcome.index);
        }
        // Each server keeps its own snapshots and reservations for transactions (M17), and the reference has
        // none. The programs check what they read from a snapshot.
        let query = match &query[..] {
            [TRANSACTION_SUPPORT, TAKE_SNAPSHOT, reading @ ..] => &[&[READING], reading].concat().into(),
            [TRANSACTION_SUPPORT, ..] => return Ok(()),
            _ => query,
        };
        let expected = self.reference.answer(session, query, outcome.index);
        let is_right = match expected.strip_suffix(EMPTY_NOTE).filter(|_| query.starts_with(&[READING])) {
            Some(results) => outcome.body.starts_with(results),
            None => outcome.body == expected,
        };
        let query = Envelope::decode(query);
        check!(invariant, is_right, "{query:?} got {outcome:?}, must be {expected:?}")
    }

    /// Returns whether a server that lacks an operation of a query has refused a query at this index. Once
    /// the instance is closed, its kind is unknown, and each earlier version counts.
    fn is_lacked(&self, session: SessionId, query: &Bytes, index: Index) -> bool {
        let needed = self.reference.registry.needs(session, query);
        let lacks = |version: &Version| {
            needed.is_empty() || needed.iter().any(|it| version.level(&it.kind) < it.level)
        };
        self.refusals.iter().any(|(at, version)| *at == index && lacks(version))
    }
}
