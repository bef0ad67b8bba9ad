//! The replicated session table, which records the open sessions, which of their commands were applied, and
//! the responses and events that are kept for them.
//!
//! Every voter and standby has a copy of the table. It is only changed by log entries, and is included in
//! snapshots.

mod apply;
mod clients;
mod events;
mod fan_out;
mod history_scan;
mod leaderships;
mod outbox;
mod parts;
mod record;
mod replies;
mod skips;
mod snapshot;
mod stored_event;
mod timeline;

use std::time::Duration;

use atomix_protocol::client::{EndReason, Leadership, ReplyHeader, Seen};
use atomix_protocol::{
    ClientId, ClusterTime, EntryNumber, Index, InstanceId, Sequence, SessionId, SessionKey,
};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

use crate::server::interventions::Intervention;
use crate::server::levels::Levels;
use crate::server::state_machine::Published;
use crate::server::timers::Timers;

pub use crate::server::state_machine::Backlog;
pub use history_scan::HistoryScan;
pub use snapshot::Restored;
pub(crate) use stored_event::StoredEvent;

/// The limits of the session table. All servers must use the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of open sessions.
    pub sessions: usize,
    /// The maximum number of responses to keep for each session. This is the number of commands that a client
    /// can have in flight, including its reserved capacity.
    pub window: u64,
}

/// The state of all sessions in a cluster as of one log entry.
///
/// The table is cheap to clone.
#[derive(Clone, Debug)]
pub struct Table {
    limits: Limits,
    state: State,
    /// The events that the state machine published during the current entry, until they are moved to the
    /// outboxes. Empty between entries.
    published: Published,
    /// The interventions that the last applied entry made.
    interventions: Vec<Intervention>,
}

/// The replicated part of the table. It is built from persistent data structures, so taking a snapshot only
/// requires a cheap clone.
#[derive(Clone, Debug, Default)]
struct State {
    /// The number of the last applied entry.
    index: EntryNumber,
    /// The log index of the last applied entry. Derived from `index` and `skips`.
    log_index: Index,
    /// How far the numbers of entries are ahead of their log indexes. Derived from `levels`.
    skips: skips::Skips,
    /// The cluster time of the last applied entry, which never decreases.
    time: ClusterTime,
    /// The open sessions.
    sessions: OrdMap<SessionId, record::Record>,
    /// The open session of each client ID. A client has at most one.
    by_client: OrdMap<ClientId, SessionId>,
    /// The number of open sessions for each client name. Derived from `sessions`.
    by_principal: OrdMap<String, usize>,
    /// The ended sessions whose cleanup is unfinished, keyed by the number of the entry that ended them.
    cleaning: OrdMap<EntryNumber, SessionId>,
    /// The enabled versions of the resource types and features, which never decrease.
    levels: Levels,
    /// The most recent leaderships. Empty until the `(leaderships)` feature is enabled.
    leaderships: leaderships::Leaderships,
    /// The approximate times of past log entries. Empty until the `(clients)` feature is enabled.
    timeline: timeline::Timeline,
    /// The client of the session that ended most recently, for use in log messages. This isn't included in
    /// snapshots.
    former_client: Option<clients::FormerClient>,
    /// The state machine's timers.
    timers: Timers,
    /// The events that require an immediate acknowledgment and haven't received one in the log, as pairs of
    /// entry number and session. Derived from the outboxes.
    awaited: OrdSet<(EntryNumber, SessionId)>,
}

