//! The real session table and registry, fed with log entries. Unlike a `Loopback`, a clone is an independent
//! copy, so a search can branch from any state.

use std::time::Duration;

use atomix_protocol::envelope::{self, Envelope, OpenResource};
use atomix_protocol::session::{CommandHeader, Expire, Open, SessionEntry};
use atomix_protocol::{ClientId, Entry, EntryId, EntryKind, SessionKey, Term, limits};
use atomix_resource::{
    Bytes, Caller, ClusterTime, Feature, Index, InstanceId, Operation, Registry, Resource, Sequence,
    SessionId, SharedState, Sharing,
};
use atomix_session::table::{Limits, Table};
use atomix_session::{Levels, StateMachine};

use crate::shards::{Layout, Shards};

pub(super) const PATH: &str = "/shards";
pub(super) const SHARDS: usize = 7;
pub(super) const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
const TERM: Term = Term(1);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Rules {
    V0_1_5,
    Current,
}

impl Rules {
    fn registry(self) -> Registry {
        let registry = Registry::new().with::<Shards>();
        match self {
            Rules::V0_1_5 => registry.as_of(Feature::EvenShares.name(), 0),
            Rules::Current => registry,
        }
    }

    fn levels(self) -> Levels {
        let registry = self.registry();
        let features = registry.further_levels().into_iter();
        registry.kinds().into_iter().chain(features.filter(|it| it.kind != atomix_session::CLIENTS)).collect()
    }
}

#[derive(Clone)]
pub(super) struct Server {
    table: Table,
    registry: Registry,
    pub(super) now: ClusterTime,
}

impl Server {
    pub(super) fn new(rules: Rules) -> Self {
        let table = Table::new(Limits { sessions: limits::SESSIONS, window: limits::COMMANDS_IN_FLIGHT });
        let table = table.with_levels(rules.levels());
        let mut server = Server { table, registry: rules.registry(), now: ClusterTime(1_000) };
        // Keep the resource open even while it has no members.
        server.connect();
        server
    }

    /// Turns the current rules on, as the end of a rolling upgrade does.
    pub(super) fn upgrade(&mut self) {
        self.table = self.table.clone().with_levels(Rules::Current.levels());
    }

    pub(super) fn shards(&self) -> SharedState<Shards> {
        SharedState::of(&self.registry, PATH).unwrap()
    }

    pub(super) fn next_timer(&self) -> Option<ClusterTime> {
        self.table.next_deadline()
    }

    /// Opens a session and the shards. Returns the caller of the session's last command.
    pub(super) fn connect(&mut self) -> Caller {
        let index = self.table.applied().0.next();
        self.append(&SessionEntry::Open(Open {
            client: ClientId(index.0.into()),
            attempt: 1,
            key: SessionKey(index.0.into()),
            principal: String::new(),
            timeout_ms: SESSION_TIMEOUT.as_millis() as u64,
        }));
        let instance = InstanceId(index.next().0);
        let mut caller = Caller { session: SessionId(index.0), instance, sequence: Sequence::ZERO };
        let open = OpenResource {
            path: PATH.into(),
            kind: Shards::KIND.into(),
            configuration: encode(&Some(Layout::from(SHARDS as u32))),
            sharing: Sharing::Own,
        };
        self.submit(&mut caller, &Envelope::Open(open));
        caller
    }

    /// Applies the next command of `caller`, and advances its sequence number.
    pub(super) fn command<O: Operation>(&mut self, caller: &mut Caller, command: &O) {
        let operation = envelope::Operation { instance: caller.instance, number: O::NUMBER };
        self.submit(caller, &Envelope::Operation(operation, encode(command)));
    }

    pub(super) fn end_session(&mut self, session: SessionId) {
        self.append(&SessionEntry::Expire(Expire { session, decided_in: TERM }));
        while self.table.is_cleaning() {
            self.fire_timers();
        }
    }

    pub(super) fn fire_timers(&mut self) {
        self.append(&SessionEntry::Time);
    }

    pub(super) fn change_leader(&mut self) {
        self.append_as(EntryKind::NoOp, &SessionEntry::Time);
    }

    fn submit(&mut self, caller: &mut Caller, envelope: &Envelope) {
        caller.sequence = caller.sequence.next();
        let header = CommandHeader {
            session: caller.session,
            sequence: caller.sequence,
            lowest_unanswered: caller.sequence,
            acknowledged_event: Index::ZERO,
        };
        self.append(&SessionEntry::Command(header, envelope.encode()));
    }

    fn append(&mut self, entry: &SessionEntry) {
        self.append_as(EntryKind::Session, entry);
    }

    fn append_as(&mut self, kind: EntryKind, entry: &SessionEntry) {
        let id = EntryId::new(TERM, self.table.applied().0.next());
        self.table.apply(&Entry { id, time: self.now, kind, payload: entry.encode() }, &mut self.registry);
    }
}

pub(super) fn encode(value: &impl serde::Serialize) -> Bytes {
    postcard::to_allocvec(value).unwrap().into()
}
