//! Read-only accessors for the state of a `Raft` server.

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
    /// Returns the latest round that this leader started, or zero if this server isn't the leader.
    ///
    /// If a later round is confirmed, this server was still the leader at the time of this call.
    #[must_use]
    pub fn round(&self) -> Round {
        self.as_leader().map_or(Round::ZERO, |leader| leader.reads.round)
    }

    /// Returns the current cluster time. On a leader, this is the time that a new entry would get. On any
    /// other server, it is the time from which that server would continue if it were elected.
    #[must_use]
    pub fn cluster_time(&self, now: LocalTime) -> ClusterTime {
        self.server.cluster_time(now)
    }

    /// Returns this server's ID.
    #[must_use]
    pub fn server(&self) -> ServerId {
        self.server.id
    }

    /// Returns this server's current role.
    #[must_use]
    pub fn role(&self) -> Role {
        match self.state {
            State::Follower => Role::Follower,
            State::PreCandidate(_) => Role::PreCandidate,
            State::Candidate(_) => Role::Candidate,
            State::Leader(_) => Role::Leader,
        }
    }

    /// Returns the current term.
    #[must_use]
    pub fn term(&self) -> Term {
        self.server.hard_state.term
    }

    /// Returns the current term and vote, which may not be durable yet.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.server.hard_state
    }

    /// Returns the durable term and vote.
    #[must_use]
    pub fn durable_hard_state(&self) -> HardState {
        self.server.durability.hard_state()
    }

    /// Returns the current leader, or `None` if it is unknown or was lost.
    #[must_use]
    pub fn leader(&self) -> Option<ServerId> {
        let view = &self.server.leader_view;
        if view.lost { None } else { view.leader }
    }

    /// Whether this server knows that the current term started with a leadership transfer.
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

    /// Returns the commit index from the current leader's last `AppendEntries`. This server's log may not
    /// reach that index yet.
    #[must_use]
    pub fn leaders_commit(&self) -> Option<Index> {
        self.server.leader_view.fresh.map(|(_, commit)| commit)
    }

    /// Returns the last applied index.
    #[must_use]
    pub fn applied_index(&self) -> Index {
        self.server.snapshots.applied.index
    }

    /// Returns the last index in the newest snapshot.
    #[must_use]
    pub fn snapshot_index(&self) -> Index {
        self.server.snapshots.published_index()
    }

    /// Returns the total size of the entries applied since the newest snapshot.
    #[must_use]
    pub fn bytes_since_snapshot(&self) -> u64 {
        self.server.snapshots.bytes_since
    }

    /// Whether this server is waiting for, receiving or installing a snapshot from the leader.
    #[must_use]
    pub fn is_installing(&self) -> bool {
        self.server.snapshots.is_receiving() || self.server.snapshots.writing > 0
    }

    /// Returns the metadata for a snapshot of the currently applied state, with the size and checksum set to
    /// zero.
    #[must_use]
    pub fn snapshot_point(&self) -> SnapshotMeta {
        let Snapshots { applied: last, applied_time: time, .. } = self.server.snapshots;
        let configuration = self.server.log.configuration_at(last.index).clone();
        SnapshotMeta { last, time, configuration, size: 0, checksum: 0 }
    }

    /// Whether this server is waiting for a snapshot to replace its state. See [`Raft::await_state`].
    #[must_use]
    pub fn awaits_state(&self) -> bool {
        self.server.snapshots.waits
    }

    /// Whether this server may take a snapshot of its own state. This is `false` while it is receiving or
    /// sending a snapshot.
    ///
    /// A new snapshot would replace the one being sent, so a steady stream of writes could keep every
    /// transfer from finishing.
    #[must_use]
    pub fn may_take_snapshot(&self) -> bool {
        let sends = |leader: &Leader| leader.progress.values().any(|progress| progress.sender().is_some());
        !self.as_leader().is_some_and(sends) && !self.is_installing()
    }

    /// Returns the index through which storage may compact the log.
    ///
    /// The newest snapshot covers everything through this index. The index may be lower than the snapshot's,
    /// because some entries are kept for followers that are slightly behind or are receiving a snapshot.
    #[must_use]
    pub fn compactable_index(&self) -> Index {
        let tail = self.server.snapshots.tail;
        self.as_leader().map_or(tail, |leader| leader.compactable_index(&self.server))
    }

    /// If this server is repairing a corrupt log, returns the last index that it must recover before it can
    /// vote again.
    ///
    /// If the leader's log is shorter, the repair only has to reach the end of that log.
    #[must_use]
    pub fn repair_until(&self) -> Option<Index> {
        self.server.repair_until
    }

    /// Returns the voters that rejected this server's pre-vote because their log is more up to date or
    /// because they are repairing it.
    ///
    /// These voters may have become unresponsive since then.
    pub fn refused_by(&self) -> impl Iterator<Item = ServerId> + '_ {
        let refused = match &self.state {
            State::PreCandidate(ballot) => Some(&ballot.refused),
            _ => None,
        };
        refused.into_iter().flatten().copied()
    }

    /// Whether the servers for which `of` returns `true` are a majority of the voters. In a joint
    /// configuration, they must be a majority of both the old and the new voters.
    pub fn is_majority(&self, of: impl Fn(ServerId) -> bool) -> bool {
        quorum::holds(self.server.log.configuration(), of)
    }

    /// Returns each follower together with the last index that it is known to have stored durably. The
    /// iterator is empty if this server isn't the leader.
    pub fn matches(&self) -> impl Iterator<Item = (ServerId, Index)> + '_ {
        let progress = self.as_leader().into_iter().flat_map(|leader| &leader.progress);
        progress.map(|(id, progress)| (*id, progress.match_index()))
    }

    /// Whether `member` is responding to this leader and its disk doesn't appear to be hung.
    #[doc(hidden)]
    #[must_use]
    pub fn is_working(&self, now: LocalTime, member: ServerId) -> bool {
        self.as_leader().is_some_and(|leader| leader.is_working(&self.server, now, member))
    }

    /// Whether `follower` reported a full disk in its last response to this leader.
    #[doc(hidden)]
    #[must_use]
    pub fn reports_full_disk(&self, follower: ServerId) -> bool {
        let progress = self.as_leader().and_then(|leader| leader.progress.get(&follower));
        progress.is_some_and(|progress| progress.answered && !progress.room)
    }

    /// Whether this leader is still waiting for any follower's first response. It waits for at most the
    /// minimum election timeout.
    #[doc(hidden)]
    #[must_use]
    pub fn awaits_first_answers(&self, now: LocalTime) -> bool {
        let timeout = self.server.config.election_timeout.0;
        self.as_leader().is_some_and(|leader| {
            leader.progress.values().any(|it| !it.answered && now.since(it.contact) < timeout)
        })
    }

    /// Whether `member` has caught up with this leader's log enough to become a voter.
    #[doc(hidden)]
    #[must_use]
    pub fn is_caught_up(&self, now: LocalTime, member: ServerId) -> bool {
        self.as_leader()
            .is_some_and(|leader| leader.check_caught_up(&self.server, now, member, Round::ZERO).is_ok())
    }

    /// Whether this server is the leader and has committed and applied an entry from its own term.
    #[must_use]
    pub fn is_established(&self) -> bool {
        self.as_leader().is_some_and(|leader| leader.first <= self.applied_index())
    }

    /// Whether a leadership transfer is in progress, during which this leader rejects proposals.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.as_leader().is_some_and(|leader| leader.transfer.is_some())
    }

    /// Whether this leader can't commit commands because too many voters have full disks.
    ///
    /// A full disk still has reserved space, but that is for essential writes such as a new leader's first
    /// entry.
    #[must_use]
    #[doc(alias = "lacks_disk_space")]
    // Implements D5 of protocol/disks.md.
    pub fn lacks_room(&self, now: LocalTime) -> bool {
        self.as_leader().is_some_and(|leader| leader.lacks_room(&self.server, now))
    }

    /// Whether this server may serve reads that tolerate data up to `age` old.
    ///
    /// A leader may once it has applied an entry from its own term. A follower may if it received an
    /// `AppendEntries` from the current term within `age`, and has applied that message's commit index.
    #[must_use]
    // Implements Q4 of protocol/reads.md.
    pub fn is_fresh(&self, now: LocalTime, age: Duration) -> bool {
        let fresh = |(at, commit)| now.since(at) <= age && commit <= self.applied_index();
        if self.as_leader().is_some() {
            return self.is_established();
        }
        self.server.leader_view.fresh.is_some_and(fresh)
    }

    /// Returns the time when this leader's lease expires, if it has one. Until then, the leader may serve
    /// linearizable reads without a round of heartbeats.
    ///
    /// No other server can become the leader before that time, provided that no clock drifts by more than
    /// [`Config::drift_ppm`](crate::Config::drift_ppm).
    #[must_use]
    pub fn lease_until(&self) -> Option<LocalTime> {
        self.as_leader()?.lease_until(&self.server)
    }

    /// Whether this leader may serve a linearizable read without a round of heartbeats.
    ///
    /// You must read the state first, then read the clock and pass that time as `now`. A process can pause at
    /// any point, so only this order proves that the lease was valid when the state was read. If this returns
    /// `false`, use [`Raft::read_by_round`].
    #[must_use]
    pub fn lease_holds(&self, now: LocalTime) -> bool {
        self.lease_until().is_some_and(|until| now <= until)
    }

    /// Returns the active configuration, which is the latest one in the log whether or not it is committed
    /// (§4.1).
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        self.server.log.configuration()
    }

    /// Whether a configuration change is in progress: the latest configuration is uncommitted or joint.
    #[must_use]
    pub fn is_change_pending(&self) -> bool {
        self.server.is_change_pending()
    }

    /// Returns the latest configuration that is known to be committed. The active one may be newer.
    #[must_use]
    pub fn committed_configuration(&self) -> &Configuration {
        &self.server.committed_configuration
    }

    /// Returns the entry at an index, if it is in memory.
    #[must_use]
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.server.log.get(index)
    }

    /// Returns the term of the entry at `index`, if it is known. Terms are known at least for all entries
    /// since the newest snapshot.
    #[must_use]
    pub fn entry_term(&self, index: Index) -> Option<Term> {
        self.server.log.term(index)
    }

    /// Returns the server's counters. Only those that Raft maintains are filled in, and the rest are zero.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.server.counters
    }

    /// Returns how often rare events occurred.
    #[must_use]
    pub fn stats(&self) -> &Stats {
        &self.server.stats
    }
}
