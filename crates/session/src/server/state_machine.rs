//! The interface of a replicated state machine. At this layer, commands, queries and responses are opaque
//! bytes.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::io::Read;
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
use crate::server::digests::Digests;
use crate::server::interventions::Intervention;
use crate::server::levels::{EVENT_ROOM, KindLevel, Levels};
use crate::server::participants::ResourceParticipants;
use crate::server::sizes::Sizes;
pub use crate::server::snapshot_source::SnapshotSource;
use crate::server::stand_in::StandIn;
use crate::server::tally::Tally;
use crate::server::timers::{TimerId, Timers};

/// The overhead that is counted for each event in addition to its body, in bytes.
const EVENT_CHARGE: u64 = 32;

/// [`Context::empty_oversized_events`] replaces an event with an empty one if that event would take the total
/// size of one session's events in a log entry above this limit.
///
/// The rest of the frame is reserved for those empty events. Every server must make the same decision, so
/// this value must never change.
const FULL_FRAME: u64 = limits::EVENT_BYTES as u64 - (64 << 10);

/// The number of bytes in a frame that [`Context::exceeds_a_frame`] keeps in reserve. Every server must make
/// the same decision, so this value must never change.
const FRAME_RESERVE: u64 = 1 << 10;

/// The recipients of an event.
type Receivers = Vec<(SessionId, InstanceId)>;

/// A deterministic state machine that the cluster replicates.
///
/// Every server makes the same calls in the same order, and must end up in the same state. An implementation
/// therefore must not use clocks, I/O, the iteration order of hash maps, or any randomness other than
/// [`Context::random`].
///
/// A server makes only one call at a time. Every method must handle arbitrary input, because a panic stops
/// the server. For a malformed command, you should leave the state unchanged and return a response that
/// reports the problem.
///
/// If a response is too large for a frame, the client receives a
/// [`ReplyTooLarge`](atomix_protocol::oversize::ReplyTooLarge) instead.
pub trait StateMachine: Send {
    /// Applies a session's command and returns the response.
    ///
    /// This method is called exactly once for each command, in log order.
    fn apply(&mut self, cx: &mut Context<'_>, command: &Bytes) -> Bytes;

    /// Answers a query from the current state. This method is called between commands.
    fn query(&self, cx: &QueryContext<'_>, query: &Bytes) -> Bytes;

    /// Cleans up after a session has ended. No more commands from that session are applied.
    ///
    /// Each call must do only a bounded amount of work. The session table calls this method again at later
    /// log entries until it returns [`Slice::Done`]. After the first call, you must not give the session
    /// anything new, such as a lock.
    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice;

    /// Handles a timer that was set through [`Context::timers`].
    ///
    /// A timer fires just before the first log entry whose time has reached the timer's deadline.
    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId);

    /// Returns the resource types that this binary supports, each with its highest operation number.
    fn kinds(&self) -> Vec<KindLevel>;

    /// Returns any other versions that this binary announces under names that aren't resource types, such as
    /// the code revisions of its resource types.
    fn further_levels(&self) -> Vec<KindLevel> {
        Vec::new()
    }

    /// Returns the feature versions that a server must support in order to apply a command.
    ///
    /// If one of these versions is committed and a server doesn't support it, that server stops before it
    /// applies the command. The engine only calls this method while the servers support different versions.
    fn needs(&self, _session: SessionId, _command: &Bytes) -> Vec<KindLevel> {
        Vec::new()
    }

    /// Returns `true` if the state contains a resource of the given type. A server that doesn't support such
    /// a type can't join the cluster.
    fn uses(&self, _kind: &str) -> bool {
        false
    }

    /// Captures the current state as a value that another thread can write out later.
    ///
    /// This method must be cheap, because writes wait for it. Equal states must produce identical bytes.
    fn snapshot(&self) -> Box<dyn SnapshotSource>;

    /// Replaces the state with the contents of a snapshot.
    ///
    /// # Errors
    /// Returns an error if the bytes aren't a snapshot that this binary can read. The state is then
    /// unspecified, and the server stops.
    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError>;

    /// Replaces the state with the contents of a snapshot that is read from a stream.
    ///
    /// The default implementation reads the whole snapshot into memory and calls [`StateMachine::restore`].
    /// Override it so that a starting server doesn't need memory for both the snapshot and the state.
    ///
    /// If the snapshot is corrupt, the reader may not return an error until the very end. The server then
    /// drops this state machine.
    ///
    /// # Errors
    /// Returns an error if reading fails, or if the bytes aren't a snapshot that this binary can read.
    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        let mut whole = Vec::new();
        snapshot.read_to_end(&mut whole).map_err(|error| RestoreError(error.to_string()))?;
        self.restore(whole.into())
    }

