//! The server as a state machine. It holds the parts, and passes each input and each output of consensus to
//! the part for it.

mod calls;
mod consensus;
mod frames;
mod inspect;
mod postponing;
mod runs;
mod turn;

use atomix_protocol::autopilot::Intent;
use atomix_protocol::{Index, LinkId, LocalTime, Term};
use atomix_session::RestoreError;
use atomix_session::table::Table;

use self::calls::Calls;
use self::postponing::Postponed;
use crate::admission::limits;
use crate::admission::sizes::Measuring;
use crate::autopilot::{Autopilot, standing};
use crate::connections::{Connections, probing, survey};
use crate::copies::checksums::Checksums;
use crate::copies::digests::OwnDigests;
use crate::disk::repair::{self, Reading};
use crate::disk::storage::Recovered;
use crate::disk::{self, scrub, watch as disk_watch};
use crate::forming::Forming;
use crate::input::Input;
use crate::leader::Leader;
use crate::members::Members;
use crate::node::Node;
use crate::node::lending::Outline;
use crate::options::Options;
use crate::output::Output;
use crate::reads::Reads;
use crate::reports::elections;
use crate::reports::outage::Outage;
use crate::snapshots::restore::{LoadedState, RetiredState};
use crate::snapshots::{self, Snapshots, backups};

/// One server.
pub struct Engine {
    node: Node,
    connections: Connections,
    forming: Forming,
    members: Members,
    autopilot: Autopilot,
    /// Set while this server leads, as far as consensus has reported.
    leader: Option<Leader>,
    /// The term in which this server was elected during a call. Its `Leader` needs the state.
    elected: Option<Term>,
    calls: Calls,
    postponed: Postponed,
    reads: Reads,
    snapshots: Snapshots,
    measuring: Measuring,
    digests: OwnDigests,
    checksums: Checksums,
    outage: Outage,
    /// Named counters of the driver, which clients can request with those of the engine.
    driver_counters: Vec<(String, u64)>,
}

