//! The top-level state machine of a server.
//!
//! `Engine` owns the parts that are listed in the crate documentation. It routes each input, and each of
//! Raft's outputs, to the part that handles it.

mod calls;
mod consensus;
mod frames;
mod inspect;
mod iteration;
mod postponing;
mod quiet;
mod requests;
mod runs;

use atomix_protocol::autopilot::Intent;
use atomix_protocol::{Index, LinkId, LocalTime, Term};
use atomix_session::RestoreError;

use self::calls::Calls;
use self::postponing::Postponed;
use crate::admission::sizes::Measuring;
use crate::admission::{limits, waiting_period};
use crate::autopilot::{Autopilot, standing};
use crate::connections::{Connections, probing, survey};
use crate::copies::checksums::Checksums;
use crate::copies::digests::OwnDigests;
use crate::disk::repair::{self, Reading};
use crate::disk::storage::Recovered;
use crate::disk::{self, scrub, watch as disk_watch};
use crate::forming::{Forming, in_memory};
use crate::input::Input;
use crate::leader::Leader;
use crate::members::Members;
use crate::node::Node;
use crate::node::lending::HasState;
use crate::node::lending::Outline;
use crate::options::Options;
use crate::output::Output;
use crate::reads::Reads;
use crate::reports::elections;
use crate::reports::outage::Outage;
use crate::snapshots::restore::{LoadedState, RetiredState};
use crate::snapshots::{self, Snapshots, backups};

/// The complete logic of one server, as a state machine that turns inputs into outputs.
pub struct Engine {
    node: Node,
    connections: Connections,
    forming: Forming,
    members: Members,
    autopilot: Autopilot,
    /// The leader's state. It is created and dropped when Raft reports a role change.
    leader: Option<Leader>,
    /// The term in which this server was elected, if the election happened during a state machine call.
    /// Creating the `Leader` needs the replicated state, so that has to wait until the call returns.
    elected: Option<Term>,
    calls: Calls,
    postponed: Postponed,
    reads: Reads,
    snapshots: Snapshots,
    measuring: Measuring,
    digests: OwnDigests,
    checksums: Checksums,
    outage: Outage,
    /// Whether an input has arrived since Raft's outputs were last collected.
    is_unsettled: bool,
    /// The driver's counters, which clients receive together with the engine's own.
    driver_counters: Vec<(String, u64)>,
}

impl Engine {
    /// Creates a server from the data that was recovered from its disk. `loaded` is the state that was loaded
    /// from the recovered snapshot.
    ///
    /// # Errors
    /// Returns an error if the snapshot couldn't be read, or if it uses a feature or code revision that this
    /// binary doesn't support.
    pub fn new(
        options: Options,
        recovered: Recovered,
        loaded: LoadedState,
        now: LocalTime,
    ) -> Result<Self, RestoreError> {
        let (sessions, machine) = loaded.0?;
        let mut node = Node::new(options, &recovered, machine, now);
        let state = node.has_state().expect("no call has started yet");
        if let Some(meta) = &recovered.snapshot {
            node.table.get_mut(state).replace(*sessions);
            node.levels.follow(node.table.get(state).levels()).map_err(RestoreError)?;
            node.stats.restored_index = meta.last.index;
        }
        let snapshots = Snapshots::new(&mut node, state, recovered.snapshot.clone());
        let digests = OwnDigests::new(node.stats.restored_index);
        let mut forming = Forming::default();
        forming.start(&mut node, recovered);
        Ok(Engine {
            node,
            connections: Connections::default(),
            forming,
            members: Members::default(),
            autopilot: Autopilot::default(),
            leader: None,
            elected: None,
            calls: Calls::default(),
            postponed: Postponed::default(),
            reads: Reads::default(),
            snapshots,
            measuring: Measuring::default(),
            digests,
            checksums: Checksums::default(),
            outage: Outage::default(),
            is_unsettled: false,
            driver_counters: Vec::new(),
        })
    }