    /// Returns a new, empty state machine that supports the same resource types.
    ///
    /// The server restores a snapshot into the new state machine on another thread while this one keeps
    /// serving, and then swaps them.
    ///
    /// The default implementation returns `None`. The server then restores snapshots directly into this state
    /// machine, and is paused while it does so.
    fn fresh(&self) -> Option<Box<dyn StateMachine>> {
        None
    }

    /// Prepares the state to become the initial state of a new cluster.
    ///
    /// `last` is the number of the last log entry that the state includes, and the new cluster's log
    /// continues after `first`. This method is called once, before any server of the new cluster runs.
    ///
    /// # Errors
    /// Returns an error if the state can't be prepared, in which case the cluster isn't created.
    fn cluster_restored(&mut self, _last: Index, _first: Index) -> Result<(), RestoreError> {
        Ok(())
    }

    /// Prepares a restored state for cluster time to skip ahead by the age of its backup (T4).
    ///
    /// The old cluster's clients may have kept renewing their locks after the backup, so the state machine
    /// must postpone the deadlines that protect them.
    #[doc(hidden)]
    fn before_time_skip(&mut self, _cx: &mut Context<'_>, _by: Duration) {}

    /// Returns the value that readers in the server's process can access directly. The default implementation
    /// returns `None`, which means that local reads aren't supported.
    fn for_local_reads(&self) -> Option<&dyn Any> {
        None
    }

    /// Returns `true` if the leader may add a command to the log.
    ///
    /// If this method returns `false`, the client receives [`NotDone::Malformed`](crate::NotDone::Malformed).
    /// [`StateMachine::apply`] must still be able to handle such a command, because another leader may have
    /// logged it.
    fn admits(&self, _session: SessionId, _command: &Bytes) -> bool {
        true
    }

    /// Returns `true` if a command may have the largest size that any server supports, whatever the leader's
    /// own limit is.
    #[doc(hidden)]
    fn may_be_large(&self, _session: SessionId, _command: &Bytes) -> bool {
        false
    }

    /// Returns `true` if a command only opens or closes something that a client reads.
    ///
    /// A server still logs some of these commands when its disk is full.
    fn serves_readers(&self, _command: &Bytes) -> bool {
        false
    }

    /// Returns how long a command waits for a lock or other grant. Returns `None` if the command waits
    /// without a limit, or doesn't request a grant.
    #[doc(hidden)]
    fn wait_limit(&self, _session: SessionId, _command: &Bytes) -> Option<Duration> {
        None
    }

    /// Returns the resources that a query selects, each with its holders, waiters and watchers, starting at
    /// the query's position.
    ///
    /// The caller takes as many resources as fit in a page. The default implementation returns none.
    fn participants(
        &self,
        _query: &ListParticipants,
    ) -> Box<dyn Iterator<Item = ResourceParticipants<'_>> + '_> {
        Box::new(std::iter::empty())
    }

    /// Returns the reason why this state machine forcibly ended a session through [`Context::intervene`], if
    /// the reason is known.
    fn expulsion(&self, _session: SessionId) -> Option<Expulsion> {
        None
    }

    /// Returns the path of the resource that a command or query is for, so that operators can find the
    /// busiest resources.
    #[doc(hidden)]
    fn path_of(&self, _session: SessionId, _request: &Bytes) -> Option<String> {
        None
    }

    /// Returns the time of a delegated session's last request, or `None` if the session isn't delegated.
    ///
    /// A *delegated* session is one that the cluster keeps for a gateway's caller (L31). It has no connected
    /// client, and the leader never expires it. Instead, the state machine ends it through
    /// [`StateMachine::take_ended_session`].
    #[doc(hidden)]
    fn last_delegated_request(&self, _session: SessionId) -> Option<ClusterTime> {
        None
    }

    /// Returns a delegated session that should end in the current log entry, if there is one.
    ///
    /// The table may leave the session open, because each entry can start only one unfinished cleanup, and a
    /// command can't end its own session. In that case, this method must return the session again for a later
    /// entry.
    #[doc(hidden)]
    fn take_ended_session(&mut self) -> Option<(SessionId, EndReason)> {
        None
    }

    /// Notifies the state machine of a new leader's first log entry. This is called before any timers fire
    /// for that entry.
    #[doc(hidden)]
    fn leader_changed(&mut self, _cx: &mut Context<'_>) {}

    /// Returns the part of the state machine that reports the size of its state.
    ///
    /// The default implementation returns `None`, which means that the size is unknown. The server then uses
    /// the size of the newest snapshot instead, and doesn't enforce quotas.
    fn sizes(&self) -> Option<&dyn Sizes> {
        None
    }

    /// Returns mutable access to the part of the state machine that reports its size, for taking a
    /// measurement. See [`StateMachine::sizes`].
    fn sizes_mut(&mut self) -> Option<&mut dyn Sizes> {
        None
    }

    /// Returns the state machine's ACL rules and access tokens. The default implementation returns `None`,
    /// which means that it keeps none.
    fn access(&self) -> Option<&dyn Access> {
        None
    }

    /// Returns the part of the state machine that servers compare in order to detect divergence. The default
    /// implementation returns `None`, which means that there is nothing to compare.
    fn digests(&mut self) -> Option<&mut dyn Digests> {
        None
    }

    /// Returns a stand-in that responds for this state machine during a long call.
    ///
    /// If there is no stand-in and the cluster has ACL rules, new connections have to wait until the call
    /// returns.
    #[doc(hidden)]
    fn stand_in(&self) -> Option<Box<dyn StandIn>> {
        None
    }

    /// Returns a name and a number that classify a potentially slow command, or `None` for any other command.
    ///
    /// Commands in the same class should take about equally long, because the leader learns the cost of each
    /// class.
    #[doc(hidden)]
    fn timed_operation(&self, _session: SessionId, _command: &Bytes) -> Option<(&'static str, u16)> {
        None
    }

    /// Tells the state machine how long the last log entry took to apply. This must not affect the replicated
    /// state.
    ///
    /// Returns any large values that the entry removed, so that another thread can drop them.
    #[doc(hidden)]
    fn after_entry(&mut self, _took: Duration) -> Option<Box<dyn Send>> {
        None
    }
}

/// Whether the cleanup after an ended session is complete, or needs another call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slice {
    /// The cleanup is complete.
    Done,
    /// There is more to clean up, so the method must be called again.
    More,
}

/// The error that is returned when a snapshot can't be restored. Contains the reason.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("this server can't read the snapshot: {}", atomix_protocol::text::brief(.0))]
pub struct RestoreError(pub String);

/// The events that a state machine published during one call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Published {
    /// The events, in the order in which they were published.
    pub events: Vec<Publication>,
    /// Whether clients must acknowledge the events immediately.
    pub atomic: bool,
    /// Whether the response to the command is held back until the events are acknowledged.
    pub holds_reply: bool,
}

