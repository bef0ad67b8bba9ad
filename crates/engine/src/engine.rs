//! The server as a state machine: its parts, and which part handles each input and each output of consensus.

use std::fmt;

use atomix_protocol::status::Counters;
use atomix_protocol::{Configuration, Identity, LinkId, LocalTime, ServerId, WriteBatch};
use atomix_session::deliveries::Deliveries;
use atomix_session::table::{Limits, Table};
use atomix_session::{RestoreError, StateMachine};
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

use crate::accounts::Accounts;
use crate::agreement::Agreement;
use crate::input::Input;
use crate::leader::Leader;
use crate::levels::Levels;
use crate::links::{Compared, Links};
use crate::membership::{ClusterCheck, Members, Membership};
use crate::options::Options;
use crate::output::{Notice, Output, StopReason};
use crate::peers::Peers;
use crate::snapshots::Snapshots;
use crate::stats::Stats;
use crate::storage::{Disk, Recovered};
use crate::waiting_reads::Reads;

/// One server.
pub struct Engine {
    pub(crate) options: Options,
    /// The data directory. Invariant: the identity is durable before it is sent to another process.
    pub(crate) identity: Identity,
    pub(crate) membership: Membership,
    /// Consensus. Invariant: `Some` iff the disk works, and this directory is in its durable configuration, or was at some time since this
    /// process started.
    pub(crate) raft: Option<atomix_raft::Raft>,
    /// Set while this server leads, as far as consensus has reported. Goes when the term ends.
    pub(crate) leader: Option<Leader>,
    /// The replicated sessions.
    pub(crate) table: Table,
    /// The replicated resources.
    pub(crate) machine: Box<dyn StateMachine>,
    pub(crate) links: Links,
    pub(crate) accounts: Accounts,
    pub(crate) compared: Compared,
    pub(crate) peers: Peers,
    pub(crate) cluster_check: ClusterCheck,
    pub(crate) members: Members,
    pub(crate) reads: Reads,
    pub(crate) disk: Disk,
    pub(crate) snapshots: Snapshots,
    pub(crate) levels: Levels,
    pub(crate) agreement: Agreement,
    pub(crate) counters: Counters,
    /// Named counters of the driver, which clients can request with those of the engine.
    pub(crate) driver_counters: Vec<(String, u64)>,
    pub(crate) stats: Stats,
    pub(crate) random: Xoshiro256PlusPlus,
    /// The latest time passed in. Invariant: never runs back, even if the driver's clock does.
    pub(crate) now: LocalTime,
    pub(crate) outputs: Vec<Output>,
    stopped: bool,
}

impl Engine {
    /// Creates a server from what its disk holds.
    ///
    /// # Errors
    /// If the snapshot can't be read.
    pub fn new(
        options: Options,
        recovered: Recovered,
        machine: Box<dyn StateMachine>,
        now: LocalTime,
    ) -> Result<Self, RestoreError> {
        let limits = Limits { sessions: options.sessions, window: options.window };
        let fresh = Identity { incarnation: options.fresh_incarnation };
        let mut engine = Engine {
            identity: recovered.identity.unwrap_or(fresh),
            membership: Membership::Fresh,
            raft: None,
            leader: None,
            table: Table::new(limits),
            levels: Levels::new(machine.kinds(), machine.further_levels()),
            agreement: Agreement::default(),
            machine,
            links: Links::default(),
            accounts: Accounts::default(),
            compared: Compared::default(),
            peers: Peers::default(),
            cluster_check: ClusterCheck::default(),
            members: Members::default(),
            reads: Reads::default(),
            disk: Disk::new(&recovered, now),
            snapshots: Snapshots::default(),
            counters: Counters::default(),
            driver_counters: Vec::new(),
            stats: Stats::default(),
            random: Xoshiro256PlusPlus::seed_from_u64(options.seed),
            now,
            outputs: Vec::new(),
            stopped: false,
            options,
        };
        if let Some((meta, bytes)) = &recovered.snapshot {
            engine.table.restore(bytes, engine.machine.as_mut())?;
            engine.snapshots.newest = Some(meta.clone());
            engine.stats.restored_index = meta.last.index;
            engine.agreement.restart(meta.last.index);
        }
        engine.start(now, recovered);
        Ok(engine)
    }

