//! The interface of a replicated state machine. Commands, replies and queries are bytes.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read, Write};
use std::panic::RefUnwindSafe;
use std::time::Duration;

use atomix_protocol::client::EndReason;
use atomix_protocol::expulsion::Expulsion;
use atomix_protocol::overview::{ClientInfo, ListParticipants};
use atomix_protocol::{ClusterTime, Index, InstanceId, Sequence, SessionId, codec, limits};
use bytes::Bytes;
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use thiserror::Error;

use crate::server::access::Access;
use crate::server::digests::Traced;
use crate::server::interventions::Intervention;
use crate::server::levels::{EVENT_ROOM, KindLevel, Levels};
use crate::server::participants::ResourceParticipants;
use crate::server::sizes::Sizes;
use crate::server::stand_in::StandIn;
use crate::server::tally::Tally;
use crate::server::timers::{TimerId, Timers};

/// Bytes that an event counts for beside its body, when the room for optional events is measured.
const EVENT_CHARGE: u64 = 32;

/// Bytes of a session's events in one entry from which [`Context::empty_oversized_events`] leaves events out.
/// The rest of the frame is for the empty ones. All replicas must decide alike, so the value never changes.
const FULL_FRAME: u64 = limits::EVENT_BYTES as u64 - (64 << 10);

/// Bytes of a frame that [`Context::exceeds_a_frame`] keeps free. The value never changes either.
const FRAME_RESERVE: u64 = 1 << 10;

/// The receivers of an event.
type Receivers = Vec<(SessionId, InstanceId)>;

/// A deterministic state machine. Every replica makes the same calls in the same order, and must end in the
/// same state.
///
/// A server makes one call at a time. Every method must accept any input. A malformed command gets a reply
/// that reports it, and leaves the state as it was.
///
/// An implementation must not use clocks, randomness other than [`Context::random`], the iteration order of
/// hash maps, or I/O. A panic stops the replica.
///
/// In place of a reply or an answer that fits no frame, the client gets a
/// [`ReplyTooLarge`](atomix_protocol::oversize::ReplyTooLarge).
pub trait StateMachine: Send {
    /// Applies a command of a session and returns its reply. Called exactly once per command, in log order.
    fn apply(&mut self, cx: &mut Context<'_>, command: &Bytes) -> Bytes;

    /// Answers a query from the current state. Called between commands.
    fn query(&self, cx: &QueryContext<'_>, query: &Bytes) -> Bytes;

    /// Cleans up after a session that has ended. No further command of it is applied (S9).
    ///
    /// Each call does a bounded amount of work. The table repeats the call at later indexes until it returns
    /// [`Slice::Done`]. After the first call, the session must not be granted anything new.
    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice;

    /// Handles a timer that was set by [`Context::timers`]. It fires before the entry whose time passes its
    /// deadline.
    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId);

    /// Returns the resource kinds that this binary supports, with the highest operation of each.
    fn kinds(&self) -> Vec<KindLevel>;

    /// Returns further levels of this binary under names that are not kinds, such as code revisions of kinds.
    fn further_levels(&self) -> Vec<KindLevel> {
        Vec::new()
    }

    /// Returns the levels that a replica needs in order to apply a command. A server that lacks a committed
    /// one stops before the command. The engine asks only while servers have different levels.
    fn needs(&self, _session: SessionId, _command: &Bytes) -> Vec<KindLevel> {
        Vec::new()
    }

    /// Returns whether the state has a resource of a kind. A server without that kind can't join.
    fn uses(&self, _kind: &str) -> bool {
        false
    }

    /// Returns the current state as a value that another thread can write out later. The call must be cheap,
    /// because it delays writes. Equal states must give equal bytes.
    fn snapshot(&self) -> Box<dyn SnapshotSource>;

    /// Replaces the state by a snapshot.
    ///
    /// # Errors
    /// If the bytes are not a snapshot that this binary can read. The state is then unspecified, and the
    /// replica stops.
    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError>;

    /// Does the same as [`StateMachine::restore`] while it reads the snapshot. Implement it so that a start needs no
    /// memory for the snapshot beside the state. The default reads the whole snapshot first.
    ///
    /// Corrupt bytes may make a read fail only at the end. The server then drops this state machine.
    ///
    /// # Errors
    /// As [`StateMachine::restore`], and if a read fails.
    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        let mut whole = Vec::new();
        snapshot.read_to_end(&mut whole).map_err(|error| RestoreError(error.to_string()))?;
        self.restore(whole.into())
    }

