//! Snapshots: those of this server's own state, and those received from a leader.

pub(crate) mod backups;
pub(crate) mod last_backup;
mod reclaiming;
pub(crate) mod replay;
pub(crate) mod restore;

use core::time::Duration;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{EntryId, Index, LocalTime};
use atomix_session::RestoreError;
use atomix_session::table::{HistoryScan, Table};
use bytes::Bytes;

use self::backups::Backups;
use self::reclaiming::Reclaiming;
use crate::disk::repair;
use crate::leader::Leader;
use crate::node::Node;
use crate::output::{Notice, Output, StopReason};
use crate::snapshots::restore::{LoadedState, RetiredState, StateLoader};

/// On a full disk a snapshot is due when the log has grown by this share of the usual limit.
const FULL_SHARE: u64 = 8;
/// Pause after a snapshot that found no space. It had taken all free space, which the log may need.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The snapshot that is being taken or installed. One at a time.
#[derive(Debug, Default)]
enum Work {
    #[default]
    Nothing,
    /// The own state is being written.
    Taking(EntryId),
    /// An own snapshot is being published. Chunks of a received one wait until that is done.
    Publishing(SnapshotMeta),
    /// A received snapshot waits for the end of a call, to be compared with the state.
    Received(SnapshotMeta),
    /// A received snapshot is being published.
    Installing(SnapshotMeta),
    /// A received snapshot is published, and is being read into a state.
    Loading(SnapshotMeta),
    /// A received snapshot could not be read. At this time the leader is asked to send it again.
    Unreadable(EntryId, LocalTime),
}

/// Snapshots of this server.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    work: Work,
    /// Chunks that wait for a publication. Consensus limits their number.
    held: Vec<Output>,
    /// The history of the snapshot that is being received.
    pub(crate) received: HistoryScan,
    /// The newest published snapshot. The next one is due when the log has outgrown its size.
    newest: Option<SnapshotMeta>,
    /// Last index of a received snapshot that is published, but could not be read. A storage may refuse an
    /// older one.
    unreadable: Index,
    /// The index that a client's backup has to reach, and until when that request counts.
    wanted: Option<(Index, LocalTime)>,
    /// If the state could not be written, the log size at which the next attempt is due. Otherwise zero.
    failed: u64,
    /// Whether acknowledgements were logged for the snapshot that is due.
    folded: bool,
    /// If the last snapshot found no space, the time of the next attempt.
    retry_at: Option<LocalTime>,
    reclaiming: Reclaiming,
    backups: Backups,
}

impl Snapshots {
    pub(crate) fn new(node: &mut Node, newest: Option<SnapshotMeta>) -> Self {
        let mut reclaiming = Reclaiming::default();
        reclaiming.on_restored(node, newest.as_ref().map_or(0, |meta| meta.size));
        Snapshots { newest, reclaiming, ..Snapshots::default() }
    }

    pub(crate) fn on_time(&mut self, node: &mut Node, leader: Option<&mut Leader>) {
        self.backups.expire(node.now);
        if let Work::Received(meta) = &self.work {
            self.install(node, meta.clone());
        }
        if let Work::Unreadable(last, until) = self.work
            && until <= node.now
        {
            self.work = Work::Nothing;
            if let Some(raft) = &mut node.raft {
                raft.abandon_install(last);
            }
        }
        release_panic(node);
        self.begin(node, leader);
    }

    pub(crate) fn newest(&self) -> Option<&SnapshotMeta> {
        self.newest.as_ref()
    }

    pub(crate) fn next_deadline(&self, node: &Node) -> Option<LocalTime> {
        let resend = if let Work::Unreadable(_, until) = self.work { Some(until) } else { None };
        let all = self
            .reclaiming
            .deadlines()
            .into_iter()
            .chain(self.backups.deadlines())
            .chain([self.retry_at, resend]);
        all.flatten().filter(|at| *at > node.now).min()
    }

