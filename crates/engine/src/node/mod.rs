//! What all parts of a server share: consensus, the replicated state, the links, and the outputs.
//!
//! The parts call [`Node`]. It calls none of them. When it closes a link, the engine tells the parts
//! afterwards.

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
use crate::calls::watch::CallWatch;
use crate::connections::survey::Survey;
use crate::disk::storage::{Disk, Recovered};
use crate::disk::watch::DiskWatch;
use crate::options::Options;
use crate::output::{Notice, Output, StopReason};
use crate::reports::elections::Elections;
use crate::reports::readiness::Lag;
use crate::reports::stats::Stats;

/// Heartbeats after which a reserve member forgets a silent leader. A leader writes to it with every 20th.
const RESERVE_SILENCE: u32 = 60;

/// The shared state of one server.
pub(crate) struct Node {
    pub(crate) options: Options,
    /// The data directory. Invariant: the identity is durable before it is sent to another process.
    pub(crate) identity: Identity,
    pub(crate) membership: Membership,
    pub(crate) roster: Roster,
    /// Consensus. Invariant: `Some` iff the disk works, and this directory is in its durable configuration,
    /// or was at some time since this process started.
    pub(crate) raft: Option<Raft>,
    /// The term in which this server leads. Invariant: `Some` iff the engine has a `Leader`.
    pub(crate) leads_in: Option<Term>,
    /// The replicated sessions.
    pub(crate) table: Lendable<Table>,
    /// The replicated resources.
    pub(crate) machine: Lendable<dyn StateMachine>,
    pub(crate) outline: Outline,
    pub(crate) call_watch: CallWatch,
    pub(crate) levels: MemberLevels,
    pub(crate) differences: Differences,
    pub(crate) disk: Disk,
    pub(crate) disk_watch: DiskWatch,
    pub(crate) elections: Elections,
    pub(crate) lag: Lag,
    pub(crate) links: Links,
    pub(crate) accounts: Accounts,
    pub(crate) sampler: load::Sampler,
    pub(crate) peers: Peers,
    pub(crate) survey: Survey,
    pub(crate) stats: Stats,
    /// The latest time passed in. Invariant: never runs back, even if the driver's clock does.
    pub(crate) now: LocalTime,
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
            call_watch: CallWatch::default(),
            differences: Differences::default(),
            disk: Disk::new(recovered, now),
            disk_watch: DiskWatch::new(now),
            elections: Elections::new(recovered.hard_state.term),
            lag: Lag::default(),
            links: Links::default(),
            accounts: Accounts::default(),
            sampler: load::Sampler::default(),
            peers: Peers::new(options.seed),
            survey: Survey::default(),
            stats: Stats::default(),
            now,
            outputs: Vec::new(),
            outgoing: Outgoing::default(),
            stopped: false,
            options,
        }
    }

    /// Passes an input to consensus, if this server takes part in it.
    pub(crate) fn consensus(&mut self, input: atomix_raft::Input) {
        let Some(raft) = &mut self.raft else { return };
        raft.step(self.now, input);
        // A follower has lost entries that it had acknowledged, without a sign of corruption on its disk.
        if let Some(server) = raft.take_forgetful() {
            let address = self.record(server).map(|member| member.peer_address.clone()).unwrap_or_default();
            self.notice(Notice::Forgetful { server, address });
        }
    }

    /// Appends an entry of the session table to the log, and returns its index. With `decided_in`, only a
    /// leader of that term does.
    pub(crate) fn propose(&mut self, payload: Bytes, decided_in: Option<Term>) -> Result<Index, Refused> {
        let Some(raft) = &mut self.raft else { return Err(Refused::NotLeader { leader: None }) };
        Ok(raft.propose(self.now, EntryKind::Session, payload, decided_in)?.index)
    }

    /// Adds an output. After a failure of the disk, outputs for the disk are dropped.
    pub(crate) fn push(&mut self, output: Output) {
        let is_futile = self.failed().is_some() && output.is_for_disk();
        if !self.stopped && !is_futile {
            self.outputs.push(output);
        }
    }

    pub(crate) fn notice(&mut self, notice: Notice) {
        self.push(Output::Notice(notice));
    }

    /// Writes a batch before there is consensus. Afterwards consensus numbers all writes.
    pub(crate) fn write_own(&mut self, batch: WriteBatch) {
        assert!(self.raft.is_none(), "server {}: only consensus writes once it runs", self.options.address);
        self.disk_watch.on_write(self.now);
        self.push(Output::Write(0, batch));
    }

    pub(crate) fn stop(&mut self, reason: StopReason) {
        self.push(Output::Stop(reason));
        self.stopped = true;
    }

    /// Stops this server if the cluster has agreed on a feature or a revision that its program lacks. Returns
    /// whether it has stopped. The server does not wait until these are used, so that a rollback fails at its
    /// first server.
    pub(crate) fn stop_if_outdated(&mut self) -> bool {
        let Err(reason) = self.levels.follow(self.table.levels()) else { return false };
        self.stop(StopReason::Outdated(reason));
        true
    }

    /// Stops this server if the next entry uses a kind or an operation that its program lacks (M2). Returns
    /// whether it has stopped.
    pub(crate) fn stop_if_unsupported(&mut self, entry: &Entry) -> bool {
        let Err(reason) = self.levels.check_entry(&*self.machine, entry) else { return false };
        self.stop(StopReason::Outdated(reason));
        true
    }

    /// Returns the hold of an upgrade that is in effect.
    pub(crate) fn hold(&self) -> Option<HoldStatus> {
        Some(self.levels.hold?.status(self.raft.as_ref()?.cluster_time(self.now)))
    }

    /// Returns the configuration in use, once there is one.
    pub(crate) fn configuration(&self) -> Option<&Configuration> {
        match (&self.raft, &self.membership) {
            (Some(raft), _) => Some(raft.configuration()),
            (None, Membership::NonMember(non_member)) => Some(&non_member.configuration),
            (None, Membership::Failed(failed)) => failed.configuration.as_ref(),
            (None, _) => None,
        }
    }

    /// Returns this server's id, once its durable configuration names its data directory.
    pub(crate) fn server(&self) -> Option<ServerId> {
        match &self.raft {
            Some(raft) => Some(raft.server()),
            None => self.own_record(self.configuration()?).map(|member| member.id),
        }
    }

    /// Returns the record of this very data directory (I1).
    pub(crate) fn own_record<'a>(&self, configuration: &'a Configuration) -> Option<&'a Member> {
        configuration.member_by_incarnation(self.identity.incarnation)
    }

    pub(crate) fn failed(&self) -> Option<&DiskFailure> {
        match &self.membership {
            Membership::Failed(failed) => Some(failed),
            _ => None,
        }
    }

    /// Returns whether this server was started to join a cluster, or from seeds.
    pub(crate) fn joins(&self) -> bool {
        !self.options.join.is_empty() || self.options.autopilot.is_some()
    }

    /// Returns whether this server has started from seeds, and is a member without a copy.
    pub(crate) fn is_managed_reserve(&self) -> bool {
        let own = || self.configuration()?.member(self.server()?);
        self.options.autopilot.is_some() && own().is_some_and(|own| own.kind == MemberKind::Reserve)
    }

    /// Returns the leader, also to a managed member that takes no part in consensus.
    pub(crate) fn known_leader(&self) -> Option<ServerId> {
        if !self.is_managed_reserve() {
            return self.raft.as_ref()?.leader();
        }
        let (leader, heard) = self.roster.configured_by?;
        let is_recent = self.now.since(heard) < self.options.raft.heartbeat * RESERVE_SILENCE;
        (is_recent && self.peers.reaches(leader)).then_some(leader)
    }

    /// Returns the record that this server requests.
    pub(crate) fn join_request(&self) -> NewMember {
        NewMember {
            incarnation: self.identity.incarnation,
            peer_address: self.options.address.clone(),
            client_address: self.options.client_address.clone(),
            kind: if self.options.autopilot.is_some() { MemberKind::Learner } else { self.options.kind },
            priority: self.options.priority,
        }
    }

    /// Returns the rules, if the applied state has any.
    pub(crate) fn rules(&self) -> Option<&dyn Access> {
        self.access().filter(|access| access.has_rules())
    }

    /// Returns whether this server leads, as far as consensus has reported.
    pub(crate) fn leads(&self) -> bool {
        self.leads_in.is_some()
    }

    /// Returns whether this server leads, and has applied everything that was committed before its term.
    pub(crate) fn is_established(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.is_established() && self.leads_in == Some(raft.term()))
    }

    /// Returns whether this server has applied what the current leader had committed a moment ago.
    pub(crate) fn is_current(&self) -> bool {
        if self.is_established() {
            return true;
        }
        let Some(raft) = &self.raft else { return false };
        // Before the leader has committed an entry of its term, its commit index may be too low.
        let has_applied_in_term = raft.entry_term(raft.applied_index()) == Some(raft.term());
        has_applied_in_term && raft.is_fresh(self.now, self.options.raft.election_timeout.0)
    }

    /// Returns whether this server can elect itself without another vote.
    pub(crate) fn is_majority_alone(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.is_majority(|server| server == raft.server()))
    }

    /// Returns the index of a configuration that is committed, but whose removed servers this leader has not
    /// noted yet. Until then no change starts. Otherwise a removed server could be added a second time, and
    /// keep its earlier id.
    pub(crate) fn unnoted_configuration(&self) -> Option<Index> {
        let raft = self.raft.as_ref().filter(|raft| raft.role() == Role::Leader)?;
        let index = raft.configuration().index;
        let is_committed = index <= raft.commit_index();
        let is_noted = index <= self.roster.committed_index();
        (is_committed && !is_noted).then_some(index)
    }
}
