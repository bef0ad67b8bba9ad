//! What a server keeps in every role: log, term, vote, configuration, and what its disk holds.

use alloc::vec::Vec;
use core::time::Duration;

use atomix_protocol::election::{ElectionCause, Resignation};
use atomix_protocol::peer::{PeerMessage, SnapshotMeta};
use atomix_protocol::status::Counters;
use atomix_protocol::{
    ClusterTime, Configuration, Entry, EntryId, EntryKind, HardState, Index, LocalTime, Round, ServerId, Term,
};
use bytes::Bytes;
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

use crate::clock::Clock;
use crate::durability::Durability;
use crate::election_delay::ElectionDelay;
use crate::lease::Promise;
use crate::log::{Log, later};
use crate::replay::Replay;
use crate::snapshot::Snapshots;
use crate::timer::Timers;
use crate::{Config, OlderEntries, Output, Stats, quorum};

/// Part of the memory bound that the leader may use for its own entries on top of it, as a divisor.
const RESERVE: u64 = 8;

/// What a server found on its disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// Term and vote.
    pub hard_state: HardState,
    /// The configuration in use at the last write, or the initial one.
    pub configuration: Configuration,
    /// The newest published snapshot. The state machine was restored from it.
    pub snapshot: Option<SnapshotMeta>,
    /// The entries after the snapshot.
    pub entries: Vec<Entry>,
    /// Set if part of the log is lost: the last index that this server may have acknowledged, or
    /// [`REACH_UNKNOWN`](atomix_protocol::durable::REACH_UNKNOWN). The server does not vote until its log is
    /// repaired.
    pub abstention: Option<Index>,
}

/// State of one server that does not depend on its role.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) id: ServerId,
    pub(crate) config: Config,
    pub(crate) rng: Xoshiro256PlusPlus,
    /// Term and vote, durable or not. Invariant: the term never decreases, and there is one vote per term.
    pub(crate) hard_state: HardState,
    pub(crate) log: Log,
    pub(crate) durability: Durability,
    /// How long the last completed write took.
    pub(crate) last_write: Duration,
    /// Why this server last began to give up its leadership, until the caller asks.
    pub(crate) resignation: Option<Resignation>,
    /// Set while a corrupt log is repaired: this server does not vote until its log is whole through this
    /// index.
    ///
    /// Invariant: set at the start only, and cleared only after the disk has recorded the end of the repair.
    pub(crate) repair_until: Option<Index>,
    /// Whether the disk has free space beyond its reserve.
    pub(crate) room: bool,
    /// Whether the state machine hangs, so that this server must not lead.
    pub(crate) machine_hangs: bool,
    /// Earliest time at which this server, as a leader with a full disk, hands over again. Holds across
    /// terms.
    pub(crate) yield_full_at: LocalTime,
    /// Last entry known to be committed. Invariant: never decreases, and lies within the log.
    pub(crate) commit_index: Index,
    /// A committed entry that a leader lacks. Invariant: once it is set, the log no longer changes.
    pub(crate) contradicted_at: Option<Index>,
    /// Last entry given to the caller to apply. Invariant: applied <= handed <= committed.
    pub(crate) handed: Index,
    pub(crate) replay: Replay,
    pub(crate) leader_view: LeaderView,
    /// Payload of the no-op that begins each term of this leader.
    pub(crate) no_op: Bytes,
    /// Promise to leaders not to vote. Invariant: it outlives the term and the link in which it was made.
    pub(crate) promise: Promise,
    pub(crate) snapshots: Snapshots,
    /// Latest configuration known to be committed. Invariant: its index never decreases.
    pub(crate) committed_configuration: Configuration,
    pub(crate) clock: Clock,
    pub(crate) timers: Timers,
    pub(crate) outputs: Vec<Output>,
    pub(crate) counters: Counters,
    pub(crate) stats: Stats,
}

/// What a server knows of the leader of its term. Cleared when the term changes.
#[derive(Debug, Default)]
pub(crate) struct LeaderView {
    /// Leader of this term, which may be this server. Invariant: never changes within a term (§3.4).
    pub(crate) leader: Option<ServerId>,
    /// The leader fell silent or stepped down, so clients are no longer redirected to it.
    pub(crate) lost: bool,
    /// When the last message of the leader arrived.
    pub(crate) heard: Option<LocalTime>,
    /// The link to the leader closed since, so this server may vote for another candidate at once.
    pub(crate) lifted: bool,
    /// When the last AppendEntries arrived, and the commit index in it.
    pub(crate) fresh: Option<(LocalTime, Index)>,
    /// Last index at which this log is known to agree with the leader's.
    pub(crate) matched: Index,
    /// Last index that the leader's log is known to reach.
    pub(crate) leader_last_index: Option<Index>,
    /// Greatest round that the leader sent.
    pub(crate) round: Round,
    /// Greatest round whose promise this server has made.
    pub(crate) promised: Round,
    /// Greatest round that this server answered.
    pub(crate) answered: Round,
    /// An acknowledgement waits until the entries are durable.
    pub(crate) ack_due: bool,
    /// A TimeoutNow caused the election of this term.
    pub(crate) by_transfer: bool,
    pub(crate) election_delay: ElectionDelay,
}

