//! The work that only the leader does, such as serving sessions, logging commands and delivering events.
//!
//! A [`Leader`] holds the unreplicated state for this work. It is created when this server wins an election,
//! and dropped when the server steps down.
//!
//! In these modules, a *call* applies one entry or answers one query. The replicated state is unavailable
//! while a call is running (W1).

mod announcements;
mod attaching;
mod clients;
mod commands;
mod comparison;
mod divergence;
mod events;
mod expulsions;
mod extra_round;
mod held;
mod hidden_events;
mod housekeeping;
mod invitations;
mod levels;
pub(crate) mod logged_time;
mod pace;
mod payloads;
mod queueing;
mod readers;
mod remedies;
mod skips;
mod upgrades;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use atomix_protocol::session::SessionEntry;
use atomix_protocol::{
    ClientId, EntryNumber, Index, LinkId, LocalTime, ResourceId, Sequence, SessionId, SessionKey, Term,
};
use atomix_raft::Refused;
use atomix_session::deliveries::Deliveries;
use atomix_session::liveness::Liveness;
use atomix_session::table::Backlog;

use self::comparison::Comparison;
use self::divergence::DivergenceDetector;
use self::extra_round::ExtraRound;
use self::held::HeldReplies;
use self::payloads::PayloadArena;
use self::queueing::{CommandQueue, Queueing};
use self::readers::AwaitedEvents;
use crate::admission::quotas::PendingMemory;
use crate::node::Node;
use crate::node::accounts::Amounts;
use crate::node::lending::HasState;

/// The state that a leader keeps for the duration of its term.
#[derive(Debug)]
pub(crate) struct Leader {
    term: Term,
    /// The last log index when this value was created, which is normally that of the term's no-op entry.
    since: Index,
    /// The sessions whose clients attached to this leader.
    attachments: BTreeMap<SessionId, Attachment>,
    /// The `Open` entries that haven't been applied yet, keyed by client ID and attempt. Each value is the
    /// connection that is waiting for the response, and the session key that the client presented.
    opening: BTreeMap<(ClientId, u64), (LinkId, SessionKey)>,
    /// Whether commands were dropped during a leadership transfer.
    dropped: bool,
    /// What each unapplied entry counts toward its client's limits, in log order (A4).
    charges: VecDeque<(Index, Arc<str>, Amounts)>,
    queueing: Queueing,
    payloads: PayloadArena,
    /// The acknowledgments that arrived during the running call: each session's last acknowledged event, and
    /// the lowest sequence number for which it still needs a response.
    acknowledgements: BTreeMap<SessionId, (EntryNumber, Option<Sequence>)>,
    /// Tracks the last time that the leader heard from each session.
    liveness: Liveness,
    /// The round that is scheduled for keep-alives that can't wait for the next heartbeat.
    extra_round: Option<ExtraRound>,
    /// Which events were sent to each session, and which of those it acknowledged.
    deliveries: Deliveries,
    /// The bytes of events sent in the current event loop iteration.
    event_bytes: usize,
    /// The sessions whose new events were deferred to a later event loop iteration.
    unsent: VecDeque<SessionId>,
    /// Whether any of those deferred events may be confirmed events (E6).
    has_unsent_atomic: bool,
    held: HeldReplies,
    awaited: AwaitedEvents,
    /// The numbers of the queries that finished waiting for acknowledgments and can now be answered.
    released_reads: VecDeque<u64>,
    divergence: DivergenceDetector,
    comparison: Comparison,
    announcements: announcements::Announcements,
    invitations: invitations::Invitations,
    housekeeping: Housekeeping,
}

/// Tracks the entries that the leader proposes on its own initiative.
#[derive(Debug, Default)]
struct Housekeeping {
    /// The sessions that timed out, and whose expiry hasn't been proposed yet.
    silent: VecDeque<SessionId>,
    /// The sessions with too many unacknowledged events, for which no `Overflow` entry has been proposed yet.
    overflowing: BTreeSet<SessionId>,
    /// The sessions whose `Overflow` entry is in the log but hasn't been applied yet.
    giving_up: BTreeSet<SessionId>,
    /// The panics for which this leader proposed a `Stop` entry. Each includes the entry number of the panic,
    /// because a resource that was resumed can panic again.
    stops: BTreeSet<(ResourceId, Option<EntryNumber>)>,
    undescribed: clients::Undescribed,
    /// The index of the unapplied `Acknowledge` entry. There is at most one at a time.
    fold: Option<Index>,
    /// The index of the last unapplied `Time` entry. The leader proposes no more until it is applied.
    time_entry: Option<Index>,
    /// The log index of the last skip that this leader proposed.
    last_skip: Index,
    pace: pace::Pace,
    readers: logged_time::Readers,
    /// When an entry was last applied.
    last_entry: LocalTime,
    upgrade: upgrades::Upgrade,
    /// The index of the last entry that `log_record` proposed.
    record: Index,
    /// The time to try again after a rejected proposal.
    retry_at: Option<LocalTime>,
}

