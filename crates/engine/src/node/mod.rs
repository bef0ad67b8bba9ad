//! The state that all parts of the engine share, including Raft, the replicated state, the connections and
//! the pending outputs.
//!
//! The parts call [`Node`], but it never passes events to them. For example, when it closes a connection, the
//! engine notifies the parts afterward.

pub(crate) mod accounts;
mod addresses;
pub(crate) mod differences;
pub(crate) mod holds;
pub(crate) mod lending;
pub(crate) mod levels;
pub(crate) mod links;
mod load;
pub(crate) mod membership;
mod pacing;
mod peers;
mod profiles;
mod referrals;
mod sending;
pub(crate) mod traffic;

use atomix_protocol::change::NewMember;
use atomix_protocol::session::{RaiseLevel, SessionEntry};
use atomix_protocol::upgrade::HoldStatus;
use atomix_protocol::{
    Configuration, Entry, EntryKind, Identity, Index, LocalTime, Member, MemberKind, ServerId, Term,
    WriteBatch,
};
use atomix_raft::{Raft, Refused, Role};
use atomix_session::table::{Limits, Table};
use atomix_session::{Access, StateMachine};
use bytes::Bytes;

use self::accounts::Accounts;
use self::differences::Differences;
use self::lending::{Lendable, Outline};
use self::levels::MemberLevels;
use self::links::Links;
use self::membership::{DiskFailure, Membership, Roster};
use self::peers::Peers;
use self::sending::Outgoing;
use crate::admission::waiting_period::{self, Doubt};
use crate::calls::watch::CallWatch;
use crate::connections::old_peers::OldPeers;
use crate::connections::survey::Survey;
use crate::disk::storage::{Disk, Recovered};
use crate::disk::watch::DiskWatch;
use crate::node::lending::HasState;
use crate::options::Options;
use crate::output::{Notice, Output, StopReason};
use crate::reports::elections::Elections;
use crate::reports::readiness::Lag;
use crate::reports::stats::Stats;

/// The number of heartbeat intervals after which a reserve member forgets an unresponsive leader. A leader
/// contacts its reserve members on every 20th heartbeat.
const RESERVE_SILENCE: u32 = 60;

/// The shared state of one server.
pub(crate) struct Node {
    pub(crate) options: Options,
    /// The identity of the data directory. Invariant: it is durable before it is sent to another process.
    pub(crate) identity: Identity,
    pub(crate) membership: Membership,
    pub(crate) roster: Roster,
    /// The Raft instance. Invariant: this is `Some` if and only if the disk works, and the durable
    /// configuration has included this data directory at some point since this process started.
    pub(crate) raft: Option<Raft>,
    /// The term in which this server leads. Invariant: this is `Some` if and only if the engine has a
    /// `Leader`.
    pub(crate) leads_in: Option<Term>,
    /// The replicated sessions.
    pub(crate) table: Lendable<Table>,
    /// The replicated resources.
    pub(crate) machine: Lendable<dyn StateMachine>,
    pub(crate) outline: Outline,
    /// The applied index when the last finished measurement of the state started.
    pub(crate) measured: Index,
    pub(crate) call_watch: CallWatch,
    pub(crate) levels: MemberLevels,
    pub(crate) differences: Differences,
    pub(crate) disk: Disk,
    /// Set while this server must assume that its data was restored, and that no waiting period has begun.
    pub(crate) doubt: Option<Doubt>,
    pub(crate) disk_watch: DiskWatch,
    pub(crate) elections: Elections,
    pub(crate) lag: Lag,
    pub(crate) links: Links,
    pub(crate) accounts: Accounts,
    pub(crate) sampler: load::Sampler,
    pub(crate) peers: Peers,
    pub(crate) old_peers: OldPeers,
    pub(crate) survey: Survey,
    pub(crate) stats: Stats,
    /// The latest time that the driver passed in. Invariant: it never decreases, even if the driver's clock
    /// does.
    pub(crate) now: LocalTime,
    /// While this server is [quiet](Node::is_quiet), the next deadline of its housekeeping.
    pub(crate) quiet_until: Option<LocalTime>,
    pub(crate) outputs: Vec<Output>,
    outgoing: Outgoing,
    pub(crate) stopped: bool,
}