impl Server {
    /// Returns the server as it starts.
    pub(crate) fn new(
        config: Config,
        id: ServerId,
        recovered: Recovered,
        older: OlderEntries,
        seed: u64,
        now: LocalTime,
    ) -> Self {
        assert_eq!(config.validate(), Ok(()), "server {id}: the timeouts and limits are not valid");
        let Recovered { mut hard_state, configuration, snapshot, entries, abstention } = recovered;
        let (base, time) =
            snapshot.as_ref().map_or((EntryId::ZERO, ClusterTime::ZERO), |meta| (meta.last, meta.time));
        let rebuilds = snapshot.is_some() && entries.is_empty();
        let before = snapshot.as_ref().map_or(&configuration, |meta| &meta.configuration);
        let committed_configuration = later(before.clone(), configuration.clone());
        let mut log = Log::with_older(base, time, before.clone(), older, entries);
        // A log that holds the committed configuration also holds the one before it. Any other log either
        // ends before that configuration or contradicts it.
        if !log.carries(&committed_configuration) {
            log.learn_committed(committed_configuration.clone());
        }
        // A snapshot may be durable before the term of its last entry is: a server applies entries that its
        // own disk lacks.
        let durable = hard_state;
        if log.last().term > hard_state.term {
            hard_state = HardState { term: log.last().term, voted_for: None };
        }
        let mut durability = Durability::new(durable, log.last().index, configuration.index);
        if rebuilds {
            // The log on disk may end before the snapshot or contradict it, so it restarts after the
            // snapshot.
            durability.reset(base);
        }
        // A server that never had a term has promised nothing. Nor has the only member that the cluster ever
        // had.
        let alone = log.configuration().members.len() == 1 && log.configuration().next_server_id <= 2;
        let promise = if hard_state.term == Term::ZERO || alone {
            Promise::default()
        } else {
            Promise::unknown(now, hard_state.term, &config)
        };
        // A configuration that removes this server may never be committed, so membership in any known one is
        // enough.
        let known = [&configuration, &committed_configuration, log.configuration()];
        assert!(
            known.iter().any(|known| known.member(id).is_some()),
            "server {id} is not a member of the configuration on its disk"
        );
        Server {
            id,
            config,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            hard_state,
            log,
            durability,
            repair_until: abstention,
            room: true,
            machine_hangs: false,
            yield_full_at: now,
            commit_index: base.index,
            contradicted_at: None,
            handed: base.index,
            replay: Replay::default(),
            leader_view: LeaderView::default(),
            no_op: Bytes::new(),
            promise,
            snapshots: Snapshots::new(snapshot),
            committed_configuration,
            clock: Clock::default(),
            timers: Timers::new(now),
            outputs: Vec::new(),
            last_write: Duration::ZERO,
            resignation: None,
            counters: Counters::default(),
            stats: Stats::default(),
        }
    }

    /// Sends a message once term and vote are durable, since every message depends on them (R2).
    pub(crate) fn send(&mut self, to: ServerId, message: PeerMessage) {
        if self.durability.hard_state() == self.hard_state {
            self.outputs.push(Output::Send { to, message });
        } else {
            self.durability.hold(self.hard_state.term, to, message);
        }
    }

    /// Records that a write is durable, and sends the messages that waited for it. Returns false for an
    /// unknown token.
    pub(crate) fn on_written(&mut self, now: LocalTime, token: u64) -> bool {
        let took = self.durability.outstanding_for(now).unwrap_or_default();
        let was_vote_durable = self.is_vote_durable();
        let Some(entries) = self.durability.complete(token) else { return false };
        if !was_vote_durable && self.is_vote_durable() {
            self.await_other_votes(now, took);
        }
        self.last_write = took;
        self.counters.syncs += 1;
        self.counters.entries_synced += entries;
        self.end_repair();
        for (to, message) in self.durability.release(self.hard_state) {
            self.outputs.push(Output::Send { to, message });
        }
        true
    }