    /// Starts a snapshot if the log since the last one has outgrown that one. On a full disk it is due
    /// sooner, and the size of the state does not count, since only a shorter log frees space (R6).
    pub(crate) fn begin(&mut self, node: &mut Node, leader: Option<&mut Leader>) {
        if node.is_lent() {
            return;
        }
        self.reclaiming.observe(node);
        let has_panic = has_panic_in_log(node);
        let Some(raft) = &node.raft else { return };
        let limit = node.options.snapshot_log_bytes;
        let size = self.newest.as_ref().map_or(0, |meta| meta.size);
        let limit = if node.disk.full { limit / FULL_SHARE } else { limit.max(size) };
        let newest = raft.snapshot_index();
        let applied = raft.applied_index();
        let wanted =
            |(index, until): (Index, LocalTime)| node.now < until && newest < index && index <= applied;
        let is_wanted = self.wanted.is_some_and(wanted);
        let log_bytes = raft.bytes_since_snapshot();
        // Even a full disk waits for a backup that reads without a pause.
        let is_for_space = !self.backups.is_read(node.now) && self.reclaiming.is_due(node, log_bytes);
        let repairs = node.disk.repair.needs_snapshot(raft, node.now);
        let is_due = log_bytes > limit || has_panic || is_wanted || is_for_space || repairs;
        let waits_after_failure = log_bytes < self.failed
            || applied < self.unreadable
            || self.retry_at.is_some_and(|at| node.now < at);
        if !is_due || waits_after_failure || !matches!(self.work, Work::Nothing) {
            return;
        }
        let may_end_transfer = repairs || self.reclaiming.may_end_transfer(node, size);
        let may_take = raft.may_take_snapshot() || (may_end_transfer && !raft.is_installing());
        if !may_take || !self.reclaiming.prepare(node) {
            return;
        }
        let first = !core::mem::replace(&mut self.folded, true);
        // Logging acknowledgements first could block the snapshot for ever. It may need space that only the
        // snapshot makes.
        if !node.disk.full
            && !repairs
            && let Some(leader) = leader
            && leader.fold_before_snapshot(node, first)
        {
            return;
        }
        self.folded = false;
        let Some(raft) = &node.raft else { return };
        let meta = raft.snapshot_point();
        assert!(
            meta.last.index == node.table.applied().0,
            "server {} term {} index {}: the snapshot would not be of the applied state",
            raft.server(),
            raft.term(),
            meta.last.index,
        );
        self.work = Work::Taking(meta.last);
        self.reclaiming.on_begun(node);
        node.disk.repair.on_snapshot_begun();
        let source = node.table.snapshot(&*node.machine);
        node.push(Output::TakeSnapshot(meta, source));
    }

    /// Returns whether a snapshot is due after a panic, or to replace corrupt files. During a call, only its
    /// end can tell.
    pub(crate) fn is_owed(&self, node: &mut Node) -> bool {
        if node.is_lent() {
            return !node.call_watch.hangs();
        }
        (has_panic_in_log(node) || node.disk.repair.is_pending()) && self.can_be_written() && !node.disk.full
    }

    /// The own state is written.
    pub(crate) fn on_taken(&mut self, node: &mut Node, meta: SnapshotMeta) {
        if matches!(self.work, Work::Taking(last) if last == meta.last) {
            node.push(Output::Publish(meta.clone()));
            self.work = Work::Publishing(meta);
        }
    }

    /// The own state can't be written. The log keeps all entries meanwhile, so nothing is lost.
    pub(crate) fn on_not_taken(&mut self, node: &mut Node, last: EntryId) {
        if matches!(self.work, Work::Taking(taking) if taking == last) {
            self.work = Work::Nothing;
            self.reclaiming.on_given_up(node);
            node.disk.repair.on_snapshot_failed();
            let grown = node.raft.as_ref().map_or(0, atomix_raft::Raft::bytes_since_snapshot);
            // The next attempt will probably fail too, so it waits until the log has doubled.
            self.failed = (2 * grown).max(node.options.snapshot_log_bytes);
        }
    }

    /// The own snapshot found no space. The next attempt takes the state as it is then, which may be smaller.
    pub(crate) fn on_disk_full(&mut self, node: &mut Node, last: EntryId) {
        if matches!(self.work, Work::Taking(taking) if taking == last) {
            self.work = Work::Nothing;
            self.reclaiming.on_given_up(node);
            node.disk.repair.on_snapshot_failed();
            self.retry_at = Some(node.now + RETRY_PAUSE);
        }
    }

    /// Returns whether the state could be written at the last attempt.
    fn can_be_written(&self) -> bool {
        self.failed == 0
    }

    /// Writes a chunk of the leader's snapshot. An own snapshot that is being written is abandoned for it.
    pub(crate) fn write_chunk(&mut self, node: &mut Node, chunk: Output) {
        match self.work {
            Work::Publishing(_) => {
                self.held.push(chunk);
                return;
            }
            Work::Taking(_) => {
                node.stats.snapshots_abandoned += 1;
                self.reclaiming.on_given_up(node);
                self.work = Work::Nothing;
            }
            Work::Nothing
            | Work::Received(_)
            | Work::Installing(_)
            | Work::Loading(_)
            | Work::Unreadable(..) => {}
        }
        node.push(chunk);
    }

    /// Publishes a received snapshot that is complete and verified, unless it lacks entries that are applied here (R9).
    pub(crate) fn install(&mut self, node: &mut Node, meta: SnapshotMeta) {
        if node.raft.as_ref().is_some_and(|raft| raft.contradicted_at().is_some()) {
            self.work = Work::Nothing;
            return;
        }
        if node.is_lent() {
            self.work = Work::Received(meta);
            return;
        }
        let (applied, _) = node.table.applied();
        if let Some(theirs) = self.received.leadership_at(applied)
            && node.table.leadership() != Some(theirs)
            && let Some(raft) = &mut node.raft
        {
            self.work = Work::Nothing;
            return raft.note_contradiction(node.now, applied);
        }
        node.push(Output::Publish(meta.clone()));
        self.work = Work::Installing(meta);
    }