    /// Returns an id for a connection that was accepted.
    pub fn accept(&mut self) -> LinkId {
        self.links.next_id()
    }

    /// Handles one input. Outputs are collected until [`Engine::drain`].
    ///
    /// `now` must be read after the input arrived. The silence of a session is measured from it, and must not begin before its
    /// client sent the input.
    pub fn step(&mut self, now: LocalTime, input: Input) {
        if self.stopped {
            return;
        }
        let now = self.advance(now);
        match input {
            Input::Tick => self.consensus(now, atomix_raft::Input::Tick),
            Input::Dialed(link) => self.on_dialed(now, link),
            Input::Accepted(link) => self.on_accepted(now, link),
            Input::Identified(link, origin) => self.on_identified(now, link, origin),
            Input::Frame(link, frame) => self.on_frame(now, link, &frame),
            Input::Closed(link) => self.on_closed(now, link),
            Input::Written(token) if self.raft.is_some() => self.on_log_written(now, token),
            Input::Written(_) => self.on_own_write(now),
            Input::Fetched { to, from, entries } => {
                self.consensus(now, atomix_raft::Input::Fetched { to, from, entries });
            }
            Input::SnapshotTaken(meta) => self.on_snapshot_taken(meta),
            Input::SnapshotNotTaken(last) => self.on_snapshot_not_taken(last),
            Input::Published(last) => self.on_published(now, last),
            Input::ChunkRead { to, last, offset, data } => {
                self.consensus(now, atomix_raft::Input::ChunkRead { to, last, offset, data });
            }
            Input::BackupRead { link, offset, data } => self.on_backup_read(link, offset, data),
            Input::ChunkWritten { last, outcome } => {
                self.consensus(now, atomix_raft::Input::ChunkWritten { last, outcome });
            }
            Input::SnapshotLoaded(last, bytes) => self.on_snapshot_loaded(now, last, &bytes),
            Input::Restored(last, restored) => self.on_restored(now, last, restored),
            Input::TooLate(read) => self.read_again(now, read),
            Input::HandOver => self.on_hand_over(now),
            Input::DiskFailed(why) => self.on_disk_failed(now, &why),
            Input::NotWritten(token, batch) => self.on_not_written(now, token, batch),
            Input::Room(room) => self.on_room(now, room),
        }
    }

    /// Ends a batch of inputs, and returns the outputs in order.
    pub fn drain(&mut self, now: LocalTime) -> Vec<Output> {
        if !self.stopped {
            let now = self.advance(now);
            self.on_time(now);
            self.end_cluster_check(now);
            self.settle(now);
        }
        core::mem::take(&mut self.outputs)
    }

