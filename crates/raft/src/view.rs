//! State that a caller may read.

use core::time::Duration;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::status::Counters;
use atomix_protocol::{
    ClusterTime, Configuration, Entry, EntryId, HardState, Index, LocalTime, Round, ServerId, Term,
};

use crate::leader::Leader;
use crate::snapshot::Snapshots;
use crate::state::State;
use crate::{Raft, Role, Stats, quorum};

impl Raft {
    /// Returns the last round that this leader began, or zero. If a later round is confirmed, this server
    /// still led when it received what it has received until now.
    #[must_use]
    pub fn round(&self) -> Round {
        self.as_leader().map_or(Round::ZERO, |leader| leader.reads.round)
    }

    /// Returns cluster time: what a leader stamps on an entry now, or the time from which another server
    /// would go on as leader.
    #[must_use]
    pub fn cluster_time(&self, now: LocalTime) -> ClusterTime {
        self.server.cluster_time(now)
    }

    /// Returns the id of this server.
    #[must_use]
    pub fn server(&self) -> ServerId {
        self.server.id
    }

    /// Returns the role.
    #[must_use]
    pub fn role(&self) -> Role {
        match self.state {
            State::Follower => Role::Follower,
            State::PreCandidate(_) => Role::PreCandidate,
            State::Candidate(_) => Role::Candidate,
            State::Leader(_) => Role::Leader,
        }
    }

    /// Returns the term.
    #[must_use]
    pub fn term(&self) -> Term {
        self.server.hard_state.term
    }