    /// A snapshot is durably published.
    pub(crate) fn on_published(&mut self, node: &mut Node, last: EntryId) {
        match core::mem::take(&mut self.work) {
            Work::Publishing(meta) if meta.last == last => {
                self.newest = Some(meta.clone());
                self.failed = 0;
                self.retry_at = None;
                let size = meta.size;
                node.stats.snapshots_taken += 1;
                node.notice(Notice::SnapshotTaken(last.index));
                node.consensus(atomix_raft::Input::SnapshotPublished { meta });
                if node.options.releases_compactable
                    && let Some(raft) = &mut node.raft
                {
                    raft.release_compactable();
                }
                compact(node);
                self.reclaiming.on_published(node, size);
                repair::on_published(node, last.index);
                // Chunks of a received snapshot have waited for this publication.
                for chunk in core::mem::take(&mut self.held) {
                    node.push(chunk);
                }
            }
            Work::Installing(meta) if meta.last == last => {
                node.push(match node.machine.fresh() {
                    Some(machine) => Output::Restore(meta.clone(), StateLoader(machine)),
                    None => Output::LoadSnapshot(meta.clone()),
                });
                self.work = Work::Loading(meta);
            }
            other => self.work = other,
        }
    }

    /// A received snapshot was corrupted after its verification. The current state is unchanged.
    pub(crate) fn on_unreadable(&mut self, node: &mut Node, last: EntryId) {
        if matches!(&self.work, Work::Loading(meta) if meta.last == last) {
            self.unreadable = last.index;
            let pause = node.disk.repair.back_off(node.options.raft.election_timeout.1);
            self.work = Work::Unreadable(last, node.now + pause);
        }
    }

    /// Restores the state machine from a received snapshot, in place, because it can't be created a second
    /// time. Returns whether the state is replaced.
    pub(crate) fn on_loaded(&mut self, node: &mut Node, last: EntryId, bytes: &Bytes) -> bool {
        self.replace_state(node, last, |node| node.table.restore(bytes, &mut *node.machine))
    }

    /// Takes the state that was read from a received snapshot. Returns whether it has replaced the present
    /// one.
    pub(crate) fn on_restored(&mut self, node: &mut Node, last: EntryId, restored: LoadedState) -> bool {
        self.replace_state(node, last, |node| {
            let (sessions, machine) = restored.0?;
            let old_sessions = Table::replace(&mut node.table, *sessions);
            let old_machine = node.machine.replace(machine);
            node.push(Output::Retire(RetiredState(Box::new((old_sessions, old_machine)))));
            node.push(Output::ReleaseMemory);
            Ok(())
        })
    }

    fn replace_state(
        &mut self,
        node: &mut Node,
        last: EntryId,
        replace: impl FnOnce(&mut Node) -> Result<(), RestoreError>,
    ) -> bool {
        let meta = match &self.work {
            Work::Loading(meta) if meta.last == last => meta.clone(),
            _ => return false,
        };
        if let Err(error) = replace(node) {
            node.stop(StopReason::Restore(error.to_string()));
            return false;
        }
        if node.stop_if_outdated() {
            return false;
        }
        self.work = Work::Nothing;
        let size = meta.size;
        self.newest = Some(meta);
        self.retry_at = None;
        node.stats.snapshots_installed += 1;
        node.stats.restored_index = last.index;
        node.notice(Notice::SnapshotInstalled(last.index));
        node.consensus(atomix_raft::Input::Installed { last });
        compact(node);
        self.reclaiming.on_restored(node, size);
        true
    }
}

/// Returns whether the code of a resource has panicked at an entry that no snapshot covers. After a restart,
/// a corrected program would apply that entry without a panic, and its state would differ.
fn has_panic_in_log(node: &mut Node) -> bool {
    let panicked = node.machine.traced().map(|traced| traced.last_panic()).unwrap_or_default();
    node.raft
        .as_ref()
        .is_some_and(|raft| raft.snapshot_index() < panicked && panicked <= raft.applied_index())
}

/// Stops passing on an entry at which a resource has panicked, once a snapshot covers it. A server that was down
/// may return with corrected code, so it needs the snapshot. The majority that has the entry keeps its copies.
fn release_panic(node: &mut Node) {
    let panicked = node.machine.traced().map(|traced| traced.last_panic()).unwrap_or_default();
    if panicked > Index::ZERO
        && let Some(raft) = &mut node.raft
    {
        raft.release_through(panicked);
    }
}

/// Lets storage drop the entries that neither this server nor a follower needs.
pub(crate) fn compact(node: &mut Node) {
    if let Some(through) = node.raft.as_ref().map(atomix_raft::Raft::compactable_index) {
        node.push(Output::Compact(through));
    }
}