/// A published event and its recipients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// The sessions that receive the event, each with the resource instance that the event is for.
    pub to: Vec<(SessionId, InstanceId)>,
    /// The body of the event, which all recipients share.
    pub body: Bytes,
}

/// The context in which a state machine applies a log entry.
///
/// The context provides the entry's number and time, and lets the state machine set timers and publish
/// events.
#[derive(Debug)]
pub struct Context<'a> {
    index: Index,
    time: ClusterTime,
    session: Option<SessionId>,
    sequence: Sequence,
    levels: &'a Levels,
    timers: &'a mut Timers,
    published: &'a mut Published,
    /// The number of events that earlier calls published during this log entry.
    earlier_events: usize,
    outboxes: Option<&'a dyn Outboxes>,
    interventions: Option<&'a mut Vec<Intervention>>,
    random: Option<Xoshiro256PlusPlus>,
    tally: Tally,
    is_closing: bool,
}

/// A record of a state machine's timers and events at one point during a call, to which [`Context::undo`] can
/// return.
#[derive(Clone, Debug)]
pub struct Savepoint {
    timers: Timers,
    events: usize,
    interventions: usize,
    atomic: bool,
    holds_reply: bool,
}

/// The number and size of a set of events, such as those that a session hasn't acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The number of log entries that published the events.
    pub events: u64,
    /// The size of the distinct event bodies in bytes, plus a fixed overhead for each log entry, body and
    /// event.
    pub bytes: u64,
}

