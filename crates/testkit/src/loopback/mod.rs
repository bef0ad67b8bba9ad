//! Sessions that work without a cluster, for testing resources on a single thread.
//!
//! A [`Loopback`] combines the real session table with one state machine, which all of its sessions share.
//! Each command becomes one log entry and is applied before the call returns, so the command's future is
//! ready the first time it is polled. You can use [`ready`] to get its result without an async runtime.
//!
//! Time advances only when you call [`Loopback::advance`] or [`Loopback::expire`]. Timers and session
//! timeouts then behave exactly as they do in a cluster. If an operator's command expels a session, that
//! session stops sending keep-alives and expires after its timeout.
//!
//! ```
//! use atomix_testkit::loopback::{Loopback, ready};
//! # use atomix_session::{Context, KindLevel, QueryContext, RestoreError, Slice, SnapshotSource, StateMachine, TimerId};
//! # use atomix_protocol::SessionId;
//! # use bytes::Bytes;
//! # struct Echo;
//! # impl StateMachine for Echo {
//! #     fn apply(&mut self, _: &mut Context<'_>, command: &Bytes) -> Bytes { command.clone() }
//! #     fn query(&self, _: &QueryContext<'_>, query: &Bytes) -> Bytes { query.clone() }
//! #     fn session_ended(&mut self, _: &mut Context<'_>, _: SessionId) -> Slice { Slice::Done }
//! #     fn timer_fired(&mut self, _: &mut Context<'_>, _: TimerId) {}
//! #     fn kinds(&self) -> Vec<KindLevel> { Vec::new() }
//! #     fn snapshot(&self) -> Box<dyn SnapshotSource> { Box::new(Bytes::new()) }
//! #     fn restore(&mut self, _: Bytes) -> Result<(), RestoreError> { Ok(()) }
//! # }
//! # impl From<Echo> for Box<dyn StateMachine> { fn from(echo: Echo) -> Self { Box::new(echo) } }
//! # fn main() {
//! // `Echo` is a state machine that responds with the command that it receives.
//! let session = Loopback::new(Echo).session();
//! let completion = session.submit(Bytes::from_static(b"hello"), &mut |_| ());
//! assert_eq!(ready(completion).unwrap().body, "hello");
//! # }
//! ```

mod audit;
mod client;
mod deliveries;
#[cfg(test)]
mod resource_tests;
mod session;
#[cfg(test)]
mod tests;
mod upgrade;

use std::collections::BTreeMap;
use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{self, Poll, Waker};
use std::time::Duration;

use atomix_protocol::client::ReplyOutcome;
use atomix_protocol::oversize::ReplyTooLarge;
use atomix_protocol::session::{Acknowledged, Close, CommandHeader, Expire, Open, SessionEntry};
use atomix_protocol::{
    ClientId, ClusterTime, Entry, EntryId, EntryKind, EntryNumber, Index, LocalTime, Sequence, SessionId,
    SessionKey, Term, limits,
};
use atomix_session::table::{Effect, Limits, Table};
use atomix_session::{
    Intervention, Levels, Locals, NotDone, Outcome, QueryContext, RecoveringSession, Session, SessionError,
    SessionState, StateMachine,
};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::audit::Audit;
use self::client::Client;
use self::deliveries::Asked;
use self::session::LoopbackSession;
use self::upgrade::NewServer;
pub use self::upgrade::check_upgrade;

/// The term of every entry. A loopback has only one server, so it never holds an election.
const TERM: Term = Term(1);
/// The maximum number of consecutive entries that `advance_to` applies without time advancing. Reaching this
/// limit means that a timer keeps rescheduling itself.
const MAX_ENTRIES_AT_ONE_TIME: u32 = 10_000;
/// The maximum age of the cluster time that a query sees. A real cluster aims for the same limit, but can
/// exceed it, for example if its disks are full or slow.
const MAX_QUERY_TIME_AGE: Duration = Duration::from_secs(1);
/// When a session has more unacknowledged events than this, the loopback logs an acknowledgment for them.
const MAX_UNACKNOWLEDGED: u64 = 64;
/// The loopback also logs an acknowledgment when a session's unacknowledged events exceed this many bytes. A
/// real leader uses the same threshold by default.
const MAX_UNACKNOWLEDGED_BYTES: u64 = limits::OUTBOX_BYTES / 4;

/// A stand-in for a cluster in tests, which consists of one state machine, its sessions and a manual clock.
///
/// All clones of a `Loopback` share the same state.
#[derive(Clone)]
pub struct Loopback {
    world: Arc<Mutex<World>>,
}