impl Node {
    pub(crate) fn new(
        options: Options,
        recovered: &Recovered,
        machine: Box<dyn StateMachine>,
        now: LocalTime,
    ) -> Self {
        Node {
            identity: recovered.identity.unwrap_or(Identity { incarnation: options.fresh_incarnation }),
            membership: Membership::Fresh,
            roster: Roster::default(),
            raft: None,
            leads_in: None,
            table: Lendable::new(Box::new(Table::new(Limits {
                sessions: options.sessions,
                window: options.window,
            }))),
            levels: MemberLevels::new(machine.kinds(), machine.further_levels()),
            machine: Lendable::new(machine),
            outline: Outline::default(),
            measured: Index::ZERO,
            call_watch: CallWatch::default(),
            differences: Differences::default(),
            disk: Disk::new(recovered),
            doubt: Doubt::of(recovered),
            disk_watch: DiskWatch::new(now),
            elections: Elections::new(recovered.hard_state.term),
            lag: Lag::default(),
            links: Links::default(),
            accounts: Accounts::default(),
            sampler: load::Sampler::default(),
            peers: Peers::new(options.seed),
            old_peers: OldPeers::default(),
            survey: Survey::default(),
            stats: Stats::default(),
            now,
            quiet_until: None,
            outputs: Vec::new(),
            outgoing: Outgoing::default(),
            stopped: false,
            options,
        }
    }

    /// Passes an input to Raft, if this server takes part in consensus.
    pub(crate) fn consensus(&mut self, input: atomix_raft::Input) {
        let Some(raft) = &mut self.raft else { return };
        raft.step(self.now, input);
        // Report a follower that lost acknowledged entries without finding any corruption on its disk.
        if let Some(server) = raft.take_forgetful() {
            let address = self.record(server).map(|member| member.peer_address.clone()).unwrap_or_default();
            self.notice(Notice::Forgetful { server, address });
        }
    }

    /// Appends a session entry to the log, and returns its index. If `decided_in` is set, the entry is
    /// appended only if this server leads in that term (R8).
    pub(crate) fn propose(&mut self, payload: Bytes, decided_in: Option<Term>) -> Result<Index, Refused> {
        waiting_period::begin_if_owed(self)?;
        let Some(raft) = &mut self.raft else { return Err(Refused::NotLeader { leader: None }) };
        Ok(raft.propose(self.now, EntryKind::Session, payload, decided_in)?.index)
    }

    /// Appends an entry that raises a feature version or stores a record, and returns its index.
    pub(crate) fn propose_level(&mut self, kind: String, level: u16) -> Result<Index, Refused> {
        let decided_in = self.leads_in.ok_or(Refused::NotLeader { leader: None })?;
        self.propose(
            SessionEntry::RaiseLevel(RaiseLevel { kind, level, decided_in }).encode(),
            Some(decided_in),
        )
    }

    /// Queues an output for the driver. Drops the output if the server has stopped, or if it is meant for a
    /// disk that has failed.
    pub(crate) fn push(&mut self, output: Output) {
        if !matches!(output, Output::Send(..) | Output::Write(..)) {
            self.end_quiet();
        }
        let is_futile = self.failed().is_some() && output.is_for_disk();
        if !self.stopped && !is_futile {
            self.outputs.push(output);
        }
    }

    /// Returns whether this server has only replicated entries since its last housekeeping (see `engine::quiet`).
    pub(crate) fn is_quiet(&self) -> bool {
        self.quiet_until.is_some()
    }

    /// Makes this iteration do all housekeeping.
    pub(crate) fn end_quiet(&mut self) {
        self.quiet_until = None;
    }

    pub(crate) fn notice(&mut self, notice: Notice) {
        self.push(Output::Notice(notice));
    }

    /// Writes a batch before Raft has started. After that point, Raft numbers and issues all writes.
    pub(crate) fn write_own(&mut self, batch: WriteBatch) {
        assert!(self.raft.is_none(), "server {}: only consensus writes once it runs", self.options.address);
        self.disk_watch.on_write(self.now);
        self.push(Output::Write(0, batch));
    }

    pub(crate) fn stop(&mut self, reason: StopReason) {
        self.push(Output::Stop(reason));
        self.stopped = true;
    }

    /// Stops this server if the cluster enabled a feature or code revision that this binary doesn't support.
    /// Returns whether the server stopped.
    ///
    /// The server doesn't wait until the feature is used, so that an impossible rollback fails on the first
    /// server.
    pub(crate) fn stop_if_outdated(&mut self, state: HasState) -> bool {
        let Err(reason) = self.levels.follow(self.table.get(state).levels()) else { return false };
        self.stop(StopReason::Outdated(reason));
        true
    }

    /// Stops this server if `entry` uses a resource type or operation that this binary doesn't support (M2).
    /// Returns whether the server stopped.
    pub(crate) fn stop_if_unsupported(&mut self, state: HasState, entry: &Entry) -> bool {
        let Err(reason) = self.levels.check_entry(self.machine.get(state), entry) else { return false };
        self.stop(StopReason::Outdated(reason));
        true
    }

    /// Returns the status of the active upgrade hold, if any.
    pub(crate) fn hold(&self) -> Option<HoldStatus> {
        Some(self.levels.hold?.status(self.raft.as_ref()?.cluster_time(self.now)))
    }

    /// Returns the current configuration, if this server has one.
    pub(crate) fn configuration(&self) -> Option<&Configuration> {
        match (&self.raft, &self.membership) {
            (Some(raft), _) => Some(raft.configuration()),
            (None, Membership::NonMember(non_member)) => Some(&non_member.configuration),
            (None, Membership::Failed(failed)) => failed.configuration.as_ref(),
            (None, _) => None,
        }
    }