/// A read-only view of the open sessions and their unacknowledged events. The view only depends on the log,
/// so it is the same on every server.
pub(crate) trait Outboxes: fmt::Debug + Send + Sync + RefUnwindSafe {
    /// Returns the number and size of a session's unacknowledged events, which are zero if the session isn't
    /// open.
    fn backlog(&self, session: SessionId) -> Backlog;

    /// Returns the timeout of a session, or `None` if the session isn't open.
    fn timeout(&self, session: SessionId) -> Option<Duration>;

    /// Returns information about a session's client, or `None` if the session isn't open.
    fn client(&self, session: SessionId) -> Option<ClientInfo>;
}

impl<'a> Context<'a> {
    /// Creates a context. Only the session table and tests need to call this.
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

    /// Sets the value that [`Context::is_closing`] returns.
    pub(crate) fn closing(self, is_closing: bool) -> Self {
        Context { is_closing, ..self }
    }

    /// Returns `true` if this call is the first cleanup step for a session that its client closed.
    ///
    /// Later cleanup steps can't tell why the session ended.
    #[must_use]
    pub fn is_closing(&self) -> bool {
        self.is_closing
    }

    /// Gives the context access to the sessions' outboxes. Without them, every outbox is assumed to be empty.
    pub(crate) fn with_outboxes(self, outboxes: &'a dyn Outboxes) -> Self {
        Context { outboxes: Some(outboxes), ..self }
    }

    /// Sets the list that collects interventions. Without such a list, interventions are ignored.
    pub(crate) fn with_interventions(self, interventions: &'a mut Vec<Intervention>) -> Self {
        Context { interventions: Some(interventions), ..self }
    }

    /// Reports a step in carrying out an operator's command.
    ///
    /// If the step forcibly ends a session, the session table abandons that session at the end of the current
    /// log entry. [`Context::undo`] only reverts interventions that are audit records.
    pub fn intervene(&mut self, intervention: Intervention) {
        if let Some(interventions) = &mut self.interventions {
            interventions.push(intervention);
        }
    }

    /// Returns the timeout of a session, or `None` if the session isn't open.
    #[must_use]
    pub fn timeout_of(&self, session: SessionId) -> Option<Duration> {
        self.outboxes?.timeout(session)
    }