/// The state that a `Loopback` shares with its sessions, which includes both the server and the clients.
struct World {
    table: Table,
    machine: Box<dyn StateMachine>,
    /// The clock that all sessions share. Cluster time is this value, rounded down to milliseconds.
    clock: watch::Sender<LocalTime>,
    /// The client of every session that was ever opened, including sessions that have ended.
    clients: BTreeMap<SessionId, Client>,
    /// When each expelled session expires.
    expelled: BTreeMap<SessionId, LocalTime>,
    /// The queries that are waiting for events to be delivered.
    asked: Vec<Asked>,
    /// The server that runs the new version, while [`check_upgrade`] is running.
    beside: Option<NewServer>,
    audit: Audit,
}

impl Loopback {
    /// Creates a loopback that runs `machine`, which can be a `Registry` or any boxed state machine.
    pub fn new(machine: impl Into<Box<dyn StateMachine>>) -> Self {
        let machine = machine.into();
        let table = empty_table(&*machine);
        let clock = watch::Sender::new(LocalTime::ZERO);
        let world = World {
            table,
            machine,
            clock,
            clients: BTreeMap::new(),
            expelled: BTreeMap::new(),
            asked: Vec::new(),
            beside: None,
            audit: Audit::default(),
        };
        Loopback { world: Arc::new(Mutex::new(world)) }
    }

    /// Opens a session with the default session timeout.
    #[must_use]
    pub fn session(&self) -> Arc<dyn Session> {
        self.session_with_timeout(limits::SESSION_TIMEOUT)
    }

    /// Opens a session with the given session timeout.
    #[must_use]
    pub fn session_with_timeout(&self, timeout: Duration) -> Arc<dyn Session> {
        let id = self.world.lock().open(timeout);
        Arc::new(LoopbackSession { id, world: self.world.clone(), locals: Locals::default() })
    }

    /// Creates a client that supports session recovery, and opens its first session.
    ///
    /// After that session ends, the client gets a new one only when your test calls [`Loopback::recover`].
    #[must_use]
    pub fn recovering(&self) -> Arc<RecoveringSession> {
        RecoveringSession::new(self.session())
    }

    /// Opens a new session for a recovering client whose previous session has ended.
    ///
    /// # Panics
    /// Panics if the previous session hasn't ended, or if the application still holds a guard from that
    /// session.
    pub fn recover(&self, client: &RecoveringSession) {
        assert!(client.state().is_final(), "the client's session must end before you call `recover`");
        let guards = *client.guards().borrow();
        assert_eq!(guards, 0, "the client can't recover until you drop all guards from its previous session");
        ready(client.follow(self.session()));
    }

    /// Advances the clock by `duration`, firing timers in order.
    ///
    /// Sessions don't time out during this call, unless an operator's command expelled them. When the method
    /// returns, the cleanup of all sessions that have ended is complete.
    ///
    /// # Panics
    /// Panics if a timer keeps rescheduling itself without letting time advance.
    pub fn advance(&self, duration: Duration) {
        let mut world = self.world.lock();
        let target = world.now() + duration;
        world.advance_to(target);
        world.settle();
    }

    /// Simulates a leader change by applying the first log entry of a new leader. Only built-in resource
    /// types can observe this.
    #[doc(hidden)]
    pub fn change_leader(&self) {
        let mut world = self.world.lock();
        let effects = world.append_as(EntryKind::NoOp, &SessionEntry::Time);
        world.deliver_all(effects);
    }

    /// Makes a session expire, as if its client had become unresponsive.
    ///
    /// The clock advances until the session times out. Whatever the session owned is cleaned up by subsequent
    /// log entries. To complete that cleanup immediately, call [`Loopback::settle`].
    ///
    /// # Panics
    /// Panics if the session isn't open.
    pub fn expire(&self, session: SessionId) {
        self.world.lock().expire(session);
    }

    /// Stops delivering events to a session, as if its client were too slow to receive them.
    ///
    /// The session remains open, and its commands still work. Call [`Loopback::unmute`] to deliver the events
    /// that accumulate.
    ///
    /// # Panics
    /// Panics if the session isn't open.
    pub fn mute(&self, session: SessionId) {
        self.world.lock().client(session).expect("only an open session can be muted").is_muted = true;
    }

    /// Delivers all pending events to a muted session, and resumes normal delivery.
    ///
    /// # Panics
    /// Panics if the session isn't open.
    pub fn unmute(&self, session: SessionId) {
        let mut world = self.world.lock();
        world.client(session).expect("only an open session can be muted").is_muted = false;
        world.deliver_all(vec![Effect::Published { session, atomic: false }]);
    }

