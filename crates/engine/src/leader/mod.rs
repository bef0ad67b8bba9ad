//! Serving clients while leading. A [`Leader`] exists only while this server leads, and goes when the term
//! ends.

mod announcements;
mod attaching;
mod clients;
mod commands;
mod comparison;
mod divergence;
mod events;
mod expulsions;
mod held;
mod housekeeping;
mod invitations;
mod levels;
pub(crate) mod logged_time;
mod pace;
mod payloads;
mod queueing;
mod readers;
mod remedies;
mod upgrades;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use atomix_protocol::session::SessionEntry;
use atomix_protocol::{
    ClientId, Index, LinkId, LocalTime, ResourceId, Sequence, SessionId, SessionKey, Term,
};
use atomix_raft::Refused;
use atomix_session::deliveries::Deliveries;
use atomix_session::liveness::Liveness;
use atomix_session::table::Backlog;

use self::comparison::Comparison;
use self::divergence::DivergenceDetector;
use self::held::HeldReplies;
use self::payloads::PayloadArena;
use self::queueing::{CommandQueue, Queueing};
use self::readers::AwaitedEvents;
use crate::admission::quotas::PendingMemory;
use crate::node::Node;
use crate::node::accounts::Amounts;

/// What a leader keeps for one term.
#[derive(Debug)]
pub(crate) struct Leader {
    term: Term,
    /// Index of the term's first entry, or of an earlier one.
    since: Index,
    /// Sessions served here, each with its link.
    attachments: BTreeMap<SessionId, Attachment>,
    /// Session openings in the log, with the links that wait for them.
    opening: BTreeMap<(ClientId, u64), (LinkId, SessionKey)>,
    /// Whether commands were dropped during a leadership transfer.
    dropped: bool,
    /// What the entries that are not applied yet use of their clients' limits, in the order of the log.
    charges: VecDeque<(Index, Arc<str>, Amounts)>,
    queueing: Queueing,
    payloads: PayloadArena,
    /// Acknowledgements that have arrived during the current call: of events, and of replies.
    acknowledgements: BTreeMap<SessionId, (Index, Option<Sequence>)>,
    /// When each session was last heard.
    liveness: Liveness,
    /// Events sent to sessions, and those acknowledged.
    deliveries: Deliveries,
    /// Bytes of the events that this turn has sent.
    event_bytes: usize,
    /// Sessions whose new events wait for the next turn.
    unsent: VecDeque<SessionId>,
    has_unsent_atomic: bool,
    held: HeldReplies,
    awaited: AwaitedEvents,
    /// Queries that have waited for acknowledgements, and can be answered now.
    released_reads: VecDeque<u64>,
    divergence: DivergenceDetector,
    comparison: Comparison,
    announcements: announcements::Announcements,
    invitations: invitations::Invitations,
    housekeeping: Housekeeping,
}

/// Entries that a leader logs by itself.
#[derive(Debug, Default)]
struct Housekeeping {
    /// Silent sessions whose expiry is not in the log yet.
    silent: VecDeque<SessionId>,
    /// Sessions with too many unacknowledged events, to be given up by an entry.
    overflowing: BTreeSet<SessionId>,
    /// Sessions whose `Overflow` entry is in the log, and not applied yet.
    giving_up: BTreeSet<SessionId>,
    /// Stops of resources that are in the log, each with its entry. A resource that was resumed can stop
    /// again.
    stops: BTreeSet<(ResourceId, Option<Index>)>,
    undescribed: clients::Undescribed,
    /// The unapplied `Acknowledge` entry, at most one at a time.
    fold: Option<Index>,
    /// The last of the unapplied `Time` entries. Further ones follow only after it is applied.
    time_entry: Option<Index>,
    pace: pace::Pace,
    readers: logged_time::Readers,
    /// When an entry was last applied.
    last_entry: LocalTime,
    upgrade: upgrades::Upgrade,
    /// After a refused proposal, the time of the next attempt.
    retry_at: Option<LocalTime>,
}