    /// Returns information about a session's client for use in a response to an operator, or `None` if the
    /// session isn't open.
    ///
    /// The state machine must not base decisions on anything but the client's name, because a newer version
    /// of Atomix may keep more information.
    #[must_use]
    pub fn client_of(&self, session: SessionId) -> Option<ClientInfo> {
        self.outboxes?.client(session)
    }

    /// Returns a savepoint that you can later pass to [`Context::undo`].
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

    /// Reverts all timer changes, events and audit records since `savepoint` was taken.
    pub fn undo(&mut self, savepoint: Savepoint) {
        if let Some(interventions) = &mut self.interventions {
            let first = savepoint.interventions.min(interventions.len());
            let is_record = |step: &mut Intervention| matches!(step, Intervention::Audited { .. });
            interventions.extract_if(first.., is_record).for_each(drop);
        }
        *self.timers = savepoint.timers;
        self.published.events.truncate(savepoint.events);
        // Reset the tally, because it may include events that were just removed.
        self.tally = Tally::default();
        self.published.atomic = savepoint.atomic;
        self.published.holds_reply = savepoint.holds_reply;
    }

    /// Replaces each event that doesn't fit in a recipient's frame with an empty event, for that recipient
    /// only. Only events that were published since `savepoint` are affected.
    ///
    /// The empty event tells the client that it missed something. Without this replacement, the client would
    /// lose its session.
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
            // Decide once for each session, because all of its instances share one copy of the body.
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

    /// Returns an encoding of the events and timer changes since `savepoint`.
    ///
    /// The bytes are the same on every server whose state machine behaved identically, so the servers hash
    /// them to detect divergence.
    #[must_use]
    pub fn done_since(&self, savepoint: &Savepoint) -> Bytes {
        let events = self.published.events.get(savepoint.events..).unwrap_or_default();
        let events: Vec<_> = events.iter().map(|event| (&event.to, &event.body)).collect();
        codec::to_bytes(&(events, self.published.atomic, self.timers.changes_since(&savepoint.timers)))
    }

    /// Returns the number of the log entry that is being applied.
    #[must_use]
    pub fn index(&self) -> Index {
        self.index
    }

    /// Returns the cluster time of the log entry that is being applied.
    #[must_use]
    pub fn time(&self) -> ClusterTime {
        self.time
    }