    /// Hands the next batch to storage, if no write is outstanding.
    pub(crate) fn write(&mut self, now: LocalTime) {
        let committed = &self.committed_configuration;
        let repaired = self.is_repaired();
        let write =
            self.durability.next_write(now, self.hard_state, &self.log, committed, repaired, self.room);
        if let Some((token, batch)) = write {
            self.outputs.push(Output::Write { token, batch });
        }
    }

    /// Whether this server may become leader: it votes, its log is whole, no snapshot is replacing its state,
    /// and its disk and its state machine respond (D4).
    pub(crate) fn is_eligible(&self, now: LocalTime) -> bool {
        self.counts_as_voter()
            && !self.is_repairing()
            && !self.snapshots.is_replacing()
            && !self.is_disk_stalled(now)
            && !self.machine_hangs
            && self.contradicted_at.is_none()
    }

    /// Whether this server votes, or did until a configuration that may not be committed.
    ///
    /// In the second case it may be the only server that can win: other voters may need its vote, and it
    /// votes for no shorter log (§4.2.2).
    fn counts_as_voter(&self) -> bool {
        let latest = self.log.configuration();
        let before = self.log.configuration_before().filter(|_| !self.is_configuration_committed());
        quorum::votes(latest, self.id) || before.is_some_and(|before| quorum::votes(before, self.id))
    }

    /// Whether this server, which does not lead, may campaign: it is eligible, no promise to a leader binds
    /// it, and it waits for no slow election (R3).
    pub(crate) fn may_campaign(&self, now: LocalTime) -> bool {
        self.is_eligible(now) && !self.promise.binds(now, None) && !self.awaits_election(now)
    }

    /// Draws a new election timeout. A server with a full disk waits longer, so that others campaign first.
    pub(crate) fn restart_election(&mut self, now: LocalTime) {
        let from = if self.room { now } else { now + self.config.election_timeout.1 };
        self.timers.restart_election(from, &self.config, &mut self.rng);
    }

    /// Whether a write has been outstanding for longer than the minimum election timeout.
    pub(crate) fn is_disk_stalled(&self, now: LocalTime) -> bool {
        self.durability.outstanding_for(now).is_some_and(|time| time > self.config.election_timeout.0)
    }

    /// Stops using the disk for entries until there may be free space again. Term and vote are still written.
    pub(crate) fn on_not_written(&mut self, token: u64) {
        if self.durability.refuse(token) {
            self.room = false;
        }
    }

    pub(crate) fn on_disk_space(&mut self, room: bool) {
        self.room = room;
        self.durability.allow_retry();
    }

    /// Records why this leader hands over or steps down.
    pub(crate) fn resign(&mut self, cause: ElectionCause) {
        self.resignation = Some(Resignation::new(self.hard_state.term, cause));
    }

    /// Appends an entry of this term, stamped with cluster time. Only a leader does (T1).
    pub(crate) fn append_own(&mut self, now: LocalTime, kind: EntryKind, payload: Bytes) -> EntryId {
        let id = EntryId::new(self.hard_state.term, self.log.last().index.next());
        self.log.append(Entry { id, time: self.cluster_time(now), kind, payload });
        id
    }

    /// Returns cluster time now.
    pub(crate) fn cluster_time(&self, now: LocalTime) -> ClusterTime {
        self.clock.now(&self.log, now)
    }

    /// Returns the memory bound for the leader's own entries, which commands must not use up.
    pub(crate) fn own_entries_bound(&self) -> u64 {
        let bound = self.config.log_memory_bytes;
        bound.saturating_add(bound / RESERVE)
    }

    /// Whether a configuration change is in progress: the latest configuration is uncommitted or joint.
    pub(crate) fn is_change_pending(&self) -> bool {
        !self.is_configuration_committed() || self.log.configuration().outgoing_voters.is_some()
    }

    /// Whether the configuration in use is known to be committed, from the log, from the disk, or from a
    /// Configure message.
    fn is_configuration_committed(&self) -> bool {
        self.log.configuration().index <= self.commit_index.max(self.committed_configuration.index)
    }

    /// Returns the configurations committed since the last call, in order.
    pub(crate) fn take_committed_configurations(&mut self) -> Vec<Configuration> {
        let since = self.committed_configuration.index;
        let committed: Vec<Configuration> =
            self.log.committed_configurations(since, self.commit_index).cloned().collect();
        if let Some(latest) = committed.last() {
            self.committed_configuration = latest.clone();
        }
        committed
    }
}