    /// Closes a session.
    ///
    /// Whatever the session owned is cleaned up in the same way as after [`Loopback::expire`].
    ///
    /// # Panics
    /// Panics if the session isn't open.
    pub fn close(&self, session: SessionId) {
        let mut world = self.world.lock();
        world.append(&SessionEntry::Close(Close { session }));
        world.ended(session, SessionState::Closed);
    }

    /// Completes the cleanup of all sessions that have expired or were closed.
    pub fn settle(&self) {
        self.world.lock().settle();
    }

    /// Returns `true` if the cleanup of an expired or closed session is still in progress.
    #[must_use]
    pub fn is_cleaning(&self) -> bool {
        self.world.lock().table.is_cleaning()
    }

    /// Returns the index and cluster time of the last log entry that was applied.
    #[must_use]
    pub fn applied(&self) -> (Index, ClusterTime) {
        self.world.lock().table.applied()
    }

    /// Takes a snapshot of the sessions and the state machine.
    #[must_use]
    pub fn snapshot(&self) -> Bytes {
        self.world.lock().snapshot()
    }

    /// Takes a snapshot and restores it into the state machine `fresh`, as a new server would. Returns the
    /// snapshot.
    ///
    /// The loopback uses `fresh` as its state machine from then on.
    ///
    /// # Panics
    /// Panics if the snapshot can't be read, or if a snapshot of the restored state differs from the original
    /// snapshot. Also panics if called from a [`check_upgrade`] scenario.
    pub fn snapshot_and_restore(&self, fresh: impl Into<Box<dyn StateMachine>>) -> Bytes {
        let mut world = self.world.lock();
        assert!(
            world.beside.is_none(),
            "don't call `snapshot_and_restore` inside `check_upgrade`, which exchanges snapshots \
             automatically"
        );
        let snapshot = world.snapshot();
        world.machine = fresh.into();
        world.table = empty_table(&*world.machine);
        let World { table, machine, .. } = &mut *world;
        table.restore(&snapshot, &mut **machine).expect("a snapshot just taken can be read");
        assert_eq!(
            world.snapshot(),
            snapshot,
            "the restored state produces a different snapshot than the one it was restored from"
        );
        // The new state machine may support more operations than the old one.
        world.table = world.table.clone().with_levels(levels(&*world.machine));
        snapshot
    }
}

/// Polls a future once and returns its output, without needing an async runtime.
///
/// Every call on a loopback session is ready the first time it is polled, unless it has to wait, for example
/// for a timer.
///
/// # Panics
/// Panics if the future isn't ready.
pub fn ready<F: Future>(future: F) -> F::Output {
    match pin!(future).poll(&mut task::Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!(
            "the future passed to `ready` is still pending; it is waiting for something that hasn't \
             happened, such as a timer or another client's call"
        ),
    }
}

/// Polls a future once, and returns a future for its output.
///
/// Use this function to submit a request that only starts when it is polled, such as one for a lock.
pub fn started<F: Future>(future: F) -> Pin<Box<impl Future<Output = F::Output>>> {
    let mut future = Box::pin(future);
    let first = future.as_mut().poll(&mut task::Context::from_waker(Waker::noop()));
    Box::pin(async move {
        match first {
            Poll::Ready(output) => output,
            Poll::Pending => future.await,
        }
    })
}

/// Returns the operations and features to enable. There is only one server, so this is everything that its
/// state machine supports, except for `CLIENTS` and `RELEASES`.
fn levels(machine: &dyn StateMachine) -> Levels {
    // `CLIENTS` records information for operators, which would only make snapshots larger here. `RELEASES`
    // records which release wrote a snapshot, which would make the snapshots of equal states differ between
    // releases.
    let left_out = [atomix_session::CLIENTS, atomix_resource::RELEASES];
    let further = machine.further_levels().into_iter().filter(|level| !left_out.contains(&&*level.kind));
    machine.kinds().into_iter().chain(further).collect()
}

fn empty_table(machine: &dyn StateMachine) -> Table {
    let window = limits::COMMANDS_IN_FLIGHT + limits::COMMANDS_RESERVED;
    Table::new(Limits { sessions: limits::SESSIONS, window }).with_levels(levels(machine))
}

impl World {
    fn now(&self) -> LocalTime {
        *self.clock.borrow()
    }

    /// Applies `entry` as the next log entry, and delivers the events that it publishes.
    fn append(&mut self, entry: &SessionEntry) -> Vec<Effect> {
        let effects = self.append_one(entry);
        self.deliver_all(effects.clone());
        effects
    }