/// The leader's unreplicated state for one session.
#[derive(Debug, Default)]
struct Attachment {
    link: Option<LinkId>,
    /// The sequence number of the session's last command in this leader's log. Invariant: all earlier
    /// commands are also in the log, or were applied.
    logged: Sequence,
    /// The last sequence number received since the leader reported a gap. If the next command's number is the
    /// same or lower, the client has started resending its commands.
    since_gap: Option<Sequence>,
    /// Whether one of the session's commands was dropped during a leadership transfer. If so, later commands
    /// are dropped too until the transfer ends.
    dropped: bool,
    /// Whether this leader proposed a `Close` entry for the session.
    closing: bool,
    /// The name of the client on the session's most recent connection.
    client: Option<Box<str>>,
    /// The session timeout that the client was last told, which may be shorter than the one in the log (A5).
    timeout: Duration,
    /// Whether the client asked to open a resource that it may only read, and whose writers may have to wait
    /// for this client to acknowledge their events (A5).
    opens_to_read: bool,
    /// The unanswered commands that were logged in restricted form so that they can't exceed the client's
    /// permissions (A1).
    confined: BTreeSet<Sequence>,
    /// The commands that are waiting to be logged.
    queue: CommandQueue,
    /// The entry number of the session's last event, if writers are waiting for the session to acknowledge
    /// any events. Once the client acknowledges this entry number, its keep-alives count again, even during a
    /// state machine call.
    owed: Option<EntryNumber>,
    /// Whether the session is in [`Leader::unsent`].
    has_unsent: bool,
    /// The version of the last invitation sent on the session's connection, or zero if none was sent.
    invitation: u64,
}

impl Leader {
    /// Creates the leader's state after this server wins the election for `term`.
    pub(crate) fn elected(node: &mut Node, state: HasState, term: Term) -> Self {
        node.leads_in = Some(term);
        let mut liveness = Liveness::new(node.options.raft.heartbeat);
        // A new leader doesn't know when each client was last heard from, so every session gets a full
        // timeout.
        liveness.elected(node.now, &mut node.table.get(state).sessions());
        liveness.set_paused(node.now, true);
        let outbox = Backlog { events: node.options.outbox_events, bytes: node.options.outbox_bytes };
        let mut leader = Leader {
            term,
            since: node.raft.as_ref().map_or(Index::ZERO, |raft| raft.last().index),
            attachments: BTreeMap::new(),
            opening: BTreeMap::new(),
            dropped: false,
            charges: VecDeque::new(),
            queueing: Queueing::default(),
            payloads: PayloadArena::default(),
            acknowledgements: BTreeMap::new(),
            liveness,
            extra_round: None,
            deliveries: Deliveries::new(outbox),
            event_bytes: 0,
            unsent: VecDeque::new(),
            has_unsent_atomic: false,
            held: HeldReplies::default(),
            awaited: AwaitedEvents::inherited(node.table.get(state), node.now),
            released_reads: VecDeque::new(),
            divergence: DivergenceDetector::default(),
            comparison: Comparison::new(node),
            announcements: announcements::Announcements::new(node),
            invitations: invitations::Invitations::new(node, state),
            housekeeping: Housekeeping { last_entry: node.now, ..Housekeeping::default() },
        };
        for session in node.table.get(state).withheld() {
            leader.await_events(node, state, session);
        }
        leader
    }

    /// Cleans up after this server stops being the leader, and redirects its clients. `redirect_reads` must
    /// redirect the waiting queries of the given connection.
    pub(crate) fn step_down(mut self, node: &mut Node, mut redirect_reads: impl FnMut(&mut Node, LinkId)) {
        node.leads_in = None;
        node.differences.on_step_down();
        // Release all charges against clients' limits, whether or not their entries were committed.
        self.applied(node, Index(u64::MAX));
        node.accounts.pending_memory = PendingMemory::default();
        let mut waited = !self.opening.is_empty() || !self.held.is_empty();
        let response = node.referral_to_successor();
        for (session, attachment) in self.attachments {
            let info = node.has_state().and_then(|state| node.table.get(state).session(session));
            let applied = info.map_or(attachment.logged, |info| info.last_sequence);
            waited |= attachment.logged > applied || attachment.closing;
            let Some(id) = attachment.link else { continue };
            if let Some(client) = node.links.client_mut(id) {
                client.detach();
                waited |= client.reads > 0;
            }
            redirect_reads(node, id);
            node.respond(id, response.clone());
            // A client that was invited to keep spare connections keeps this one as a spare without telling
            // the server. Mark the connection as a spare on the client's behalf.
            if attachment.invitation != 0 {
                crate::connections::spares::keep_or_close(node, id);
            }
        }
        for id in self.opening.into_values().map(|(id, _)| id).chain(self.housekeeping.upgrade.into_links()) {
            node.respond(id, response.clone());
        }
        node.stats.deposed_in_flight += u64::from(waited);
    }

    /// Updates the leader's records after the entries up to `index` were applied.
    pub(crate) fn applied(&mut self, node: &mut Node, index: Index) {
        while let Some((_, account, amounts)) = self.charges.pop_front_if(|(entry, ..)| *entry <= index) {
            node.accounts.release(&account, amounts);
        }
        self.housekeeping.last_entry = node.now;
        self.housekeeping.time_entry.take_if(|entry| *entry <= index);
        self.housekeeping.fold.take_if(|entry| *entry <= index);
    }

    pub(crate) fn deliveries(&self) -> &Deliveries {
        &self.deliveries
    }

    /// Returns the connection that is attached to a session, if any.
    pub(crate) fn link_of(&self, session: SessionId) -> Option<LinkId> {
        self.attachments.get(&session)?.link
    }

    /// Counts an entry against the limits of the client on connection `id` until the entry is applied.
    fn charge(&mut self, node: &mut Node, id: LinkId, entry: Index, amounts: Amounts) {
        let account = node.account_of(id);
        node.accounts.add(&account, amounts);
        self.charges.push_back((entry, account, amounts));
    }

    /// Proposes an entry that records one of this leader's decisions. Raft rejects it if the term has
    /// changed.
    fn propose_in_term(&self, node: &mut Node, entry: &SessionEntry) -> Result<Index, Refused> {
        node.propose(entry.encode(), Some(self.term))
    }
}