    /// Returns the session whose command is being applied, or `None` during a timer or a session cleanup.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.session
    }

    /// Returns the sequence number of the command within its session, or zero during a timer or a session
    /// cleanup.
    #[must_use]
    pub fn sequence(&self) -> Sequence {
        self.sequence
    }

    /// Returns the enabled version of a resource type, which is the highest operation number that may be
    /// applied. Returns zero if the type isn't enabled.
    ///
    /// The state machine must reject operations with a higher number. If a command uses an operation that is
    /// enabled but that the binary doesn't support, the server must stop.
    #[must_use]
    pub fn level(&self, kind: &str) -> u16 {
        self.levels.of(kind)
    }

    /// Returns the state machine's timers, so that you can set or cancel them.
    pub fn timers(&mut self) -> &mut Timers {
        self.timers
    }

    /// Publishes an event to the given sessions, each paired with the resource instance that the event is
    /// for.
    ///
    /// Sessions that aren't open are skipped. A session receives all events from one log entry together and
    /// in order, before the response to that entry's command.
    pub fn publish(&mut self, to: Vec<(SessionId, InstanceId)>, body: Bytes) {
        self.published.events.push(Publication { to, body });
    }

    /// Removes the sessions that match `is_diverted` from the recipients of the events that the current call
    /// published. Returns the removed recipients.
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

    /// Publishes an event that slow clients are allowed to miss.
    ///
    /// Returns the recipients that were skipped because their sessions have too many unacknowledged events.
    /// Every server skips the same recipients, because only acknowledgments that are in the log count.
    // Implements E7 of protocol/events.md.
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

    /// Splits the recipients of an optional event into those whose sessions have capacity for it and those
    /// whose sessions don't.
    fn split_by_room(&mut self, event: &Publication) -> (Receivers, Receivers) {
        let events = &self.published.events;
        let over_limit = self.tally.sessions_above(limits::ROOM_ENTRY_BYTES, events, event);
        // Outboxes don't change while an entry is applied. If the same recipients all had capacity for an
        // earlier event, there is no need to check them again. This is common, because a transaction often
        // publishes many events to the same recipients.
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

    /// Like `split_by_room`, but uses the limits that apply until the [`EVENT_ROOM`] feature is enabled.
    fn split_by_legacy_room(&self, event: &Publication) -> (Receivers, Receivers) {
        let charge = |body: &Bytes| body.len() as u64 + EVENT_CHARGE;
        let published = &self.published.events;
        let mut in_entry = BTreeMap::new();
        // Only count the bytes for each session if the entry's events exceed the limit in total.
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

    /// Returns the total size of the event bodies that the current log entry has published so far, in bytes.
    pub fn published_bytes(&mut self) -> u64 {
        self.tally.bodies(&self.published.events)
    }

    /// Returns `true` if the events that the current log entry has published so far are too large for one
    /// session's frame, which would end that session.
    pub fn exceeds_a_frame(&mut self) -> bool {
        let frame = if self.level(EVENT_ROOM) > 0 { limits::ROOM_FRAME_BYTES } else { limits::EVENT_BYTES };
        self.tally.is_any_above(frame as u64 - FRAME_RESERVE, &self.published.events)
    }

    /// Returns a context for evaluating a query of `session` as part of the current log entry.
    #[must_use]
    pub fn for_query(&self, session: SessionId) -> QueryContext<'a> {
        QueryContext { index: self.index, time: self.time, session, levels: self.levels }
    }

    /// Returns the number and size of the events from earlier log entries that a session hasn't acknowledged.
    ///
    /// Only acknowledgments that are in the log count, so the result is the same on every server.
    #[must_use]
    pub fn backlog(&self, session: SessionId) -> Backlog {
        self.outboxes.map(|outboxes| outboxes.backlog(session)).unwrap_or_default()
    }

    /// Asks clients to acknowledge the events of this command immediately.
    ///
    /// A [`Delivered`](atomix_protocol::question::Delivered) query waits for these acknowledgments.
    pub fn confirm_delivery(&mut self) {
        self.published.atomic = true;
    }

    /// Asks clients to acknowledge the events of this command immediately, and holds back the command's
    /// response until they have.
    ///
    /// To request the acknowledgments without delaying the response, use [`Context::confirm_delivery`].
    pub fn hold_reply(&mut self) {
        self.confirm_delivery();
        self.published.holds_reply = true;
    }

    /// Returns a random number generator that produces the same values on every server, because it is seeded
    /// with the entry's number.
    pub fn random(&mut self) -> &mut Xoshiro256PlusPlus {
        let seed = self.index.0;
        self.random.get_or_insert_with(|| Xoshiro256PlusPlus::seed_from_u64(seed))
    }
}

/// The context in which a state machine answers a query.
#[derive(Clone, Copy, Debug)]
pub struct QueryContext<'a> {
    /// The number of the last applied log entry.
    pub index: Index,
    /// The cluster time of the last applied log entry.
    pub time: ClusterTime,
    /// The session that sent the query.
    pub session: SessionId,
    /// The versions of the resource types that are enabled as of the last applied log entry.
    pub levels: &'a Levels,
}

impl QueryContext<'_> {
    /// Returns the enabled version of a resource type, which is the highest operation number that may be
    /// used. This applies to queries as well as commands.
    ///
    /// The state machine must reject operations with a higher number, and queries that the binary doesn't
    /// support.
    #[must_use]
    pub fn level(&self, kind: &str) -> u16 {
        self.levels.of(kind)
    }
}