    /// Returns this server's ID, once its durable configuration includes its data directory.
    pub(crate) fn server(&self) -> Option<ServerId> {
        match &self.raft {
            Some(raft) => Some(raft.server()),
            None => self.own_record(self.configuration()?).map(|member| member.id),
        }
    }

    /// Returns the member record for this server's data directory (I1).
    pub(crate) fn own_record<'a>(&self, configuration: &'a Configuration) -> Option<&'a Member> {
        configuration.member_by_incarnation(self.identity.incarnation)
    }

    pub(crate) fn failed(&self) -> Option<&DiskFailure> {
        match &self.membership {
            Membership::Failed(failed) => Some(failed),
            _ => None,
        }
    }

    /// Returns whether this server was told to join an existing cluster, or was started from seeds.
    pub(crate) fn joins(&self) -> bool {
        !self.options.join.is_empty() || self.options.autopilot.is_some()
    }

    /// Returns whether this server acts as a reserve member.
    pub(crate) fn is_reserve(&self) -> bool {
        self.configuration_as_reserve().is_some()
    }

    /// Returns the current or the committed configuration, if one of them makes this server a reserve member.
    ///
    /// A member acts as a reserve member until its promotion is committed (R7). If the promotion is abandoned,
    /// the next leader sends the member no entries, so nothing removes the promotion from its log.
    pub(crate) fn configuration_as_reserve(&self) -> Option<&Configuration> {
        let server = self.server()?;
        let committed = self.raft.as_ref().map(Raft::committed_configuration);
        let mut configurations = self.configuration().into_iter().chain(committed);
        configurations.find(|it| it.member(server).is_some_and(|own| own.kind == MemberKind::Reserve))
    }

    /// Returns whether this server is a reserve member that was started from seeds.
    pub(crate) fn is_managed_reserve(&self) -> bool {
        self.options.autopilot.is_some() && self.is_reserve()
    }

    /// Returns the current leader, if known. A reserve member doesn't receive regular heartbeats, so on one
    /// with an automatic role, this is the leader that contacted it recently and is still connected.
    pub(crate) fn known_leader(&self) -> Option<ServerId> {
        if !self.is_managed_reserve() {
            return self.raft.as_ref()?.leader();
        }
        let (leader, heard) = self.roster.configured_by?;
        let is_recent = self.now.since(heard) < self.options.raft.heartbeat * RESERVE_SILENCE;
        (is_recent && self.peers.reaches(leader)).then_some(leader)
    }

    /// Returns the member record that this server requests when it joins.
    pub(crate) fn join_request(&self) -> NewMember {
        NewMember {
            incarnation: self.identity.incarnation,
            peer_address: self.options.address.clone(),
            client_address: self.options.client_address.clone(),
            kind: if self.options.autopilot.is_some() { MemberKind::Learner } else { self.options.kind },
            priority: self.options.priority,
        }
    }

    /// Returns the ACL rules, if the applied state has any.
    pub(crate) fn rules(&self) -> Option<&dyn Access> {
        self.access().filter(|access| access.has_rules())
    }

    /// Returns whether this server is the leader, according to the last role change that the engine handled.
    pub(crate) fn leads(&self) -> bool {
        self.leads_in.is_some()
    }

    /// Returns whether this server is an *established* leader, which means that it has applied everything
    /// that was committed before its term.
    pub(crate) fn is_established(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.is_established() && self.leads_in == Some(raft.term()))
    }

    /// Returns whether this server has applied everything that the current leader had committed a moment ago.
    pub(crate) fn is_current(&self) -> bool {
        if self.is_established() {
            return true;
        }
        let Some(raft) = &self.raft else { return false };
        self.has_applied_in_term() && raft.is_fresh(self.now, self.options.raft.election_timeout.0)
    }

    /// Returns whether this server has applied an entry from the current term. Until the leader commits one, the
    /// commit index that it reports may be too low.
    pub(crate) fn has_applied_in_term(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.entry_term(raft.applied_index()) == Some(raft.term()))
    }

    /// Returns whether this server can elect itself without any other vote.
    pub(crate) fn is_majority_alone(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.is_majority(|server| server == raft.server()))
    }

    /// Returns the index of the current configuration if it is committed, but this leader hasn't yet updated
    /// the roster with the servers that the configuration removed.
    ///
    /// No membership change may start in that state. Otherwise, a removed server could be added again while
    /// its data directory keeps its former ID.
    pub(crate) fn unnoted_configuration(&self) -> Option<Index> {
        let raft = self.raft.as_ref().filter(|raft| raft.role() == Role::Leader)?;
        let index = raft.configuration().index;
        let is_committed = index <= raft.commit_index();
        let is_noted = index <= self.roster.committed_index();
        (is_committed && !is_noted).then_some(index)
    }
}