    /// Returns the latest time at which the next [`Input::Tick`] is needed.
    #[must_use]
    pub fn next_deadline(&self) -> Option<LocalTime> {
        if self.stopped {
            return None;
        }
        let raft = self.raft.as_ref().and_then(atomix_raft::Raft::next_deadline);
        [
            raft,
            self.links.next_deadline(),
            self.peers.next_dial(),
            self.cluster_check.until,
            self.members.next_deadline(),
            self.reads.next_deadline(),
            self.next_duty(),
            self.agreement.next,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns consensus, for checkers; `None` before the server has a configuration.
    #[must_use]
    pub fn raft(&self) -> Option<&atomix_raft::Raft> {
        self.raft.as_ref()
    }

    /// Returns the session table, for checkers.
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Returns what clients have acknowledged to this leader, for checkers; `None` if this server does not lead.
    #[must_use]
    pub fn deliveries(&self) -> Option<&Deliveries> {
        self.leader.as_ref().map(|leader| &leader.deliveries)
    }

    /// Returns the state machine, for checkers and tests.
    #[must_use]
    pub fn machine(&self) -> &dyn StateMachine {
        self.machine.as_ref()
    }

    /// Returns whether the handshake of a link has shown a member at its other end.
    #[must_use]
    pub fn is_member_link(&self, link: LinkId) -> bool {
        self.links.peer(link).is_some()
    }

    /// Returns the links to and from a member, for checkers.
    #[must_use]
    pub fn links_with(&self, server: ServerId) -> Vec<LinkId> {
        self.peers.links_of(server)
    }

    /// Returns how often interesting cases have occurred, so that a simulator can check that a run tested them.
    #[must_use]
    pub fn stats(&self) -> &Stats {
        &self.stats
    }

    fn advance(&mut self, now: LocalTime) -> LocalTime {
        self.now = self.now.max(now);
        self.now
    }

    /// Does what is due by now. Consensus has its own timers.
    fn on_time(&mut self, now: LocalTime) {
        while let Some(link) = self.links.take_due(now) {
            self.on_link_deadline(now, link);
        }
        self.expire_reads(now);
        self.on_members_time(now);
        self.dial_due(now);
        self.agree(now);
    }

    /// Lets consensus and the other parts react to each other until consensus has no more outputs.
    fn settle(&mut self, now: LocalTime) {
        while !self.stopped {
            self.follow_rules(now);
            self.answer_parked(now);
            self.lead(now);
            let Some(raft) = &mut self.raft else { return };
            let outputs = raft.drain(now);
            if outputs.is_empty() {
                self.follow_members(now);
                return;
            }
            for output in outputs {
                self.carry_out(now, output);
            }
            self.serve_reads();
            self.begin_snapshot(now);
        }
    }

    fn carry_out(&mut self, now: LocalTime, output: atomix_raft::Output) {
        use atomix_raft::Output as Asked;
        match output {
            Asked::Send { to, message } => self.send_to(to, message),
            Asked::Write { token, batch } => self.push(Output::Write(token, batch)),
            Asked::Committed { entries } => self.apply(now, &entries),
            Asked::ReadsReady { reads, index, lease } => {
                self.confirm_reads(&reads, index, lease);
                self.attach_confirmed(now, &reads, index);
            }
            Asked::ReadsFailed { reads } => {
                self.fail_reads(&reads);
                self.redirect_unconfirmed(&reads);
            }
            Asked::RoundConfirmed { term, round } => self.on_round_confirmed(term, round),
            Asked::RoleChanged { role, term, leader } => self.on_role_changed(now, role, term, leader),
            Asked::Fetch { to, from, through, bytes } => {
                self.push(Output::Fetch { to, from, through, bytes })
            }
            Asked::ReadChunk { to, meta, offset, bytes } => {
                self.push(Output::ReadChunk { to, meta, offset, bytes });
            }
            Asked::WriteChunk { meta, offset, data, done } => self.write_chunk(meta, offset, data, done),
            Asked::Install { meta } => self.install(meta),
            Asked::ConfigurationCommitted { configuration } => {
                self.on_configuration_committed(now, &configuration);
            }
            Asked::TransferFailed { .. } => self.on_transfer_failed(),
        }
    }

    /// Passes an input to consensus, if this server takes part in it.
    pub(crate) fn consensus(&mut self, now: LocalTime, input: atomix_raft::Input) {
        if let Some(raft) = &mut self.raft {
            raft.step(now, input);
            self.report_forgetful_follower();
        }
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
        self.push(Output::Write(0, batch));
    }

    pub(crate) fn stop(&mut self, reason: StopReason) {
        self.push(Output::Stop(reason));
        self.stopped = true;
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
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine")
            .field("address", &self.options.address)
            .field("membership", &self.membership)
            .field("raft", &self.raft)
            .finish_non_exhaustive()
    }
}