    /// Takes over from an engine that stopped in the same driver. The earlier engine's connections are
    /// closed, and their IDs are never reused.
    pub fn succeed(&mut self, earlier: Engine) {
        self.node.outputs.extend(earlier.node.links.ids().into_iter().map(Output::Close));
        self.node.links.continue_after(&earlier.node.links);
        self.forming.former_cluster = earlier.node.configuration().map(|former| former.cluster);
        self.node.options.join.clone_from(&earlier.node.options.join);
        self.node.options.limits.clone_from(&earlier.node.options.limits);
        self.node.push(Output::Retire(RetiredState(Box::new(earlier))));
    }

    /// Allocates an ID for a newly accepted connection.
    pub fn accept(&mut self) -> LinkId {
        self.node.links.next_id()
    }

    /// Records that clients' connections or frames had to wait for this server for an additional `time`. The
    /// leader uses this to give sessions more time after an election or during a reconnect storm (S7).
    pub fn note_backlog(&mut self, time: core::time::Duration) {
        if let Some(leader) = &mut self.leader {
            leader.on_backlog(time);
        }
    }

    /// Handles one input. Outputs are buffered until [`Engine::drain`] is called.
    ///
    /// The driver must read `now` after the input arrived. A session's timeout is counted from `now`, and
    /// must not start before the client sent the input.
    pub fn step(&mut self, now: LocalTime, input: Input) {
        if !self.advance(now) {
            // A stopped engine still records new limits, because the engine that replaces it inherits them.
            if let Input::Limits(limits) = input {
                self.node.options.limits = limits;
            }
            return;
        }
        if !matches!(input, Input::Frames(..) | Input::Written(_)) {
            self.node.end_quiet();
        }
        self.is_unsettled = true;
        self.dispatch(input);
        self.follow_up();
    }

    /// Advances the engine's clock to `now`. Returns `false` if this server has stopped.
    fn advance(&mut self, now: LocalTime) -> bool {
        if !self.node.stopped {
            self.node.now = self.node.now.max(now);
            self.node.quiet_until.take_if(|until| *until <= now);
            self.postponed.has_iterated |= self.node.is_lent();
            self.report_applied();
        }
        !self.node.stopped
    }

    fn dispatch(&mut self, input: Input) {
        use atomix_raft::Input as Consensus;
        let node = &mut self.node;
        disk_watch::on_input(node, &input);
        match (input, node.has_state()) {
            (Input::Probed(_), _) => {}
            (Input::Tick, _) => node.consensus(Consensus::Tick),
            (Input::Dialed(link), _) => probing::on_dialed(node, link),
            (Input::Accepted(link), _) => probing::on_accepted(node, link),
            (Input::Identified(link, origin), _) => limits::on_identified(node, link, origin),
            (Input::Frames(link, frames), _) => self.on_frames(link, frames),
            (Input::Closed(link), _) => self.on_closed(link),
            (Input::Written(token), _) if node.raft.is_some() => disk::on_log_written(node, token),
            (Input::Written(_), _) => self.forming.on_own_write(node),
            (Input::Fetched { to, from, entries }, _) => {
                node.consensus(Consensus::Fetched { to, from, entries })
            }
            (Input::Space(space), _) => node.disk.space = Some(space),
            (Input::ChunkRead { to, last, offset, data }, _) => {
                node.consensus(Consensus::ChunkRead { to, last, offset, data })
            }
            (Input::ChunkWritten { last, outcome }, _) => {
                node.consensus(Consensus::ChunkWritten { last, outcome })
            }
            (Input::TooLate(read), _) => self.reads.read_again(node, read),
            (Input::HandOver, _) => self.depart(Intent::Stop),
            (Input::Leave, _) => self.depart(Intent::Leave),
            (Input::Seeds(seeds), _) => self.forming.on_seeds(node, seeds),
            (Input::Limits(limits), _) => node.options.limits = limits,
            (Input::NewCredentials, _) => crate::connections::spares::on_new_credentials(node),
            (Input::DiskFailed(why), _) => self.on_disk_failed(&why),
            (Input::NotWritten(token, batch), _) => disk::on_not_written(node, token, batch),
            (Input::Room(room), _) => {
                disk::on_disk_space(node, room);
                if !room {
                    // Free up space by compacting the log, and by taking a snapshot if one is due.
                    snapshots::compact(node);
                    self.snapshots.begin(node, self.leader.as_mut());
                }
            }
            // The results of background jobs wait for a running call, which also keeps them in order.
            (input, None) => self.postponed.push(input),
            (Input::SnapshotTaken(meta), Some(_)) => self.snapshots.on_taken(node, meta),
            (Input::SnapshotNotTaken(last), Some(_)) => self.snapshots.on_not_taken(node, last),
            (Input::SnapshotDiskFull(last), Some(_)) => self.snapshots.on_disk_full(node, last),
            (Input::BackupEncoded(encoded), Some(_)) => self.snapshots.on_backup_encoded(node, encoded),
            (Input::Measured(measured), Some(state)) => self.measuring.on_measured(node, state, &measured),
            (Input::Checksums(page), Some(_)) => self.checksums.on_computed(node, page),
            (Input::Published(last), Some(state)) => self.snapshots.on_published(node, state, last),
            (Input::BackupRead { link, offset, data }, Some(_)) => {
                backups::on_backup_read(node, link, offset, data)
            }
            (Input::SnapshotLoaded(last, bytes), Some(state)) => {
                if self.snapshots.on_loaded(node, state, last, &bytes) {
                    self.on_state_replaced(state, last.index);
                }
            }
            (Input::Restored(last, restored), Some(state)) => {
                if self.snapshots.on_restored(node, state, last, restored) {
                    self.on_state_replaced(state, last.index);
                }
            }
            (Input::Scrubbed(bytes), Some(_)) => scrub::on_scrubbed(node, bytes),
            (Input::Corrupt(reading, damage), Some(_)) => self.on_corruption(reading, damage),
            (Input::RepairFinished(is_complete), Some(_)) => repair::on_finished(node, is_complete),
        }
    }