    /// Returns an empty state machine with the same kinds. Another thread restores a snapshot into it while
    /// this one still serves, and it then takes this one's place.
    ///
    /// By default there is none. The snapshot is then restored into this state machine, and the server stands
    /// still meanwhile.
    fn fresh(&self) -> Option<Box<dyn StateMachine>> {
        None
    }

    /// Learns that a new cluster begins with this state. `last` is the last entry that the state contains,
    /// and the new log continues after `first`. The call comes once, before any server of the new cluster
    /// runs.
    ///
    /// # Errors
    /// If the state can't be prepared. No cluster is formed then.
    fn cluster_restored(&mut self, _last: Index, _first: Index) -> Result<(), RestoreError> {
        Ok(())
    }

    /// Returns this state machine for readers in the server's process. `None`, the default, if it has none.
    fn for_local_reads(&self) -> Option<&dyn Any> {
        None
    }

    /// Returns whether a leader may log a command. The client of a refused one gets
    /// [`NotDone::Malformed`](crate::NotDone::Malformed). [`StateMachine::apply`] must accept such a command
    /// all the same, because another leader may have logged it.
    fn admits(&self, _session: SessionId, _command: &Bytes) -> bool {
        true
    }

    /// Returns whether a command only opens or closes something that a client reads. A server whose disk is
    /// full still logs some of these.
    fn serves_readers(&self, _command: &Bytes) -> bool {
        false
    }

    /// Returns the resources that a query selects, from its position on, each with its participants. The
    /// caller takes as many as fit into a page. By default there are none.
    fn participants(
        &self,
        _query: &ListParticipants,
    ) -> Box<dyn Iterator<Item = ResourceParticipants<'_>> + '_> {
        Box::new(std::iter::empty())
    }

    /// Returns why this state machine has expelled a session with [`Context::intervene`], if it knows.
    fn expulsion(&self, _session: SessionId) -> Option<Expulsion> {
        None
    }

    /// Returns the resource that a command or a query concerns, so that operators can find the busiest ones.
    #[doc(hidden)]
    fn path_of(&self, _session: SessionId, _request: &Bytes) -> Option<String> {
        None
    }

    /// Returns the time of the last request in a *delegated* session. Such a session has no client, and never
    /// expires by itself: see [`StateMachine::take_ended_session`].
    #[doc(hidden)]
    fn last_delegated_request(&self, _session: SessionId) -> Option<ClusterTime> {
        None
    }

    /// Returns a delegated session that this entry is to end. The table may decline, because one entry ends at
    /// most one session whose clean-up goes on. A later entry must then name the session again.
    #[doc(hidden)]
    fn take_ended_session(&mut self) -> Option<(SessionId, EndReason)> {
        None
    }