/// A result of applying a log entry that affects a client. Only the leader passes effects on to the clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A session was opened, or a retried request found that its session was already open.
    Opened {
        /// The ID of the session.
        session: SessionId,
        /// The ID of the client.
        client: ClientId,
        /// The random number that identifies the attempt to open the session.
        attempt: u64,
        /// The session timeout that was committed.
        timeout: Duration,
        /// `true` if this log entry opened the session, and `false` if it was already open.
        new: bool,
    },
    /// An attempt to open a session was rejected. Either there are too many sessions, or the request is a
    /// late duplicate of an attempt whose session has since been replaced.
    OpenRefused {
        /// The ID of the client.
        client: ClientId,
        /// The random number that identifies the attempt.
        attempt: u64,
    },
    /// New events were queued for a session. This effect comes before the response from the same log entry.
    Published {
        /// The ID of the session.
        session: SessionId,
        /// Whether a response or a query is waiting for the events to be acknowledged.
        atomic: bool,
    },
    /// A session was abandoned. Its events are discarded, and it will expire.
    ///
    /// This happens when a session is expelled, doesn't keep up with its events, or is sent events that are
    /// too large for a frame.
    GivenUp {
        /// The ID of the session.
        session: SessionId,
    },
    /// An `Acknowledge` entry removed stored events or responses from some sessions.
    Trimmed {
        /// The number of affected sessions.
        sessions: u64,
    },
    /// The response to a command is available, either from this log entry or from an earlier one.
    Reply {
        /// The ID of the session.
        session: SessionId,
        /// The header of the response.
        header: ReplyHeader,
        /// The state machine's response.
        body: Bytes,
        /// Whether this is a stored response from an earlier log entry.
        kept: bool,
        /// Whether the leader must hold back the response until the sessions in [`Table::awaited`] have
        /// acknowledged the command's events.
        atomic: bool,
    },
    /// A command arrived out of order and wasn't applied.
    Gap {
        /// The ID of the session.
        session: SessionId,
        /// The sequence number of the next command that can be applied.
        expected: Sequence,
    },
    /// A session ended, or a command arrived for a session that isn't open.
    Ended {
        /// The ID of the session.
        session: SessionId,
        /// The reason why the session ended.
        reason: EndReason,
        /// Whether this log entry is the one that ended the session.
        new: bool,
    },
}

/// The result of checking whether a command was already applied, before adding it to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The command hasn't been applied yet.
    New,
    /// The command was already applied.
    ///
    /// Contains the stored response, or a header that says that the response is no longer available. The flag
    /// has the same meaning as `atomic` in [`Effect::Reply`].
    Kept(ReplyHeader, Bytes, bool),
    /// The command's session isn't open.
    NoSession(EndReason),
}

/// The events that one log entry published to one session. Clones share the event bodies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The entry number of the session's previous events, or zero if there are none.
    pub previous: EntryNumber,
    /// Whether a response or a query is waiting for these events to be acknowledged.
    pub atomic: bool,
    /// The distinct bodies of the events.
    pub bodies: Vec<Bytes>,
    /// The events in order, each as a resource instance and the position of its body in `bodies`.
    pub parts: Vec<(InstanceId, u32)>,
}

/// Information about an open session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionInfo {
    /// The ID of the client that owns the session.
    pub client: ClientId,
    /// The session's secret key.
    pub key: SessionKey,
    /// The session timeout that was committed.
    pub timeout: Duration,
    /// The sequence number of the session's last applied command.
    pub last_sequence: Sequence,
    /// The entry number of the session's last event, or zero if there is none.
    pub event_index: EntryNumber,
    /// The entry number of the event that the client must receive before it receives the response to a query.
    pub needed_event: EntryNumber,
    /// Whether the session was abandoned. An abandoned session receives no events, and contact from its
    /// client doesn't keep it alive.
    pub given_up: bool,
    /// The number of responses that are stored for the session.
    pub replies: usize,
}