    fn depart(&mut self, intent: Intent) {
        self.node.disk.repair.end_pause();
        self.autopilot.depart(&mut self.node, &mut self.members, intent);
    }

    /// Finishes a batch of inputs or calls, and returns the resulting outputs in order.
    pub fn drain(&mut self, now: LocalTime) -> Vec<Output> {
        if self.advance(now) {
            self.calls.slice = core::time::Duration::ZERO;
            if self.node.is_quiet() && self.is_unsettled {
                self.settle();
            }
            if !self.node.is_quiet() {
                self.on_time();
                self.settle();
            }
            waiting_period::observe(&mut self.node);
            self.node.lag.observe(self.node.now, self.node.raft.as_ref());
            crate::autopilot::arrival::observe(&mut self.node);
            crate::autopilot::interim::observe(&mut self.node);
            self.outage.observe(&mut self.node, &self.forming);
            self.leader.iter_mut().for_each(Leader::end_iteration);
            self.plan_housekeeping();
        }
        self.node.take_outputs()
    }

    /// Returns the time by which the driver must send the next [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<LocalTime> {
        let node = &self.node;
        if node.stopped {
            return None;
        }
        earliest([
            node.raft.as_ref().and_then(atomix_raft::Raft::next_deadline),
            disk_watch::next_deadline(node),
            node.has_state().and_then(|state| self.measuring.next_deadline(node, state)),
            node.quiet_until.or_else(|| self.housekeeping_deadline()),
        ])
    }

    /// Returns the next deadline among those that replication can't bring forward.
    fn housekeeping_deadline(&self) -> Option<LocalTime> {
        let node = &self.node;
        earliest([
            node.links.next_deadline(),
            node.peers.next_dial(),
            node.survey.next_round,
            self.forming.next_deadline(),
            self.members.next_deadline(node),
            self.autopilot.next_deadline(),
            self.reads.next_deadline(),
            self.leader.as_ref().and_then(Leader::next_extra_round),
            match node.has_state() {
                Some(state) => self.next_deadline_of_state(state),
                None => Some(node.call_watch.next_look()),
            },
        ])
    }

    /// Returns the time when [`Engine::on_time_with_state`] or the leader next has work to do.
    fn next_deadline_of_state(&self, state: HasState) -> Option<LocalTime> {
        let node = &self.node;
        earliest([
            self.leader.as_ref().and_then(|leader| leader.next_deadline(node, state)),
            self.digests.next,
            self.leader.as_ref().and(self.checksums.own.as_ref()).map(|_| node.now),
            self.snapshots.next_deadline(node),
            repair::next_deadline(node),
            scrub::next_deadline(node),
        ])
    }

    /// Runs the engine's timers that are due. Raft's timers are handled separately, by `Input::Tick`.
    fn on_time(&mut self) {
        while let Some(link) = self.node.links.take_due(self.node.now) {
            self.on_link_deadline(link);
            self.follow_up();
        }
        self.reads.expire(&mut self.node);
        self.members.on_time(&mut self.node);
        self.follow_up();
        let node = &mut self.node;
        self.forming.repeat_join(node);
        self.members.report_address(node);
        self.autopilot.on_time(node, &mut self.members);
        standing::observe(node, &self.forming);
        self.forming.forget_caller(node);
        in_memory::stop_if_founding(node, &self.forming);
        survey::on_time(node);
        probing::dial_due(node);
        disk_watch::on_time(node);
        match node.has_state() {
            Some(state) => self.on_time_with_state(state),
            None => self.watch_call(),
        }
        self.forming.end_cluster_check(&mut self.node);
    }

    fn on_time_with_state(&mut self, state: HasState) {
        let node = &mut self.node;
        self.measuring.on_time(node, state);
        repair::on_time(node);
        self.snapshots.on_time(node, state, self.leader.as_mut());
        scrub::on_time(node, self.snapshots.newest());
        if let Some(leader) = &mut self.leader {
            leader.compare_copies(node, state, &mut self.checksums, self.digests.since);
        }
        if self.digests.take_due(node, state) {
            match &mut self.leader {
                Some(leader) => leader.check_divergence(node, state, &mut self.digests),
                None => self.digests.send_report(node, state),
            }
        }
    }

    /// Resets everything that depends on the old state, after a snapshot from the leader replaced that state.
    fn on_state_replaced(&mut self, state: HasState, index: Index) {
        // The snapshot covers all entries that were committed on this server.
        self.calls.backlog.clear();
        self.node.outline = Outline::default();
        self.digests = OwnDigests::new(index);
        self.checksums.on_applied(&mut self.node, state, index);
        self.reads.serve_all(&mut self.node, self.leader.as_mut());
    }

    /// Handles corruption in stored data. A follower or client that needed the data is treated as if the data
    /// had been compacted away.
    fn on_corruption(&mut self, reading: Reading, damage: String) {
        use atomix_raft::Input as Consensus;
        let node = &mut self.node;
        repair::on_corruption(node, reading, damage);
        match reading {
            Reading::Entries { to, from } => node.consensus(Consensus::Fetched { to, from, entries: None }),
            Reading::Chunk { to, last, offset } => {
                node.consensus(Consensus::ChunkRead { to, last, offset, data: None })
            }
            Reading::Backup { link, offset, .. } => backups::on_backup_read(node, link, offset, None),
            Reading::Received(last) => self.snapshots.on_unreadable(node, last),
            Reading::Scrub => node.disk.scrub.on_corruption(node.now),
            Reading::Nothing => {}
        }
    }

    /// Handles a permanent disk failure (D5).
    ///
    /// A leader transfers its leadership, as far as that is possible without a disk. From then on, the server
    /// only reports its status and redirects clients.
    fn on_disk_failed(&mut self, why: &str) {
        if self.node.failed().is_some() {
            return;
        }
        // This server may hold the last copy of some committed entries (R9), so stop with that reason.
        // Reporting an ordinary disk failure would advise the operator to restart the server, and the leader
        // would then overwrite those entries.
        if let Some(reason) = self.contradiction() {
            return self.node.stop(reason);
        }
        let status = self.status(self.node.now);
        elections::on_disk_failed(&mut self.node);
        disk::on_failed(&mut self.node, status, why);
        self.snapshots = Snapshots::default();
        self.calls.backlog.clear();
        self.step_down();
        self.members.dismiss_operators(&mut self.node);
        self.forming.stop_joining();
        self.disconnect_all();
        self.node.update_targets();
    }
}

fn earliest<const N: usize>(deadlines: [Option<LocalTime>; N]) -> Option<LocalTime> {
    deadlines.iter().flatten().min().copied()
}