    /// Returns term and vote, durable or not.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.server.hard_state
    }

    /// Returns the durable term and vote.
    #[must_use]
    pub fn durable_hard_state(&self) -> HardState {
        self.server.durability.hard_state()
    }

    /// Returns the known leader.
    #[must_use]
    pub fn leader(&self) -> Option<ServerId> {
        let view = &self.server.leader_view;
        if view.lost { None } else { view.leader }
    }

    /// Whether this server knows that a transfer of leadership began the current term.
    #[must_use]
    pub fn began_by_transfer(&self) -> bool {
        self.server.leader_view.by_transfer
    }

    /// Returns how long the last completed write took.
    #[must_use]
    pub fn last_write_time(&self) -> Duration {
        self.server.last_write
    }

    /// Returns the last entry of the log.
    #[must_use]
    pub fn last(&self) -> EntryId {
        self.server.log.last()
    }

    /// Returns the last index that is durable on this server.
    #[must_use]
    pub fn durable_index(&self) -> Index {
        self.server.durability.index()
    }

    /// Returns the last index known to be committed.
    #[must_use]
    pub fn commit_index(&self) -> Index {
        self.server.commit_index
    }

    /// Returns the commit index in the last AppendEntries of this term's leader. This log may not reach it
    /// yet.
    #[must_use]
    pub fn leaders_commit(&self) -> Option<Index> {
        self.server.leader_view.fresh.map(|(_, commit)| commit)
    }

    /// Returns the last index applied.
    #[must_use]
    pub fn applied_index(&self) -> Index {
        self.server.snapshots.applied.index
    }

    /// Returns the last index in the newest snapshot.
    #[must_use]
    pub fn snapshot_index(&self) -> Index {
        self.server.snapshots.published_index()
    }

    /// Returns the bytes of the entries applied since the newest snapshot.
    #[must_use]
    pub fn bytes_since_snapshot(&self) -> u64 {
        self.server.snapshots.bytes_since
    }

    /// Whether this server is receiving a snapshot.
    #[must_use]
    pub fn is_installing(&self) -> bool {
        self.server.snapshots.is_receiving() || self.server.snapshots.writing > 0
    }

    /// Returns the description of a snapshot of the state as applied now, without size and checksum.
    #[must_use]
    pub fn snapshot_point(&self) -> SnapshotMeta {
        let Snapshots { applied: last, applied_time: time, .. } = self.server.snapshots;
        let configuration = self.server.log.configuration_at(last.index).clone();
        SnapshotMeta { last, time, configuration, size: 0, checksum: 0 }
    }

    /// Whether this server waits for the leader's state. See [`Raft::await_state`].
    #[must_use]
    pub fn awaits_state(&self) -> bool {
        self.server.snapshots.waits
    }

    /// Whether this server may take a snapshot of its own state: not while it receives or sends one.
    ///
    /// Storage keeps only the newest snapshot. If writes were faster than every transfer, no transfer would
    /// ever end.
    #[must_use]
    pub fn may_take_snapshot(&self) -> bool {
        let sends = |leader: &Leader| leader.progress.values().any(|progress| progress.sender().is_some());
        !self.as_leader().is_some_and(sends) && !self.is_installing()
    }

    /// Returns the index through which storage may compact the log.
    ///
    /// The newest snapshot covers everything through it. Some older entries stay for followers that are a
    /// little behind, or that are receiving a snapshot.
    #[must_use]
    pub fn compactable_index(&self) -> Index {
        let tail = self.server.snapshots.tail;
        self.as_leader().map_or(tail, |leader| leader.compactable_index(&self.server))
    }

    /// Returns the last index that must be repaired before this server votes, if part of its log was corrupted.
    ///
    /// If the leader's log ends earlier, the repair ends there.
    #[must_use]
    pub fn repair_until(&self) -> Option<Index> {
        self.server.repair_until
    }

    /// Earlier name of [`Raft::repair_until`].
    #[deprecated(note = "use `repair_until`")]
    #[must_use]
    pub fn abstains_until(&self) -> Option<Index> {
        self.repair_until()
    }

    /// Returns the voters that refused this server's pre-vote although they know no leader. They may have
    /// fallen silent since.
    ///
    /// Either their log is longer than the own one, or they are repairing a corrupt log.
    pub fn refused_by(&self) -> impl Iterator<Item = ServerId> + '_ {
        let refused = match &self.state {
            State::PreCandidate(ballot) => Some(&ballot.refused),
            _ => None,
        };
        refused.into_iter().flatten().copied()
    }

    /// Whether the servers for which `of` holds are a majority of the voters. During a change: of the old and
    /// of the new voters.
    pub fn is_majority(&self, of: impl Fn(ServerId) -> bool) -> bool {
        quorum::holds(self.server.log.configuration(), of)
    }

    /// Returns the followers of this leader, each with its last index known to be durable. Empty if this
    /// server does not lead.
    pub fn matches(&self) -> impl Iterator<Item = (ServerId, Index)> + '_ {
        let progress = self.as_leader().into_iter().flat_map(|leader| &leader.progress);
        progress.map(|(id, progress)| (*id, progress.match_index()))
    }

    /// Whether a member answers this leader, and its disk is not known to hang.
    #[doc(hidden)]
    #[must_use]
    pub fn is_working(&self, now: LocalTime, member: ServerId) -> bool {
        self.as_leader().is_some_and(|leader| leader.is_working(&self.server, now, member))
    }

    /// Whether the last answer of a follower has told this leader of a full disk.
    #[doc(hidden)]
    #[must_use]
    pub fn reports_full_disk(&self, follower: ServerId) -> bool {
        let progress = self.as_leader().and_then(|leader| leader.progress.get(&follower));
        progress.is_some_and(|progress| progress.answered && !progress.room)
    }

    /// Whether a follower has not answered this leader yet, and does not count as silent yet either.
    #[doc(hidden)]
    #[must_use]
    pub fn awaits_first_answers(&self, now: LocalTime) -> bool {
        let timeout = self.server.config.election_timeout.0;
        self.as_leader().is_some_and(|leader| {
            leader.progress.values().any(|it| !it.answered && now.since(it.contact) < timeout)
        })
    }

    /// Whether a member holds enough of this leader's log to become a voter.
    #[doc(hidden)]
    #[must_use]
    pub fn is_caught_up(&self, now: LocalTime, member: ServerId) -> bool {
        self.as_leader()
            .is_some_and(|leader| leader.check_caught_up(&self.server, now, member, Round::ZERO).is_ok())
    }

    /// Whether this server leads, and has committed and applied an entry of its own term.
    #[must_use]
    pub fn is_established(&self) -> bool {
        self.as_leader().is_some_and(|leader| leader.first <= self.applied_index())
    }

    /// Whether this leader is handing over. Meanwhile it refuses proposals.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.as_leader().is_some_and(|leader| leader.transfer.is_some())
    }

    /// Whether this leader can commit nothing because the disks of too many voters are full.
    ///
    /// The reserve of a full disk is not for commands: it lets a new leader begin its term.
    #[must_use]
    #[doc(alias = "lacks_disk_space")]
    // Implements D5 of protocol/disks.md.
    pub fn lacks_room(&self, now: LocalTime) -> bool {
        self.as_leader().is_some_and(|leader| leader.lacks_room(&self.server, now))
    }

    /// Whether this server may answer reads that tolerate data of that age.
    ///
    /// An established leader may. A follower may if it received an AppendEntries of the current term within
    /// `age`, and has applied the commit index in it.
    #[must_use]
    // Implements Q4 of protocol/reads.md.
    pub fn is_fresh(&self, now: LocalTime, age: Duration) -> bool {
        let fresh = |(at, commit)| now.since(at) <= age && commit <= self.applied_index();
        if self.as_leader().is_some() {
            return self.is_established();
        }
        self.server.leader_view.fresh.is_some_and(fresh)
    }

    /// Returns until when this leader may answer linearizable reads without a round, if it has a lease.
    ///
    /// No other server leads before then, provided that all clocks keep within
    /// [`Config::drift_ppm`](crate::Config::drift_ppm).
    #[must_use]
    pub fn lease_until(&self) -> Option<LocalTime> {
        self.as_leader()?.lease_until(&self.server)
    }

    /// Whether this leader may answer a linearizable read without a round.
    ///
    /// Read the state first, then the clock, and pass that time as `now`. A process may pause for any time
    /// between the two, and the lease must hold after the state was read. If it does not, use
    /// [`Raft::read_by_round`].
    #[must_use]
    pub fn lease_holds(&self, now: LocalTime) -> bool {
        self.lease_until().is_some_and(|until| now <= until)
    }

    /// Returns the configuration in use: the latest in the log, committed or not (§4.1).
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        self.server.log.configuration()
    }

    /// Whether a configuration change is in progress: the latest configuration is uncommitted or joint.
    #[must_use]
    pub fn is_change_pending(&self) -> bool {
        self.server.is_change_pending()
    }

    /// Returns the latest configuration that is known to be committed. The one in use may be newer.
    #[must_use]
    pub fn committed_configuration(&self) -> &Configuration {
        &self.server.committed_configuration
    }

    /// Returns the entry at an index, if it is in memory.
    #[must_use]
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.server.log.get(index)
    }

    /// Returns the term of the entry at an index. It is known at least for all entries since the newest
    /// snapshot.
    #[must_use]
    pub fn entry_term(&self, index: Index) -> Option<Term> {
        self.server.log.term(index)
    }

    /// Returns the counters of consensus. The others are zero.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.server.counters
    }

    /// Returns how often rare events occurred.
    #[must_use]
    pub fn stats(&self) -> &Stats {
        &self.server.stats
    }

    /// Earlier name of [`Raft::stats`].
    #[deprecated(note = "use `stats`")]
    #[must_use]
    pub fn marks(&self) -> &Stats {
        self.stats()
    }
}
