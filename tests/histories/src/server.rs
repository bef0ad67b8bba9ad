//! Applies log entries directly to the real session table and registry, for exhaustive searches, the
//! `operations` benchmark and the fuzzer.

use std::fmt;
use std::time::Duration;

use atomix_protocol::envelope::{self, Envelope, OpenResource};
use atomix_protocol::session::{CommandHeader, Expire, Open, SessionEntry};
use atomix_protocol::{ClientId, Entry, EntryId, EntryKind, EntryNumber, SessionKey, Term, limits};
use atomix_resource::{
    Bytes, Caller, ClusterTime, InstanceId, Operation, Registry, Resource, Sequence, SessionId, SharedState,
    Sharing,
};
use atomix_session::table::{Limits, Table};
use atomix_session::{Levels, QueryContext, StateMachine};
use serde::Serialize;

use crate::PATH;

const TERM: Term = Term(1);

/// The state of one server. Unlike a clone of a `Loopback`, a clone of this type is an
/// independent copy, so a search can branch from any state.
#[derive(Clone)]
pub struct Server {
    /// The sessions.
    pub table: Table,
    /// The resources.
    pub registry: Registry,
    /// The time of the next log entry.
    pub now: ClusterTime,
}

impl Server {
    /// Creates a server on which all features of the registry are on.
    #[must_use]
    pub fn new(registry: Registry) -> Self {
        let table = Table::new(Limits { sessions: limits::SESSIONS, window: limits::COMMANDS_IN_FLIGHT });
        Server { table: table.with_levels(levels_of(&registry)), registry, now: ClusterTime(1_000) }
    }

    /// Turns on the features of a newer registry, as the end of a rolling upgrade does.
    pub fn upgrade(&mut self, newer: &Registry) {
        self.table = self.table.clone().with_levels(levels_of(newer));
    }

    /// Returns the state of the resource that [`Server::connect`] opened.
    #[must_use]
    pub fn state<R: Resource>(&self) -> &R {
        self.registry.states_of().next().expect("a session has opened the resource").1
    }

    /// Returns a cheap copy of that state, which later entries don't change.
    #[must_use]
    pub fn shared_state<R: Resource>(&self) -> SharedState<R> {
        SharedState::of(&self.registry, PATH).expect("a session has opened the resource")
    }

    /// Returns when the next timer is due.
    #[must_use]
    pub fn next_timer(&self) -> Option<ClusterTime> {
        self.table.next_deadline()
    }

    /// Opens a session, and the resource at [`PATH`]. Returns the caller of the session's last command.
    pub fn connect<R: Resource>(&mut self, configuration: &R::Configuration, timeout: Duration) -> Caller {
        let index = self.table.applied().0.next();
        self.append(&SessionEntry::Open(Open {
            client: ClientId(index.0.into()),
            attempt: 1,
            key: SessionKey(index.0.into()),
            principal: String::new(),
            timeout_ms: timeout.as_millis() as u64,
        }));
        let instance = InstanceId(index.next().0);
        let mut caller = Caller { session: SessionId(index.0), instance, sequence: Sequence::ZERO };
        let open = OpenResource {
            path: PATH.into(),
            kind: R::KIND.into(),
            configuration: encode(configuration),
            sharing: Sharing::Own,
        };
        self.submit(&mut caller, &Envelope::Open(open));
        caller
    }

    /// Applies the next command of `caller`, and advances its sequence number.
    pub fn command<O: Operation>(&mut self, caller: &mut Caller, command: &O) {
        let operation = envelope::Operation { instance: caller.instance, number: O::NUMBER };
        self.submit(caller, &Envelope::Operation(operation, encode(command)));
    }

    /// Expires a session, and completes its cleanup.
    pub fn end_session(&mut self, session: SessionId) {
        self.append(&SessionEntry::Expire(Expire { session, decided_in: TERM }));
        while self.table.is_cleaning() {
            self.fire_timers();
        }
    }

    /// Applies an entry that only carries the current time.
    pub fn fire_timers(&mut self) {
        self.append(&SessionEntry::Time);
    }

    /// Applies the first entry of a new leader.
    pub fn change_leader(&mut self) {
        let entry = Entry { kind: EntryKind::NoOp, ..self.next_entry(&SessionEntry::Time) };
        self.table.apply(&entry, &mut self.registry);
    }

    fn submit(&mut self, caller: &mut Caller, envelope: &Envelope) {
        caller.sequence = caller.sequence.next();
        self.append(&command_entry(caller.session, caller.sequence, envelope.encode()));
    }

    /// Runs an encoded query.
    pub fn query(&self, session: SessionId, envelope: &Bytes) -> Bytes {
        let (index, time) = self.table.applied();
        self.registry.query(&QueryContext { index, time, session, levels: self.table.levels() }, envelope)
    }

    /// Applies `entry` as the next log entry.
    pub fn append(&mut self, entry: &SessionEntry) {
        self.table.apply(&self.next_entry(entry), &mut self.registry);
    }

    /// Returns the log entry that [`Server::append`] would apply.
    #[must_use]
    pub fn next_entry(&self, entry: &SessionEntry) -> Entry {
        let id = EntryId::new(TERM, self.table.applied().0.next());
        Entry { id, time: self.now, kind: EntryKind::Session, payload: entry.encode() }
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("applied", &self.table.applied()).finish_non_exhaustive()
    }
}

/// Returns the entry for a command of a client that has received all earlier replies.
pub fn command_entry(session: SessionId, sequence: Sequence, envelope: Bytes) -> SessionEntry {
    let header = CommandHeader {
        session,
        sequence,
        lowest_unanswered: sequence,
        acknowledged_event: EntryNumber::ZERO,
    };
    SessionEntry::Command(header, envelope)
}

/// Leaves out the descriptions of clients, which would only make each copy larger.
fn levels_of(registry: &Registry) -> Levels {
    let features = registry.further_levels().into_iter();
    registry.kinds().into_iter().chain(features.filter(|it| it.kind != atomix_session::CLIENTS)).collect()
}

/// Returns the bytes that a built-in resource type uses for a value.
pub fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_allocvec(value).expect("the value can be encoded").into()
}