    /// Delivers events until none remain, and then responds to the queries that were waiting for them.
    fn deliver_all(&mut self, mut effects: Vec<Effect>) {
        // An acknowledgment is a log entry too. Applying it can continue the cleanup of a session that ended,
        // which may publish more events.
        while !effects.is_empty() {
            effects = self.deliver(&effects);
        }
        self.answer_delivered();
    }

    /// Applies `request` as the next log entry, without delivering its events.
    fn append_one(&mut self, request: &SessionEntry) -> Vec<Effect> {
        self.append_as(EntryKind::Session, request)
    }

    fn append_as(&mut self, kind: EntryKind, request: &SessionEntry) -> Vec<Effect> {
        let (applied, _) = self.table.applied();
        let entry = Entry {
            id: EntryId::new(TERM, applied.next()),
            time: ClusterTime(self.now().0 / 1_000),
            kind,
            payload: request.encode(),
        };
        let effects = self.table.apply(&entry, &mut *self.machine);
        self.apply_beside(&entry, request, &effects);
        self.audit(entry.id.index);
        for session in self.table.interventions().iter().filter_map(Intervention::expelled) {
            if let Some(client) = self.clients.get_mut(&session).filter(|client| !client.silent) {
                client.silent = true;
                self.expelled.insert(session, client.heard + client.timeout);
            }
        }
        effects
    }

    /// Delivers the published events to their subscribers in order, and logs an acknowledgment for each
    /// session that has too many unacknowledged events. Returns the effects of those acknowledgments.
    fn deliver(&mut self, effects: &[Effect]) -> Vec<Effect> {
        let mut more = Vec::new();
        for effect in effects {
            let Effect::Published { session, .. } = effect else { continue };
            let client = self.clients.get_mut(session).filter(|client| !client.silent && !client.is_muted);
            let Some(client) = client else { continue };
            for (index, event) in self.table.events(*session, client.delivered) {
                client.delivered = index;
                let parts = event.parts.iter().map(|(to, body)| (*to, event.bodies[*body as usize].clone()));
                for (instance, body) in atomix_session::marks::around(parts.collect()) {
                    let meant = client.sinks.values_mut().filter(|(meant, _)| *meant == instance);
                    meant.for_each(|(_, sink)| sink(index.to_application(), &body));
                }
            }
            let backlog = self.table.backlog(*session, EntryNumber::ZERO);
            if backlog.events > MAX_UNACKNOWLEDGED || backlog.bytes > MAX_UNACKNOWLEDGED_BYTES {
                let event = client.delivered;
                let lowest_unanswered = client.sequence.next();
                let acknowledged = Acknowledged { session: *session, event, lowest_unanswered };
                more.extend(self.append_one(&SessionEntry::Acknowledge(vec![acknowledged])));
            }
        }
        more
    }

    fn open(&mut self, timeout: Duration) -> SessionId {
        let number = self.clients.len() as u128 + 1;
        let effects = self.append(&SessionEntry::Open(Open {
            client: ClientId(number),
            attempt: 1,
            key: SessionKey(number),
            principal: String::new(),
            timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
        }));
        let opened = effects.iter().find_map(|effect| match effect {
            Effect::Opened { session, timeout, new: true, .. } => Some((*session, *timeout)),
            _ => None,
        });
        let (session, timeout) = opened.unwrap_or_else(|| panic!("a session was not opened: {effects:?}"));
        let state = watch::Sender::new(SessionState::Connected);
        let heard = self.now();
        let client = Client {
            state,
            timeout,
            sequence: Sequence::ZERO,
            heard,
            silent: false,
            is_muted: false,
            delivered: EntryNumber::ZERO,
            sinks: BTreeMap::new(),
            last_sink: 0,
        };
        self.clients.insert(session, client);
        session
    }

    /// Returns the client of a session, or an error if the session has ended.
    fn client(&mut self, session: SessionId) -> Result<&mut Client, SessionError> {
        let client = self.clients.get_mut(&session).expect("sessions are never forgotten");
        if client.state.borrow().is_final() {
            return Err(SessionError::NotDone(NotDone::SessionEnded));
        }
        Ok(client)
    }