    /// Learns of the first entry of a leader, before the timers of that entry fire.
    #[doc(hidden)]
    fn leader_changed(&mut self, _cx: &mut Context<'_>) {}

    /// Returns the sizes of the state. `None`, the default, if this state machine does not know them. The size
    /// of the newest snapshot then stands for that of the state, and no quota applies.
    fn sizes(&self) -> Option<&dyn Sizes> {
        None
    }

    /// Returns the same as [`StateMachine::sizes`], for a measurement.
    fn sizes_mut(&mut self) -> Option<&mut dyn Sizes> {
        None
    }

    /// Returns the rules for clients. `None`, the default, if this state machine keeps none.
    fn access(&self) -> Option<&dyn Access> {
        None
    }

    /// Returns the part that servers compare with each other. `None`, the default, if there is none.
    fn traced(&mut self) -> Option<&mut dyn Traced> {
        None
    }

    /// Returns what answers for this state machine during a long call. Without one, new connections wait for
    /// the end of the call, if there are rules.
    #[doc(hidden)]
    fn stand_in(&self) -> Option<Box<dyn StandIn>> {
        None
    }

    /// Returns a name and a number for commands that may take long, and about equally long. A leader learns the
    /// cost of each such operation.
    #[doc(hidden)]
    fn timed_operation(&self, _session: SessionId, _command: &Bytes) -> Option<(&'static str, u16)> {
        None
    }

    /// Learns how long the last entry has taken, which must not affect the replicated state. Returns large
    /// values that the entry has removed. Another thread frees them.
    #[doc(hidden)]
    fn after_entry(&mut self, _took: Duration) -> Option<Box<dyn Send>> {
        None
    }
}

/// A state that another thread can write out.
pub trait SnapshotSource: Send {
    /// Writes the whole state. If `out` has failed, the caller may call again, and the same state is written
    /// from its beginning.
    ///
    /// # Errors
    /// If `out` fails.
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()>;
}

impl SnapshotSource for Bytes {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self)
    }
}

/// Whether the clean-up of an ended session is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slice {
    /// The clean-up is complete.
    Done,
    /// The method must be called again.
    More,
}

/// Why a snapshot can't be restored.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("this server can't read the snapshot: {}", atomix_protocol::text::brief(.0))]
pub struct RestoreError(pub String);

/// Events that a state machine has published in one call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Published {
    /// The events, in order.
    pub events: Vec<Publication>,
    /// Whether clients must acknowledge the events at once.
    pub atomic: bool,
    /// Whether the reply waits for the acknowledgements.
    pub holds_reply: bool,
}

/// One event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// The sessions that get the event, each with the instance that it is for.
    pub to: Vec<(SessionId, InstanceId)>,
    /// Body of the event, shared by all outboxes that contain it.
    pub body: Bytes,
}

/// Access of a state machine to its surroundings while it applies an entry.
#[derive(Debug)]
pub struct Context<'a> {
    index: Index,
    time: ClusterTime,
    session: Option<SessionId>,
    sequence: Sequence,
    levels: &'a Levels,
    timers: &'a mut Timers,
    published: &'a mut Published,
    /// Number of the events that earlier calls have published in this entry.
    earlier_events: usize,
    outboxes: Option<&'a dyn Outboxes>,
    interventions: Option<&'a mut Vec<Intervention>>,
    random: Option<Xoshiro256PlusPlus>,
    tally: Tally,
    is_closing: bool,
}

/// Timers and events of a state machine at one moment of a call. See [`Context::undo`].
#[derive(Clone, Debug)]
pub struct Savepoint {
    timers: Timers,
    events: usize,
    interventions: usize,
    atomic: bool,
    holds_reply: bool,
}

/// Amount of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Number of indexes with events.
    pub events: u64,
    /// Bytes of their distinct bodies, with a flat charge for each index, body and event.
    pub bytes: u64,
}

/// The events that clients have not acknowledged, according to the log. All replicas agree on them.
pub(crate) trait Outboxes: fmt::Debug + Send + Sync + RefUnwindSafe {
    /// Returns the unacknowledged events of a session, and zero if it is not open.
    fn backlog(&self, session: SessionId) -> Backlog;

    /// Returns the timeout of a session, if it is open.
    fn timeout(&self, session: SessionId) -> Option<Duration>;

    /// Returns the client of a session, if it is open.
    fn client(&self, session: SessionId) -> Option<ClientInfo>;
}

impl<'a> Context<'a> {
    /// Creates a context for the session table or a test.
    pub fn new(
        index: Index,
        time: ClusterTime,
        session: Option<SessionId>,
        sequence: Sequence,
        levels: &'a Levels,
        timers: &'a mut Timers,
        published: &'a mut Published,
    ) -> Self {
        Context {
            index,
            time,
            session,
            sequence,
            levels,
            timers,
            earlier_events: published.events.len(),
            published,
            outboxes: None,
            interventions: None,
            random: None,
            tally: Tally::default(),
            is_closing: false,
        }
    }