impl Table {
    /// Creates an empty table.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Table { limits, state: State::default(), published: Published::default(), interventions: Vec::new() }
    }

    /// Sets the enabled feature versions directly, without a log entry.
    ///
    /// You must only use this for a table that isn't replicated, such as in a test without a cluster.
    #[must_use]
    pub fn with_levels(mut self, levels: Levels) -> Self {
        self.state.levels = levels;
        self
    }

    /// Checks whether a command was already applied, before the command is added to the log.
    #[must_use]
    pub fn lookup(&self, session: SessionId, sequence: Sequence) -> Lookup {
        match self.state.sessions.get(&session) {
            None => Lookup::NoSession(EndReason::Unknown),
            Some(record) if sequence > record.last_sequence => Lookup::New,
            Some(record) => {
                let (header, body, atomic) = record.answer(sequence);
                Lookup::Kept(header, body, atomic)
            }
        }
    }

    /// Returns information about a session, or `None` if the session isn't open.
    #[must_use]
    pub fn session(&self, session: SessionId) -> Option<SessionInfo> {
        self.state.sessions.get(&session).map(|record| SessionInfo {
            client: record.client,
            key: record.key,
            timeout: record.timeout(),
            last_sequence: record.last_sequence,
            event_index: record.outbox.last(),
            needed_event: record.needed(record.outbox.last()),
            given_up: record.given_up,
            replies: record.replies.len(),
        })
    }

    /// Returns the open session that a client opened with the given attempt, if any.
    ///
    /// The caller must check the session's key before it attaches a connection to the session.
    #[must_use]
    pub fn opened_by(&self, client: ClientId, attempt: u64) -> Option<SessionId> {
        let (session, record) = self.state.session_of(client)?;
        (record.attempt == attempt).then_some(session)
    }

    /// Returns the client name that was recorded when the client with the given ID opened its session, or
    /// `None` if that client has no open session.
    #[must_use]
    pub fn principal(&self, client: ClientId) -> Option<&str> {
        self.state.session_of(client).map(|(_, record)| record.principal.as_str())
    }

    /// Returns the number of open sessions that were opened under the given client name.
    #[must_use]
    pub fn count_of(&self, principal: &str) -> usize {
        self.state.by_principal.get(principal).copied().unwrap_or(0)
    }

    /// Returns the ID and timeout of each open session, sorted by ID.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, Duration)> + '_ {
        self.state.sessions.iter().map(|(session, record)| (*session, record.timeout()))
    }

    /// Returns the number of open sessions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.state.sessions.len()
    }

    /// Returns `true` if there are no open sessions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.state.sessions.is_empty()
    }

    /// Returns the versions of the features and resource types that the cluster has enabled.
    #[must_use]
    pub fn levels(&self) -> &Levels {
        &self.state.levels
    }

    /// Returns the most recent Raft leadership that was applied, or `None` if the cluster doesn't record
    /// leaderships yet.
    #[must_use]
    pub fn leadership(&self) -> Option<Leadership> {
        self.state.leaderships.latest()
    }

    /// Returns `true` if this server has applied everything that a client has seen.
    ///
    /// A result of `false` may simply mean that this server is behind.
    #[must_use]
    pub fn has_seen(&self, seen: &Seen) -> bool {
        seen.index <= self.state.index && self.state.leaderships.contain(seen)
    }

    /// Returns the log index and cluster time of the last applied log entry.
    #[must_use]
    pub fn applied(&self) -> (Index, ClusterTime) {
        (self.state.log_index, self.state.time)
    }

    /// Returns the deadline of the next timer, if any.
    ///
    /// When cluster time reaches the deadline, the leader appends an entry that advances the time.
    #[must_use]
    pub fn next_deadline(&self) -> Option<ClusterTime> {
        self.state.timers.next_deadline()
    }

    /// Returns `true` if the cleanup after any ended session is unfinished.
    ///
    /// The leader keeps appending entries that advance the time until all cleanups are complete.
    #[must_use]
    pub fn is_cleaning(&self) -> bool {
        !self.state.cleaning.is_empty()
    }
}

impl State {
    fn count_session(&mut self, principal: &str) {
        *self.by_principal.entry(principal.into()).or_default() += 1;
    }

    /// Removes a session along with its stored responses and events. Returns `None` if the session isn't
    /// open.
    fn remove(&mut self, session: SessionId) -> Option<()> {
        let mut record = self.sessions.remove(&session)?;
        self.by_client.remove(&record.client);
        if let Some((principal, count @ 2..)) = self.by_principal.remove_with_key(&record.principal) {
            self.by_principal.insert(principal, count - 1);
        }
        let (_, atomic) = record.outbox.trim(record.outbox.last());
        self.stop_awaiting(session, &atomic);
        let record::Record { principal, description, .. } = record;
        self.former_client = Some(clients::FormerClient { session, principal, description });
        Some(())
    }

    fn session_of(&self, client: ClientId) -> Option<(SessionId, &record::Record)> {
        let session = *self.by_client.get(&client)?;
        Some((session, self.sessions.get(&session)?))
    }
}
