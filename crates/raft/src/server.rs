//! The state that a server keeps in every role, including its log, term, vote and configuration, and how much
//! of them is durable.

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

/// Entries that the leader creates itself may exceed the `log_memory_bytes` limit by
/// `log_memory_bytes / RESERVE`.
const RESERVE: u64 = 8;

/// The state that a server recovered from its disk at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The term and vote.
    pub hard_state: HardState,
    /// The last committed configuration that was written to storage, or the initial configuration.
    pub configuration: Configuration,
    /// The newest published snapshot, from which the caller must already have restored the state machine.
    pub snapshot: Option<SnapshotMeta>,
    /// The entries after the snapshot.
    pub entries: Vec<Entry>,
    /// If part of the log was lost, the last index that this server may have acknowledged, or
    /// [`REACH_UNKNOWN`](atomix_protocol::durable::REACH_UNKNOWN). The server doesn't vote until its log is
    /// repaired.
    pub abstention: Option<Index>,
}

/// The part of a server's state that doesn't depend on its role.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) id: ServerId,
    pub(crate) config: Config,
    pub(crate) rng: Xoshiro256PlusPlus,
    /// The current term and vote, which may not be durable yet. Invariant: the term never decreases, and the
    /// server votes at most once per term.
    pub(crate) hard_state: HardState,
    pub(crate) log: Log,
    pub(crate) durability: Durability,
    /// How long the last completed write took.
    pub(crate) last_write: Duration,
    /// Why this server most recently started to give up leadership. Cleared by `Raft::take_resignation`.
    pub(crate) resignation: Option<Resignation>,
    /// While a corrupt log is being repaired, the last index that this server may have acknowledged. The
    /// server doesn't vote while this is set.
    ///
    /// Invariant: set only at startup, and cleared only after storage has recorded that the repair is
    /// complete.
    pub(crate) repair_until: Option<Index>,
    /// Whether the disk has free space in addition to its reserved space.
    pub(crate) room: bool,
    /// Whether the state machine is hung, in which case this server must not lead.
    pub(crate) machine_hangs: bool,
    /// The earliest time at which this server may transfer leadership again because of a full disk. Kept
    /// across terms.
    pub(crate) yield_full_at: LocalTime,
    /// The last index known to be committed. Invariant: never decreases, and is never past the end of the
    /// log.
    pub(crate) commit_index: Index,
    /// The index of a committed entry that a leader turned out to be missing. Invariant: once this is set,
    /// the log no longer changes.
    pub(crate) contradicted_at: Option<Index>,
    /// The last index passed to the caller in `Output::Committed`. Invariant: applied <= handed <= committed.
    pub(crate) handed: Index,
    pub(crate) replay: Replay,
    pub(crate) leader_view: LeaderView,
    /// The payload of the no-op entry that this server appends when it becomes the leader.
    pub(crate) no_op: Bytes,
    /// This server's promise not to vote. Invariant: it survives term changes and closed connections.
    pub(crate) promise: Promise,
    pub(crate) snapshots: Snapshots,
    /// The latest configuration known to be committed. Invariant: its index never decreases.
    pub(crate) committed_configuration: Configuration,
    pub(crate) clock: Clock,
    pub(crate) timers: Timers,
    pub(crate) outputs: Vec<Output>,
    pub(crate) counters: Counters,
    pub(crate) stats: Stats,
}

/// What a server knows about the leader of the current term. Reset when the term changes.
#[derive(Debug, Default)]
pub(crate) struct LeaderView {
    /// The leader of this term, which may be this server. Invariant: once set, it never changes within the
    /// term (§3.4).
    pub(crate) leader: Option<ServerId>,
    /// Whether the leader became unresponsive or stepped down. Clients aren't redirected to a lost leader.
    pub(crate) lost: bool,
    /// The time when the last message from the leader arrived.
    pub(crate) heard: Option<LocalTime>,
    /// Whether the connection to the leader closed after the leader's last message. If so, this server no
    /// longer rejects candidates just because it recently heard from the leader. It must still keep any
    /// promise not to vote.
    pub(crate) lifted: bool,
    /// The arrival time and commit index of the last `AppendEntries`.
    pub(crate) fresh: Option<(LocalTime, Index)>,
    /// The last index at which this server's log is known to match the leader's.
    pub(crate) matched: Index,
    /// The highest index that the leader's log is known to contain.
    pub(crate) leader_last_index: Option<Index>,
    /// The highest round received from the leader.
    pub(crate) round: Round,
    /// The latest heartbeat round in which this server promised not to vote, as the leader requested.
    pub(crate) promised: Round,
    /// The highest round that this server responded to.
    pub(crate) answered: Round,
    /// Whether this server owes the leader an acknowledgment for entries that aren't durable yet.
    pub(crate) ack_due: bool,
    /// Whether a `TimeoutNow` triggered this term's election.
    pub(crate) by_transfer: bool,
    pub(crate) election_delay: ElectionDelay,
}