impl Engine {
    /// Creates a server from what its disk holds. `state` is that of the snapshot.
    ///
    /// # Errors
    /// If the snapshot could not be read.
    pub fn new(
        options: Options,
        recovered: Recovered,
        state: LoadedState,
        now: LocalTime,
    ) -> Result<Self, RestoreError> {
        let (sessions, machine) = state.0?;
        let mut node = Node::new(options, &recovered, machine, now);
        if let Some(meta) = &recovered.snapshot {
            Table::replace(&mut node.table, *sessions);
            node.levels.follow(node.table.levels()).map_err(RestoreError)?;
            node.stats.restored_index = meta.last.index;
        }
        let snapshots = Snapshots::new(&mut node, recovered.snapshot.clone());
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
            driver_counters: Vec::new(),
        })
    }

    /// Takes the place of an engine that has stopped in the same driver. Its links are closed, and their ids are
    /// not used again.
    pub fn succeed(&mut self, earlier: Engine) {
        self.node.outputs.extend(earlier.node.links.ids().into_iter().map(Output::Close));
        self.node.links.continue_after(&earlier.node.links);
        self.forming.former_cluster = earlier.node.configuration().map(|former| former.cluster);
        self.node.options.join.clone_from(&earlier.node.options.join);
        self.node.options.limits.clone_from(&earlier.node.options.limits);
        self.node.push(Output::Retire(RetiredState(Box::new(earlier))));
    }

    /// Returns an id for a connection that was accepted.
    pub fn accept(&mut self) -> LinkId {
        self.node.links.next_id()
    }

    /// Notes that connections or frames of clients have waited for this server during a further `time`. A new
    /// leader then gives their sessions longer to return (S7).
    pub fn note_backlog(&mut self, time: core::time::Duration) {
        if let Some(leader) = &mut self.leader {
            leader.on_backlog(time);
        }
    }

    /// Handles one input. Outputs are collected until [`Engine::drain`].
    ///
    /// `now` must be read after the input arrived. The silence of a session is measured from it, and must not
    /// begin before its client sent the input.
    pub fn step(&mut self, now: LocalTime, input: Input) {
        if !self.advance(now) {
            return;
        }
        if self.node.is_lent() && postponing::needs_state(&input) {
            return self.postponed.push(input);
        }
        self.dispatch(input);
        self.follow_up();
    }

    /// Moves the time on. Returns `false` if this server has stopped.
    fn advance(&mut self, now: LocalTime) -> bool {
        if !self.node.stopped {
            self.node.now = self.node.now.max(now);
            self.postponed.has_turned |= self.node.is_lent();
            self.report_applied();
        }
        !self.node.stopped
    }

    fn dispatch(&mut self, input: Input) {
        use atomix_raft::Input as Consensus;
        let node = &mut self.node;
        disk_watch::on_input(node, &input);
        match input {
            Input::Probed(_) => {}
            Input::Tick => node.consensus(Consensus::Tick),
            Input::Dialed(link) => probing::on_dialed(node, link),
            Input::Accepted(link) => probing::on_accepted(node, link),
            Input::Identified(link, origin) => limits::on_identified(node, link, origin),
            Input::Frames(link, frames) => self.on_frames(link, frames),
            Input::Closed(link) => self.on_closed(link),
            Input::Written(token) if node.raft.is_some() => disk::on_log_written(node, token),
            Input::Written(_) => self.forming.on_own_write(node),
            Input::Fetched { to, from, entries } => node.consensus(Consensus::Fetched { to, from, entries }),
            Input::SnapshotTaken(meta) => self.snapshots.on_taken(node, meta),
            Input::SnapshotNotTaken(last) => self.snapshots.on_not_taken(node, last),
            Input::SnapshotDiskFull(last) => self.snapshots.on_disk_full(node, last),
            Input::BackupEncoded(encoded) => self.snapshots.on_backup_encoded(node, encoded),
            Input::Measured(measured) => self.measuring.on_measured(node, &measured),
            Input::Checksums(page) => self.checksums.on_computed(node, page),
            Input::Space(space) => node.disk.space = Some(space),
            Input::Published(last) => self.snapshots.on_published(node, last),
            Input::ChunkRead { to, last, offset, data } => {
                node.consensus(Consensus::ChunkRead { to, last, offset, data })
            }
            Input::BackupRead { link, offset, data } => backups::on_backup_read(node, link, offset, data),
            Input::ChunkWritten { last, outcome } => {
                node.consensus(Consensus::ChunkWritten { last, outcome })
            }
            Input::SnapshotLoaded(last, bytes) => {
                if self.snapshots.on_loaded(node, last, &bytes) {
                    self.on_state_replaced(last.index);
                }
            }
            Input::Restored(last, restored) => {
                if self.snapshots.on_restored(node, last, restored) {
                    self.on_state_replaced(last.index);
                }
            }
            Input::TooLate(read) => self.reads.read_again(node, read),
            Input::HandOver => self.depart(Intent::Stop),
            Input::Leave => self.depart(Intent::Leave),
            Input::Seeds(seeds) => self.forming.on_seeds(node, seeds),
            Input::Limits(limits) => node.options.limits = limits,
            Input::NewCredentials => crate::connections::spares::on_new_credentials(node),
            Input::Scrubbed(bytes) => scrub::on_scrubbed(node, bytes),
            Input::Corrupt(reading, damage) => self.on_corruption(reading, damage),
            Input::RepairFinished(is_complete) => repair::on_finished(node, is_complete),
            Input::DiskFailed(why) => self.on_disk_failed(&why),
            Input::NotWritten(token, batch) => disk::on_not_written(node, token, batch),
            Input::Room(room) => {
                disk::on_disk_space(node, room);
                if !room {
                    // Only a shorter log makes room.
                    snapshots::compact(node);
                    self.snapshots.begin(node, self.leader.as_mut());
                }
            }
        }
    }

    fn depart(&mut self, intent: Intent) {
        self.node.disk.repair.end_pause();
        self.autopilot.depart(&mut self.node, &mut self.members, intent);
    }

    /// Ends a batch of inputs or of calls, and returns the outputs in order.
    pub fn drain(&mut self, now: LocalTime) -> Vec<Output> {
        if self.advance(now) {
            self.calls.slice = core::time::Duration::ZERO;
            self.on_time();
            self.settle();
            self.node.lag.observe(self.node.now, self.node.raft.as_ref());
            crate::autopilot::arrival::observe(&mut self.node);
            crate::autopilot::interim::observe(&mut self.node);
            self.outage.observe(&mut self.node, &self.forming);
            self.leader.iter_mut().for_each(Leader::end_turn);
        }
        self.node.take_outputs()
    }

    /// Returns the latest time at which the next [`Input::Tick`] is needed.
    #[must_use]
    pub fn next_deadline(&self) -> Option<LocalTime> {
        let node = &self.node;
        if node.stopped {
            return None;
        }
        let deadlines = [
            node.raft.as_ref().and_then(atomix_raft::Raft::next_deadline),
            node.links.next_deadline(),
            node.peers.next_dial(),
            node.survey.next_round,
            self.forming.next_deadline(),
            self.members.next_deadline(node),
            self.autopilot.next_deadline(),
            self.reads.next_deadline(),
            disk_watch::next_deadline(node),
            if node.is_lent() { Some(node.call_watch.next_look()) } else { self.next_deadline_of_state() },
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns when [`Engine::on_time_with_state`] or the leader has something to do.
    fn next_deadline_of_state(&self) -> Option<LocalTime> {
        let node = &self.node;
        let deadlines = [
            self.leader.as_ref().and_then(|leader| leader.next_deadline(node)),
            self.digests.next,
            self.leader.as_ref().and(self.checksums.own.as_ref()).map(|_| node.now),
            self.snapshots.next_deadline(node),
            self.measuring.next_deadline(node),
            repair::next_deadline(node),
            scrub::next_deadline(node),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Does what is due by now. Consensus has its own timers.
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
        survey::on_time(node);
        probing::dial_due(node);
        disk_watch::on_time(node);
        if node.is_lent() {
            self.watch_call();
        } else {
            self.on_time_with_state();
        }
        self.forming.end_cluster_check(&mut self.node);
    }

    fn on_time_with_state(&mut self) {
        let node = &mut self.node;
        self.measuring.on_time(node);
        repair::on_time(node);
        self.snapshots.on_time(node, self.leader.as_mut());
        scrub::on_time(node, self.snapshots.newest());
        if let Some(leader) = &mut self.leader {
            leader.compare_copies(node, &mut self.checksums, self.digests.since);
        }
        if self.digests.take_due(node) {
            match &mut self.leader {
                Some(leader) => leader.check_divergence(node, &mut self.digests),
                None => self.digests.send_report(node),
            }
        }
    }

    /// The state is now that of a received snapshot.
    fn on_state_replaced(&mut self, index: Index) {
        // The snapshot covers all entries that were committed here.
        self.calls.backlog.clear();
        self.node.outline = Outline::default();
        self.digests = OwnDigests::new(index);
        self.checksums.on_applied(&mut self.node, index);
        self.reads.serve_all(&mut self.node, self.leader.as_mut());
    }

    /// Stored data is corrupt. To the follower or client that needs it, the data is gone, as after a
    /// compaction.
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

    /// The disk has failed for good. This server transfers its leadership, as far as that works without a
    /// disk. From then on it only answers status requests.
    fn on_disk_failed(&mut self, why: &str) {
        if self.node.failed().is_some() {
            return;
        }
        // A failed server forgets what consensus knows, and advises a restart, which would lose the last copy.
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