/// A session, as its leader serves it.
#[derive(Debug, Default)]
struct Attachment {
    link: Option<LinkId>,
    /// Last sequence in this leader's log. Invariant: all earlier ones are in the log too, or were applied.
    logged: Sequence,
    /// Newest sequence received since a gap was reported. A sequence that is not newer begins another
    /// attempt.
    since_gap: Option<Sequence>,
    /// Whether a command was dropped during a leadership transfer. Later commands are dropped too, until the
    /// transfer ends.
    dropped: bool,
    closing: bool,
    /// Name of the client at the latest link.
    client: Option<Box<str>>,
    /// The timeout that the client was told last.
    timeout: Duration,
    /// Whether the client has asked to open a resource whose writers may wait for it, and that it can't
    /// change.
    opens_to_read: bool,
    /// Unanswered commands whose entries are confined to the rights of the client.
    confined: BTreeSet<Sequence>,
    /// Commands that wait before the log.
    queue: CommandQueue,
    /// The session's last event, if its contacts count again as soon as it has acknowledged that one.
    owed: Option<Index>,
    /// Whether the session is in [`Leader::unsent`].
    has_unsent: bool,
    /// Version of the invitation that the link has had.
    invitation: u64,
}

impl Leader {
    /// Begins a leadership.
    pub(crate) fn elected(node: &mut Node, term: Term) -> Self {
        node.leads_in = Some(term);
        let mut liveness = Liveness::new(node.options.raft.heartbeat);
        // The new leader does not know when each client was last heard, so all get a full timeout.
        liveness.elected(node.now, &mut node.table.sessions());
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
            deliveries: Deliveries::new(outbox),
            event_bytes: 0,
            unsent: VecDeque::new(),
            has_unsent_atomic: false,
            held: HeldReplies::default(),
            awaited: AwaitedEvents::inherited(&node.table, node.now),
            released_reads: VecDeque::new(),
            divergence: DivergenceDetector::default(),
            comparison: Comparison::new(node),
            announcements: announcements::Announcements::new(node),
            invitations: invitations::Invitations::new(node),
            housekeeping: Housekeeping { last_entry: node.now, ..Housekeeping::default() },
        };
        for session in node.table.withheld() {
            leader.await_events(node, session);
        }
        leader
    }

    /// Ends the leadership, and sends its clients to the next leader. `redirect_reads` does so with the
    /// queries of a link.
    pub(crate) fn step_down(mut self, node: &mut Node, mut redirect_reads: impl FnMut(&mut Node, LinkId)) {
        node.leads_in = None;
        node.differences.on_step_down();
        // The charges end with the leadership, whether or not their entries are committed.
        self.applied(node, Index(u64::MAX));
        node.accounts.pending_memory = PendingMemory::default();
        let mut waited = !self.opening.is_empty() || !self.held.is_empty();
        let response = node.referral_to_successor();
        for (session, attachment) in self.attachments {
            let info = if node.is_lent() { None } else { node.table.session(session) };
            let applied = info.map_or(attachment.logged, |info| info.last_sequence);
            waited |= attachment.logged > applied || attachment.closing;
            let Some(id) = attachment.link else { continue };
            if let Some(client) = node.links.client_mut(id) {
                client.detach();
                waited |= client.reads > 0;
            }
            redirect_reads(node, id);
            node.respond(id, response.clone());
            // An invited client keeps this link as a spare, and saves the frame that would mark it.
            if attachment.invitation != 0 {
                crate::connections::spares::keep_or_close(node, id);
            }
        }
        for id in self.opening.into_values().map(|(id, _)| id).chain(self.housekeeping.upgrade.into_links()) {
            node.respond(id, response.clone());
        }
        node.stats.deposed_in_flight += u64::from(waited);
    }

    /// Notes that entries through `index` are applied.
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

    /// Returns the link on which a session's replies leave.
    pub(crate) fn link_of(&self, session: SessionId) -> Option<LinkId> {
        self.attachments.get(&session)?.link
    }

    /// Counts an entry against the limits of the client at a link, until the entry is applied.
    fn charge(&mut self, node: &mut Node, id: LinkId, entry: Index, amounts: Amounts) {
        let account = node.account_of(id);
        node.accounts.add(&account, amounts);
        self.charges.push_back((entry, account, amounts));
    }

    /// Proposes an entry that this leader decided on. It is logged only in the leader's own term.
    fn propose_in_term(&self, node: &mut Node, entry: &SessionEntry) -> Result<Index, Refused> {
        node.propose(entry.encode(), Some(self.term))
    }
}
