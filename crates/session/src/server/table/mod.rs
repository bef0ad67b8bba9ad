//! The replicated state of sessions: which are open, what was applied, and the replies and events that are
//! kept for them.
//!
//! Every replica has a copy. Only log entries change it, and it is part of the snapshot.

mod apply;
mod clients;
mod events;
mod fan_out;
mod history_scan;
mod leaderships;
mod outbox;
mod parts;
mod record;
mod snapshot;
mod stored_event;
mod timeline;

use std::time::Duration;

use atomix_protocol::client::{EndReason, Leadership, ReplyHeader, Seen};
use atomix_protocol::{ClientId, ClusterTime, Index, InstanceId, Sequence, SessionId, SessionKey};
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

/// Limits of the table. All replicas must use the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of open sessions.
    pub sessions: usize,
    /// Maximum number of replies kept per session: the client's window with its reserve.
    pub window: u64,
}

/// The sessions of a cluster at one index. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Table {
    limits: Limits,
    state: State,
    /// Events that the state machine has published and that are not in the outboxes yet. Empty between
    /// entries.
    published: Published,
    /// What the last entry has done on behalf of operators.
    interventions: Vec<Intervention>,
}

/// The replicated state. It consists of persistent maps, so a snapshot is a clone.
#[derive(Clone, Debug, Default)]
struct State {
    /// Index of the last entry applied.
    index: Index,
    /// Cluster time, which never decreases.
    time: ClusterTime,
    /// Open sessions.
    sessions: OrdMap<SessionId, record::Record>,
    /// The open sessions by client. A client has at most one.
    by_client: OrdMap<ClientId, SessionId>,
    /// Number of open sessions of each principal. Derived from `sessions`.
    by_principal: OrdMap<String, usize>,
    /// Ended sessions whose clean-up is not complete, by the index that ended them. None of them is open.
    cleaning: OrdMap<Index, SessionId>,
    /// Committed levels of the resource kinds, which never decrease.
    levels: Levels,
    /// The latest leaderships. Empty until all members with state support them.
    leaderships: leaderships::Leaderships,
    /// When entries were made. Empty until all members with state support it.
    timeline: timeline::Timeline,
    /// The client of the session that has ended last, for the server's log. Not replicated.
    former_client: Option<clients::FormerClient>,
    /// Timers of the state machine.
    timers: Timers,
    /// Sessions with unacknowledged events of a command that waits for acknowledgements, by the index of
    /// these events. Derived from the outboxes.
    awaited: OrdSet<(Index, SessionId)>,
}

/// What an applied entry means for clients. Only the leader reports it to them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A session was opened, or a retry has found it open.
    Opened {
        /// The session.
        session: SessionId,
        /// The client.
        client: ClientId,
        /// Random number of the attempt to open it.
        attempt: u64,
        /// Session timeout as committed.
        timeout: Duration,
        /// Whether this entry opened it.
        new: bool,
    },
    /// An attempt to open a session was refused. There are too many sessions, or it is a late copy of an
    /// attempt whose session was taken over.
    OpenRefused {
        /// The client.
        client: ClientId,
        /// Random number of the attempt.
        attempt: u64,
    },
    /// A session's outbox has new events. This effect precedes the reply of the same entry.
    Published {
        /// The session.
        session: SessionId,
        /// Whether a reply or query waits for their acknowledgement.
        atomic: bool,
    },
    /// A session was given up because its outbox was full. Its events are dropped, and it will expire.
    GivenUp {
        /// The session.
        session: SessionId,
    },
    /// An Acknowledge entry has removed events or replies of sessions.
    Trimmed {
        /// Number of these sessions.
        sessions: u64,
    },
    /// A command has its reply, from this entry or from an earlier one.
    Reply {
        /// The session.
        session: SessionId,
        /// Header of the reply.
        header: ReplyHeader,
        /// The state machine's reply.
        body: Bytes,
        /// Whether the reply was kept from an earlier entry.
        kept: bool,
        /// Whether the leader must hold the reply until the sessions in [`Table::awaited`] have acknowledged
        /// the events.
        atomic: bool,
    },
    /// A command arrived out of sequence and was not applied.
    Gap {
        /// The session.
        session: SessionId,
        /// The next sequence that can be applied.
        expected: Sequence,
    },
    /// A session ended, or a command arrived for one that is not open.
    Ended {
        /// The session.
        session: SessionId,
        /// The reason.
        reason: EndReason,
        /// Whether this entry ended it.
        new: bool,
    },
}