    /// Sets [`Context::is_closing`].
    pub(crate) fn closing(self, is_closing: bool) -> Self {
        Context { is_closing, ..self }
    }

    /// Returns whether this call is the first step of the clean-up after a session that its client has
    /// closed. Later steps don't know why the session has ended.
    #[must_use]
    pub fn is_closing(&self) -> bool {
        self.is_closing
    }

    /// Adds the outboxes. Without them, every session has room for events.
    pub(crate) fn with_outboxes(self, outboxes: &'a dyn Outboxes) -> Self {
        Context { outboxes: Some(outboxes), ..self }
    }

    /// Adds the list of interventions. Without it, they have no effect.
    pub(crate) fn with_interventions(self, interventions: &'a mut Vec<Intervention>) -> Self {
        Context { interventions: Some(interventions), ..self }
    }

    /// Reports a step of an operator's command. If it expels a session, the table gives that session up at
    /// the end of this entry. [`Context::undo`] reverts only audit records.
    pub fn intervene(&mut self, intervention: Intervention) {
        if let Some(interventions) = &mut self.interventions {
            interventions.push(intervention);
        }
    }

    /// Returns the timeout of a session. `None` if it is not open.
    #[must_use]
    pub fn timeout_of(&self, session: SessionId) -> Option<Duration> {
        self.outboxes?.timeout(session)
    }

    /// Returns the client of a session, for the reply to an operator. `None` if the session is not open. No
    /// decision may depend on more than its name, because a later version may keep more.
    #[must_use]
    pub fn client_of(&self, session: SessionId) -> Option<ClientInfo> {
        self.outboxes?.client(session)
    }

    /// Returns a savepoint for [`Context::undo`].
    #[must_use]
    pub fn savepoint(&self) -> Savepoint {
        let Published { events, atomic, holds_reply } = &*self.published;
        Savepoint {
            timers: self.timers.clone(),
            events: events.len(),
            interventions: self.interventions.as_deref().map_or(0, Vec::len),
            atomic: *atomic,
            holds_reply: *holds_reply,
        }
    }

    /// Reverts all timers, events and audit records since a savepoint.
    pub fn undo(&mut self, savepoint: Savepoint) {
        if let Some(interventions) = &mut self.interventions {
            let first = savepoint.interventions.min(interventions.len());
            let is_record = |step: &mut Intervention| matches!(step, Intervention::Audited { .. });
            interventions.extract_if(first.., is_record).for_each(drop);
        }
        *self.timers = savepoint.timers;
        self.published.events.truncate(savepoint.events);
        // The tally has counted events that are gone now.
        self.tally = Tally::default();
        self.published.atomic = savepoint.atomic;
        self.published.holds_reply = savepoint.holds_reply;
    }

    /// Replaces each event since a savepoint by an empty one, for each session whose frame has no room left
    /// for it. The client then learns that an event is missing. Otherwise it would lose its session.
    pub fn empty_oversized_events(&mut self, savepoint: &Savepoint) {
        let charge = |event: &Publication| event.body.len() as u64 + EVENT_CHARGE;
        let events = &mut self.published.events;
        if events.iter().map(charge).sum::<u64>() <= FULL_FRAME {
            return;
        }
        self.tally = Tally::default();
        let mut used: BTreeMap<SessionId, u64> = BTreeMap::new();
        for (place, event) in std::mem::take(events).into_iter().enumerate() {
            let bytes = charge(&event);
            let may_be_missed = place >= savepoint.events;
            // The instances of a session share one body.
            let mut has_room = BTreeMap::new();
            let (told, left_out): (Vec<_>, Vec<_>) = event.to.into_iter().partition(|(session, _)| {
                *has_room.entry(*session).or_insert_with(|| {
                    let used = used.entry(*session).or_default();
                    let fits = !may_be_missed || *used + bytes <= FULL_FRAME;
                    *used += if fits { bytes } else { EVENT_CHARGE };
                    fits
                })
            });
            let parts = [
                Publication { to: told, body: event.body },
                Publication { to: left_out, body: Bytes::new() },
            ];
            events.extend(parts.into_iter().filter(|part| !part.to.is_empty()));
        }
    }