    fn submit(
        &mut self,
        session: SessionId,
        command: Bytes,
        numbered: &mut dyn FnMut(Sequence),
    ) -> Result<Outcome, SessionError> {
        check_size(&command)?;
        let client = self.client(session)?;
        client.sequence = client.sequence.next();
        numbered(client.sequence);
        let header = CommandHeader {
            session,
            sequence: client.sequence,
            lowest_unanswered: client.sequence,
            acknowledged_event: client.delivered,
        };
        let effects = self.append(&SessionEntry::Command(header, command));
        // The reply is the last effect, except for a `GivenUp` for each session that the command expelled.
        match effects.into_iter().rfind(|effect| !matches!(effect, Effect::GivenUp { .. })) {
            Some(Effect::Reply { header, body, kept: false, .. })
                if header.outcome == ReplyOutcome::Applied =>
            {
                Ok(Outcome {
                    index: header.index.to_application(),
                    body: ReplyTooLarge::limit(body, limits::REPLY_BYTES),
                })
            }
            other => panic!("a command in sequence was not applied: {other:?}"),
        }
    }

    fn query(&mut self, session: SessionId, query: &Bytes) -> Result<Outcome, SessionError> {
        check_size(query)?;
        self.client(session)?;
        if self.now().since(LocalTime::from_millis(self.table.applied().1.0)) > MAX_QUERY_TIME_AGE {
            self.append(&SessionEntry::Time);
        }
        let (index, time) = (self.table.applied_number().to_application(), self.table.applied().1);
        let cx = QueryContext { index, time, session, levels: self.table.levels() };
        let answer = self.machine.query(&cx, query);
        self.query_beside(session, query, &answer);
        Ok(Outcome { index, body: ReplyTooLarge::limit(answer, limits::REPLY_BYTES) })
    }

    fn advance_to(&mut self, target: LocalTime) {
        let mut at_one_time = 0;
        while let Some((deadline, expelled)) = self.next_step().filter(|(deadline, _)| *deadline <= target) {
            at_one_time = if deadline > self.now() { 0 } else { at_one_time + 1 };
            assert!(
                at_one_time < MAX_ENTRIES_AT_ONE_TIME,
                "a timer keeps rescheduling itself without letting time advance"
            );
            self.set_clock(deadline.max(self.now()));
            match expelled {
                Some(session) => self.log_expiry(session),
                None => _ = self.append(&SessionEntry::Time),
            }
        }
        self.set_clock(target);
    }

    /// Returns when the next timer fires or the next expelled session expires, whichever comes first. For an
    /// expiry, also returns the session.
    fn next_step(&self) -> Option<(LocalTime, Option<SessionId>)> {
        let timer = self.table.next_deadline().map(|deadline| (LocalTime::from_millis(deadline.0), None));
        self.expelled.iter().map(|(session, end)| (*end, Some(*session))).chain(timer).min()
    }

    fn set_clock(&mut self, now: LocalTime) {
        self.clock.send_replace(now);
        for client in self.clients.values_mut().filter(|client| !client.silent) {
            client.heard = now;
        }
    }

    fn expire(&mut self, session: SessionId) {
        if let Some(end) = self.expelled.get(&session) {
            return self.advance_to(*end);
        }
        let client = self.client(session).expect("only an open session can expire");
        client.silent = true;
        let valid_until = client.valid_until();
        let timeout = client.heard + client.timeout;
        self.advance_to(valid_until);
        self.clients[&session].state.send_replace(SessionState::Suspended);
        self.advance_to(timeout);
        self.log_expiry(session);
    }

    fn log_expiry(&mut self, session: SessionId) {
        self.append(&SessionEntry::Expire(Expire { session, decided_in: TERM }));
        self.ended(session, SessionState::Expired);
    }

    fn ended(&mut self, session: SessionId, state: SessionState) {
        assert!(self.table.session(session).is_none(), "the table has ended the session");
        self.expelled.remove(&session);
        let client = self.client(session).expect("a session ends once");
        client.silent = true;
        client.sinks.clear();
        client.state.send_replace(state);
        self.answer_delivered();
    }

    fn settle(&mut self) {
        while self.table.is_cleaning() {
            self.append(&SessionEntry::Time);
        }
    }

    fn snapshot(&self) -> Bytes {
        snapshot_of(&self.table, &*self.machine)
    }
}

fn snapshot_of(table: &Table, machine: &dyn StateMachine) -> Bytes {
    let mut out = Vec::new();
    table.snapshot(machine).write_to(&mut out).expect("writing into memory can't fail");
    Bytes::from(out)
}

fn check_size(body: &Bytes) -> Result<(), SessionError> {
    if body.len() > limits::COMMAND_BYTES {
        return Err(SessionError::NotDone(NotDone::TooLarge));
    }
    Ok(())
}

impl fmt::Debug for Loopback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let world = self.world.lock();
        f.debug_struct("Loopback")
            .field("applied", &world.table.applied())
            .field("sessions", &world.table.len())
            .finish_non_exhaustive()
    }
}