/// What the table knows about a command before it is logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The command has not been applied.
    New,
    /// The command has been applied. This is its reply, or the notice that the reply is no longer kept. The
    /// flag is `atomic` of [`Effect::Reply`].
    Kept(ReplyHeader, Bytes, bool),
    /// The session is not open.
    NoSession(EndReason),
}

/// The events of one index for one session. Clones share the bodies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Index of the session's previous events; zero if there are none.
    pub previous: Index,
    /// Whether a reply or query waits for their acknowledgement.
    pub atomic: bool,
    /// The distinct bodies.
    pub bodies: Vec<Bytes>,
    /// The events in order: the instance of each, and the position of its body in `bodies`.
    pub parts: Vec<(InstanceId, u32)>,
}

/// Description of an open session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionInfo {
    /// Its client.
    pub client: ClientId,
    /// Secret of the session.
    pub key: SessionKey,
    /// Session timeout as committed (τ).
    pub timeout: Duration,
    /// The last sequence applied.
    pub last_sequence: Sequence,
    /// Index of its last event; zero if there is none.
    pub event_index: Index,
    /// The event that its client must have before it gets an answer.
    pub needed_event: Index,
    /// Whether the session was given up. Then it gets no events, and its contacts don't count.
    pub given_up: bool,
    /// Number of replies kept for it.
    pub replies: usize,
}

impl Table {
    /// Creates an empty table.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Table { limits, state: State::default(), published: Published::default(), interventions: Vec::new() }
    }

    /// Sets levels without a log entry. Only for a table that is not replicated, as in tests without a
    /// cluster.
    #[must_use]
    pub fn with_levels(mut self, levels: Levels) -> Self {
        self.state.levels = levels;
        self
    }

    /// Continues after `index`, as if all earlier entries had been applied. For a state with which another
    /// log begins.
    pub fn skip_to(&mut self, index: Index) {
        self.state.index = self.state.index.max(index);
    }

    /// Looks a command up before it is logged.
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

    /// Returns an open session.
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

    /// Returns the open session that this attempt of a client has opened. The caller must compare the key
    /// before it attaches a link.
    #[must_use]
    pub fn opened_by(&self, client: ClientId, attempt: u64) -> Option<SessionId> {
        let (session, record) = self.state.session_of(client)?;
        (record.attempt == attempt).then_some(session)
    }

    /// Returns the name under which the open session of a client id was opened.
    #[must_use]
    pub fn principal(&self, client: ClientId) -> Option<&str> {
        self.state.session_of(client).map(|(_, record)| record.principal.as_str())
    }

    /// Counts the open sessions that were opened under a name.
    #[must_use]
    pub fn count_of(&self, principal: &str) -> usize {
        self.state.by_principal.get(principal).copied().unwrap_or(0)
    }

    /// Returns the open sessions in ascending order, with their timeouts.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, Duration)> + '_ {
        self.state.sessions.iter().map(|(session, record)| (*session, record.timeout()))
    }

    /// Returns the number of open sessions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.state.sessions.len()
    }

    /// Returns whether no session is open.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.state.sessions.is_empty()
    }

    /// Returns the committed levels.
    #[must_use]
    pub fn levels(&self) -> &Levels {
        &self.state.levels
    }

    /// Returns the latest leadership applied, if leaderships are kept yet.
    #[must_use]
    pub fn leadership(&self) -> Option<Leadership> {
        self.state.leaderships.latest()
    }

    /// Returns whether everything that a client has seen is applied here. `false` may also mean that this
    /// replica is behind.
    #[must_use]
    pub fn has_seen(&self, seen: &Seen) -> bool {
        seen.index <= self.state.index && self.state.leaderships.contain(seen)
    }

    /// Returns the index and time of the last entry applied.
    #[must_use]
    pub fn applied(&self) -> (Index, ClusterTime) {
        (self.state.index, self.state.time)
    }

    /// Returns the deadline of the next timer. The leader appends a time entry when cluster time reaches it.
    #[must_use]
    pub fn next_deadline(&self) -> Option<ClusterTime> {
        self.state.timers.next_deadline()
    }

    /// Returns whether clean-ups are pending. The leader appends time entries until they are complete.
    #[must_use]
    pub fn is_cleaning(&self) -> bool {
        !self.state.cleaning.is_empty()
    }
}

impl State {
    fn count_session(&mut self, principal: &str) {
        *self.by_principal.entry(principal.into()).or_default() += 1;
    }

    /// Removes a session and everything kept for it.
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