    /// Encodes the events and timer changes since a savepoint. All replicas get the same bytes, which are
    /// hashed to compare them.
    #[must_use]
    pub fn done_since(&self, savepoint: &Savepoint) -> Bytes {
        let events = self.published.events.get(savepoint.events..).unwrap_or_default();
        let events: Vec<_> = events.iter().map(|event| (&event.to, &event.body)).collect();
        codec::to_bytes(&(events, self.published.atomic, self.timers.changes_since(&savepoint.timers)))
    }

    /// Returns the index of the current entry.
    #[must_use]
    pub fn index(&self) -> Index {
        self.index
    }

    /// Returns the cluster time of the current entry.
    #[must_use]
    pub fn time(&self) -> ClusterTime {
        self.time
    }

    /// Returns the session whose command is applied. `None` in a timer or clean-up.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.session
    }

    /// Returns the sequence of the command in its session; zero in a timer or clean-up.
    #[must_use]
    pub fn sequence(&self) -> Sequence {
        self.sequence
    }

    /// Returns the level of a kind, that is, the highest operation that may be applied; zero if the kind has
    /// none. The state machine must refuse operations above the level. A binary that lacks an operation up to
    /// the level must stop.
    #[must_use]
    pub fn level(&self, kind: &str) -> u16 {
        self.levels.of(kind)
    }

    /// Returns the timers.
    pub fn timers(&mut self) -> &mut Timers {
        self.timers
    }

    /// Publishes an event to sessions, each with the instance that it is for. Sessions that are not open are
    /// skipped. A session gets the events of one index together, in order, and before the reply of that
    /// index.
    pub fn publish(&mut self, to: Vec<(SessionId, InstanceId)>, body: Bytes) {
        self.published.events.push(Publication { to, body });
    }

    /// Takes the events of this call away from some sessions. Returns the receivers that they had.
    #[doc(hidden)]
    pub fn divert_events(&mut self, is_diverted: impl Fn(SessionId) -> bool) -> Vec<(SessionId, InstanceId)> {
        let mut diverted = Vec::new();
        for event in self.published.events.iter_mut().skip(self.earlier_events) {
            diverted.extend(event.to.extract_if(.., |(session, _)| is_diverted(*session)));
        }
        if !diverted.is_empty() {
            self.tally = Tally::default();
        }
        diverted
    }

    /// Publishes an event that slow clients may miss. Returns the receivers whose session's outbox is too
    /// full for it.
    ///
    /// All replicas decide alike, because they count acknowledgements in the log only.
    // Implements E7 of protocol.md.
    pub fn publish_optional(
        &mut self,
        to: Vec<(SessionId, InstanceId)>,
        body: Bytes,
    ) -> Vec<(SessionId, InstanceId)> {
        let event = Publication { to, body };
        let (told, left_out) = if self.level(EVENT_ROOM) > 0 {
            self.split_by_room(&event)
        } else {
            self.split_by_legacy_room(&event)
        };
        if !told.is_empty() {
            self.tally.with_room = Some(self.published.events.len());
            self.publish(told, event.body);
        }
        left_out
    }

    /// Returns the receivers of an optional event whose session has room for it, and the others.
    fn split_by_room(&mut self, event: &Publication) -> (Receivers, Receivers) {
        let events = &self.published.events;
        let over_limit = self.tally.sessions_above(limits::ROOM_ENTRY_BYTES, events, event);
        // Outboxes don't change within an entry, and a transaction has the same receivers again and again.
        if over_limit.is_empty() && self.tally.with_room.is_some_and(|earlier| events[earlier].to == event.to)
        {
            return (event.to.clone(), Vec::new());
        }
        event.to.iter().partition(|(session, _)| {
            let backlog = self.backlog(*session);
            backlog.events < limits::ROOM_EVENTS
                && backlog.bytes < limits::ROOM_BYTES
                && !over_limit.contains(session)
        })
    }

    /// Decides as servers without the level [`EVENT_ROOM`] do.
    fn split_by_legacy_room(&self, event: &Publication) -> (Receivers, Receivers) {
        let charge = |body: &Bytes| body.len() as u64 + EVENT_CHARGE;
        let published = &self.published.events;
        let mut in_entry = BTreeMap::new();
        // The count per session is needed only if the entry has published this much in total.
        if published.iter().map(|event| charge(&event.body)).sum::<u64>() > limits::OPTIONAL_ENTRY_BYTES {
            for event in published {
                for (to, _) in &event.to {
                    *in_entry.entry(*to).or_default() += charge(&event.body);
                }
            }
        }
        event.to.iter().partition(|(session, _)| {
            let backlog = self.backlog(*session);
            let outbox_has_room =
                backlog.events < limits::OPTIONAL_EVENTS && backlog.bytes < limits::OPTIONAL_EVENTS_BYTES;
            let entry_bytes = in_entry.get(session).copied().unwrap_or(0) + charge(&event.body);
            outbox_has_room && entry_bytes <= limits::OPTIONAL_ENTRY_BYTES
        })
    }

    /// Returns the bytes of the bodies of all events that the current entry has published so far.
    pub fn published_bytes(&mut self) -> u64 {
        self.tally.bodies(&self.published.events)
    }

    /// Returns whether the events of the current entry so far exceed the frame of a session. That would end
    /// the session.
    pub fn exceeds_a_frame(&mut self) -> bool {
        let frame = if self.level(EVENT_ROOM) > 0 { limits::ROOM_FRAME_BYTES } else { limits::EVENT_BYTES };
        self.tally.is_any_above(frame as u64 - FRAME_RESERVE, &self.published.events)
    }

    /// Returns the context for a query of `session` that is evaluated within the current entry.
    #[must_use]
    pub fn for_query(&self, session: SessionId) -> QueryContext<'a> {
        QueryContext { index: self.index, time: self.time, session, levels: self.levels }
    }

    /// Returns the events of earlier entries that a session has not acknowledged, according to the log. All
    /// replicas agree on them.
    #[must_use]
    pub fn backlog(&self, session: SessionId) -> Backlog {
        self.outboxes.map(|outboxes| outboxes.backlog(session)).unwrap_or_default()
    }

    /// Requests that clients acknowledge the events of this command at once. The query
    /// [`Delivered`](atomix_protocol::question::Delivered) waits for these acknowledgements.
    pub fn confirm_delivery(&mut self) {
        self.published.atomic = true;
    }

    /// Does the same as [`Context::confirm_delivery`], and delays the reply to this command until the
    /// acknowledgements have arrived.
    pub fn hold_reply(&mut self) {
        self.confirm_delivery();
        self.published.holds_reply = true;
    }

    /// Returns a random generator that is the same on every replica. Its seed is the index.
    pub fn random(&mut self) -> &mut Xoshiro256PlusPlus {
        let seed = self.index.0;
        self.random.get_or_insert_with(|| Xoshiro256PlusPlus::seed_from_u64(seed))
    }
}

/// Access of a state machine to its surroundings while it answers a query.
#[derive(Clone, Copy, Debug)]
pub struct QueryContext<'a> {
    /// Index of the last entry applied.
    pub index: Index,
    /// Cluster time of that entry.
    pub time: ClusterTime,
    /// The session that sent the query.
    pub session: SessionId,
    /// Levels after that entry.
    pub levels: &'a Levels,
}

impl QueryContext<'_> {
    /// Returns the level of a kind, that is, the highest operation that may be used, queries included. The
    /// state machine must refuse operations above the level. A binary that lacks an operation up to the level
    /// must stop.
    #[must_use]
    pub fn level(&self, kind: &str) -> u16 {
        self.levels.of(kind)
    }
}