impl Server {
    /// Builds the server's initial state from what it recovered from disk.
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
        // If the committed configuration is one of the log's entries, the log already tracks it and the
        // configuration before it. Otherwise, add it explicitly, because the log may end before that
        // configuration or conflict with it.
        if !log.carries(&committed_configuration) {
            log.learn_committed(committed_configuration.clone());
        }
        // A server can apply entries before it has written them, so a snapshot can become durable before the
        // term of its last entry does. The recovered term may therefore be too low.
        let durable = hard_state;
        if log.last().term > hard_state.term {
            hard_state = HardState { term: log.last().term, voted_for: None };
        }
        let mut durability = Durability::new(durable, log.last().index, configuration.index);
        if rebuilds {
            // The log on disk may end before the snapshot or conflict with it, so start a new log after the
            // snapshot.
            durability.reset(base);
        }
        // A promise not to vote isn't stored on disk, so assume that this server made one before it
        // restarted. That is unnecessary if the server is still in term zero, or is the only member that the
        // cluster has ever had.
        let alone = log.configuration().members.len() == 1 && log.configuration().next_server_id <= 2;
        let promise = if hard_state.term == Term::ZERO || alone {
            Promise::default()
        } else {
            Promise::unknown(now, hard_state.term, &config)
        };
        // Check that this server is a member of at least one known configuration. It doesn't have to be in
        // the latest one, because a configuration that removes it might never be committed.
        let known = [&configuration, &committed_configuration, log.configuration()];
        assert!(
            known.iter().any(|known| known.member(id).is_some()),
            "server {id} is not listed in the cluster configuration stored on its disk"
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

    /// Sends a message, or holds it until the term and vote are durable, because every message depends on
    /// them (R2).
    pub(crate) fn send(&mut self, to: ServerId, message: PeerMessage) {
        if self.durability.hard_state() == self.hard_state {
            self.outputs.push(Output::Send { to, message });
        } else {
            self.durability.hold(self.hard_state.term, to, message);
        }
    }

    /// Records that a write is durable, and sends the messages that were waiting for it. Returns `false` if
    /// `token` doesn't identify the outstanding write.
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

    /// Asks storage to write the next batch, unless a write is already outstanding.
    pub(crate) fn write(&mut self, now: LocalTime) {
        let committed = &self.committed_configuration;
        let repaired = self.is_repaired();
        let write =
            self.durability.next_write(now, self.hard_state, &self.log, committed, repaired, self.room);
        if let Some((token, batch)) = write {
            self.outputs.push(Output::Write { token, batch });
        }
    }

    /// Whether this server is fit to become the leader (D4).
    pub(crate) fn is_eligible(&self, now: LocalTime) -> bool {
        self.counts_as_voter() && self.is_healthy(now)
    }

    /// Whether this server's log, disk and state machine would let it lead, regardless of its role.
    pub(crate) fn is_healthy(&self, now: LocalTime) -> bool {
        !self.is_repairing()
            && !self.snapshots.is_replacing()
            && !self.is_disk_stalled(now)
            && !self.machine_hangs
            && self.contradicted_at.is_none()
    }

    /// Whether this server is a voter, or stopped being one in a configuration that may not be committed yet.
    ///
    /// In the second case, it may be the only server that can win an election. The other voters may need its
    /// vote, and it won't vote for a candidate whose log is behind its own (§4.2.2).
    pub(crate) fn counts_as_voter(&self) -> bool {
        let latest = self.log.configuration();
        let before = self.log.configuration_before().filter(|_| !self.is_configuration_committed());
        quorum::votes(latest, self.id) || before.is_some_and(|before| quorum::votes(before, self.id))
    }

    /// Whether this server may campaign now. It must be eligible, not bound by a promise (R3), and not
    /// waiting for a slow election.
    pub(crate) fn may_campaign(&self, now: LocalTime) -> bool {
        self.is_eligible(now) && !self.promise.binds(now, None) && !self.awaits_election(now)
    }

    /// Restarts the election timer with a random timeout. A server with a full disk waits longer, so that the
    /// others campaign first.
    pub(crate) fn restart_election(&mut self, now: LocalTime) {
        let from = if self.room { now } else { now + self.config.election_timeout.1 };
        self.timers.restart_election(from, &self.config, &mut self.rng);
    }

    /// Whether a write has been outstanding for longer than the minimum election timeout.
    pub(crate) fn is_disk_stalled(&self, now: LocalTime) -> bool {
        self.durability.outstanding_for(now).is_some_and(|time| time > self.config.election_timeout.0)
    }

    /// Handles a write that was rejected because the disk is full. See `Durability::refuse` for what is
    /// retried, and when.
    pub(crate) fn on_not_written(&mut self, token: u64) {
        if self.durability.refuse(token) {
            self.room = false;
        }
    }

    pub(crate) fn on_disk_space(&mut self, room: bool) {
        self.room = room;
        self.durability.allow_retry();
    }

    /// Records why this leader is transferring leadership or stepping down.
    pub(crate) fn resign(&mut self, cause: ElectionCause) {
        self.resignation = Some(Resignation::new(self.hard_state.term, cause));
    }

    /// Appends a new entry with the current term and cluster time (T1). Only a leader may call this.
    pub(crate) fn append_own(&mut self, now: LocalTime, kind: EntryKind, payload: Bytes) -> EntryId {
        let id = EntryId::new(self.hard_state.term, self.log.last().index.next());
        self.log.append(Entry { id, time: self.cluster_time(now), kind, payload });
        id
    }

    pub(crate) fn cluster_time(&self, now: LocalTime) -> ClusterTime {
        self.clock.now(&self.log, now)
    }

    /// Returns the memory limit for the leader's own entries. It is higher than the limit for commands, so
    /// that commands can't crowd those entries out.
    pub(crate) fn own_entries_bound(&self) -> u64 {
        let bound = self.config.log_memory_bytes;
        bound.saturating_add(bound / RESERVE)
    }

    /// Whether a configuration change is in progress: the latest configuration is uncommitted or joint.
    pub(crate) fn is_change_pending(&self) -> bool {
        !self.is_configuration_committed() || self.log.configuration().outgoing_voters.is_some()
    }

    /// Whether the active configuration is known to be committed, either from the commit index, from storage
    /// or from a `Configure` message.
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
