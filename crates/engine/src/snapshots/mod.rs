//! Takes snapshots of this server's state, and installs the snapshots that it receives from the leader.
//!
//! Either kind is first written and then *published*, which durably makes it the newest snapshot in storage.
//! A received snapshot is then loaded to replace the state.
//!
//! A received snapshot replaces the state only if it is durable, has a valid checksum, and agrees with this
//! server on which leader wrote the last applied entry. None of that detects a state that a bug made
//! incorrect, and this server can't compare the snapshot with its own state, which is from an earlier index.
//! Its own previous snapshot is soon deleted, because keeping it would cost an extra copy after every
//! catch-up.

mod acl;
pub(crate) mod backups;
pub(crate) mod last_backup;
mod reclaiming;
pub(crate) mod replay;
pub(crate) mod restore;

use core::time::Duration;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{EntryId, Index, LocalTime};
use atomix_session::RestoreError;
use atomix_session::table::HistoryScan;
use bytes::Bytes;

use self::acl::AclChanges;
use self::backups::Backups;
use self::reclaiming::Reclaiming;
use crate::disk::repair;
use crate::leader::Leader;
use crate::node::Node;
use crate::node::lending::HasState;
use crate::output::{Notice, Output, StopReason};
use crate::snapshots::restore::{LoadedState, RetiredState, StateLoader};

/// While the disk is full, the server takes snapshots more often: the usual log size threshold is divided by
/// this number.
const FULL_SHARE: u64 = 8;
/// The pause after a snapshot ran out of disk space. Each failed attempt temporarily uses all the free space,
/// which the log may need.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The progress of the snapshot that is being taken or installed. There is at most one at a time.
#[derive(Debug, Default)]
enum Work {
    #[default]
    Nothing,
    /// A local snapshot is being written.
    Taking(EntryId),
    /// A local snapshot is being published. Chunks from the leader have to wait until that is done.
    Publishing(SnapshotMeta),
    /// A received snapshot is waiting for the running state machine call to return. Only then can the
    /// snapshot's history of leaders be checked against this server's state.
    Received(SnapshotMeta),
    /// A received snapshot is being published.
    Installing(SnapshotMeta),
    /// A received snapshot was published, and is being loaded into a state.
    Loading(SnapshotMeta),
    /// A received snapshot couldn't be read back. The leader will be asked to resend it at the given time.
    Unreadable(EntryId, LocalTime),
}

/// Decides when to take snapshots, and tracks the one in progress.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    work: Work,
    /// Received chunks that are waiting for a local snapshot to be published. Raft limits their number.
    held: Vec<Output>,
    /// Extracts the history of leaders from the snapshot that is being received, for the check in `install`.
    pub(crate) received: HistoryScan,
    /// The newest published snapshot.
    newest: Option<SnapshotMeta>,
    /// The last index of a received snapshot that was published but couldn't be read back. No local snapshot
    /// is taken before this index, because storage may reject an older snapshot.
    unreadable: Index,
    /// Set while a client is waiting for a backup. Holds the log index that the snapshot must include, and
    /// the time when the client's request expires.
    wanted: Option<(Index, LocalTime)>,
    /// If the state couldn't be encoded for the last snapshot, the log size at which to try again. Otherwise
    /// zero.
    failed: u64,
    /// Whether the leader has already been asked to log pending event acknowledgments ahead of the next
    /// snapshot (E2).
    folded: bool,
    /// The time to try again, if the last snapshot ran out of disk space.
    retry_at: Option<LocalTime>,
    reclaiming: Reclaiming,
    backups: Backups,
    acl: AclChanges,
}

impl Snapshots {
    pub(crate) fn new(node: &mut Node, state: HasState, newest: Option<SnapshotMeta>) -> Self {
        let mut reclaiming = Reclaiming::default();
        reclaiming.on_restored(node, state, newest.as_ref().map_or(0, |meta| meta.size));
        Snapshots { newest, reclaiming, ..Snapshots::default() }
    }

    pub(crate) fn on_time(&mut self, node: &mut Node, state: HasState, leader: Option<&mut Leader>) {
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
        release_panic(node, state);
        self.begin(node, leader);
    }

    pub(crate) fn newest(&self) -> Option<&SnapshotMeta> {
        self.newest.as_ref()
    }

    pub(crate) fn next_deadline(&self, node: &Node) -> Option<LocalTime> {
        let resend = if let Work::Unreadable(_, until) = self.work { Some(until) } else { None };
        let all = self.reclaiming.deadlines().into_iter().chain(self.backups.deadlines()).chain([
            self.retry_at,
            resend,
            self.acl.due_at,
        ]);
        all.flatten().filter(|at| *at > node.now).min()
    }

    /// Starts a snapshot if one is due and can be taken now.
    ///
    /// A snapshot is normally due when the log has grown by both `snapshot_log_bytes` and the size of the
    /// previous snapshot (R6). A full disk lowers the first threshold and ignores the second, because only a
    /// shorter log frees space. A panic, a change to the ACL, a backup, a repair or the need to reclaim space
    /// can also trigger a snapshot.
    pub(crate) fn begin(&mut self, node: &mut Node, leader: Option<&mut Leader>) {
        let Some(state) = node.has_state() else {
            return;
        };
        self.reclaiming.observe(node, state);
        let has_panic = has_panic_in_log(node, state);
        let Some(raft) = &node.raft else { return };
        let limit = node.options.snapshot_log_bytes;
        let size = self.newest.as_ref().map_or(0, |meta| meta.size);
        let limit = if node.disk.full { limit / FULL_SHARE } else { limit.max(size) };
        let newest = raft.snapshot_index();
        let applied = raft.applied_index();
        let wanted =
            |(index, until): (Index, LocalTime)| node.now < until && newest < index && index <= applied;
        let is_wanted = self.acl.observe(node, state) || self.wanted.is_some_and(wanted);
        let log_bytes = raft.bytes_since_snapshot();
        // Don't start a snapshot to reclaim space while a backup is actively reading, even if the disk is
        // full.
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
        // On a full disk or during a repair, don't wait for pending acknowledgments to be logged. Their entry
        // may be unable to commit until the snapshot is done, so the wait could last forever.
        if !node.disk.full
            && !repairs
            && let Some(leader) = leader
            && leader.fold_before_snapshot(node, state, first)
        {
            return;
        }
        self.folded = false;
        let Some(raft) = &node.raft else { return };
        let meta = raft.snapshot_point();
        assert!(
            meta.last.index == node.table.get(state).applied().0,
            "server {} term {} index {}: the snapshot's index doesn't match the last applied index",
            raft.server(),
            raft.term(),
            meta.last.index,
        );
        self.work = Work::Taking(meta.last);
        self.reclaiming.on_begun(node);
        self.acl.on_begun(node);
        node.disk.repair.on_snapshot_begun();
        let source = node.table.get(state).snapshot(node.machine.get(state));
        node.push(Output::TakeSnapshot(meta, source));
    }

    /// Returns whether this server should take a snapshot before it shuts down, because of a panic (M5), a
    /// change to the ACL (A1) or corrupt files (D11).
    ///
    /// The answer isn't known during a state machine call, so this returns `true` unless the call is hung.
    pub(crate) fn is_owed(&self, node: &mut Node) -> bool {
        let Some(state) = node.has_state() else {
            return !node.call_watch.hangs();
        };
        let is_needed =
            has_panic_in_log(node, state) || self.acl.is_owed(node, state) || node.disk.repair.is_pending();
        is_needed && self.can_be_written() && !node.disk.full
    }

    /// Publishes a local snapshot that was written successfully.
    pub(crate) fn on_taken(&mut self, node: &mut Node, meta: SnapshotMeta) {
        if matches!(self.work, Work::Taking(last) if last == meta.last) {
            node.push(Output::Publish(meta.clone()));
            self.work = Work::Publishing(meta);
        }
    }

    /// Handles a failure to encode the state for a local snapshot. Nothing is lost, because the log isn't
    /// compacted.
    pub(crate) fn on_not_taken(&mut self, node: &mut Node, last: EntryId) {
        if matches!(self.work, Work::Taking(taking) if taking == last) {
            self.work = Work::Nothing;
            self.reclaiming.on_given_up(node);
            node.disk.repair.on_snapshot_failed();
            let grown = node.raft.as_ref().map_or(0, atomix_raft::Raft::bytes_since_snapshot);
            // The next attempt will probably fail too, so wait until the log has doubled in size.
            self.failed = (2 * grown).max(node.options.snapshot_log_bytes);
        }
    }

    /// Handles a local snapshot that ran out of disk space. The next attempt captures the state again, which
    /// may have shrunk by then.
    pub(crate) fn on_disk_full(&mut self, node: &mut Node, last: EntryId) {
        if matches!(self.work, Work::Taking(taking) if taking == last) {
            self.work = Work::Nothing;
            self.reclaiming.on_given_up(node);
            node.disk.repair.on_snapshot_failed();
            self.retry_at = Some(node.now + RETRY_PAUSE);
        }
    }

    /// Returns `false` if encoding the state failed and no local snapshot has succeeded since.
    fn can_be_written(&self) -> bool {
        self.failed == 0
    }

    /// Writes a chunk of the leader's snapshot, abandoning any local snapshot that is being written.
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

    /// Publishes a received snapshot that is complete and verified, unless its history is missing entries
    /// that this server already applied (R9).
    pub(crate) fn install(&mut self, node: &mut Node, meta: SnapshotMeta) {
        if node.raft.as_ref().is_some_and(|raft| raft.contradicted_at().is_some()) {
            self.work = Work::Nothing;
            return;
        }
        let Some(state) = node.has_state() else {
            self.work = Work::Received(meta);
            return;
        };
        let (applied, _) = node.table.get(state).applied();
        if let Some(theirs) = self.received.leadership_at(node.table.get(state).applied_number())
            && node.table.get(state).leadership() != Some(theirs)
            && let Some(raft) = &mut node.raft
        {
            self.work = Work::Nothing;
            return raft.note_contradiction(node.now, applied);
        }
        node.push(Output::Publish(meta.clone()));
        self.work = Work::Installing(meta);
    }

    /// Continues after a snapshot was durably published: compacts the log for a local snapshot, or starts
    /// loading a received one.
    pub(crate) fn on_published(&mut self, node: &mut Node, state: HasState, last: EntryId) {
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
                self.acl.on_published(node, size);
                repair::on_published(node, last.index);
                // Write the received chunks that were held back while this snapshot was being published.
                for chunk in core::mem::take(&mut self.held) {
                    node.push(chunk);
                }
            }
            Work::Installing(meta) if meta.last == last => {
                node.push(match node.machine.get(state).fresh() {
                    Some(machine) => Output::Restore(meta.clone(), StateLoader(machine)),
                    None => Output::LoadSnapshot(meta.clone()),
                });
                self.work = Work::Loading(meta);
            }
            other => self.work = other,
        }
    }

    /// Handles a received snapshot that became corrupt after it was verified. The server keeps its current
    /// state.
    pub(crate) fn on_unreadable(&mut self, node: &mut Node, last: EntryId) {
        if matches!(&self.work, Work::Loading(meta) if meta.last == last) {
            self.unreadable = last.index;
            let pause = node.disk.repair.back_off(node.options.raft.election_timeout.1);
            self.work = Work::Unreadable(last, node.now + pause);
        }
    }

    /// Restores a received snapshot directly into the existing state machine, for state machines that can't
    /// create a fresh instance. Returns whether the state was replaced.
    pub(crate) fn on_loaded(
        &mut self,
        node: &mut Node,
        state: HasState,
        last: EntryId,
        bytes: &Bytes,
    ) -> bool {
        self.replace_state(node, state, last, |node| {
            node.table.get_mut(state).restore(bytes, node.machine.get_mut(state))
        })
    }

    /// Swaps in the state that was loaded from a received snapshot. Returns whether the state was replaced.
    pub(crate) fn on_restored(
        &mut self,
        node: &mut Node,
        state: HasState,
        last: EntryId,
        restored: LoadedState,
    ) -> bool {
        self.replace_state(node, state, last, |node| {
            let (sessions, machine) = restored.0?;
            let old_sessions = node.table.get_mut(state).replace(*sessions);
            let old_machine = node.machine.replace(state, machine);
            node.push(Output::Retire(RetiredState(Box::new((old_sessions, old_machine)))));
            node.push(Output::ReleaseMemory);
            Ok(())
        })
    }

    fn replace_state(
        &mut self,
        node: &mut Node,
        state: HasState,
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
        if node.stop_if_outdated(state) {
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
        self.reclaiming.on_restored(node, state, size);
        true
    }
}

/// Returns the log index of the last entry that made a resource panic, or zero if there is none.
fn last_panic(node: &mut Node, state: HasState) -> Index {
    let number =
        node.machine.get_mut(state).digests().map(|digests| digests.last_panic()).unwrap_or_default();
    node.table.get(state).index_of(number)
}

/// Returns whether a resource panicked at an entry that no snapshot covers yet. If the server restarted with
/// fixed code, it would replay that entry without the panic, and its state would diverge (M5).
fn has_panic_in_log(node: &mut Node, state: HasState) -> bool {
    let panicked = last_panic(node, state);
    node.raft
        .as_ref()
        .is_some_and(|raft| raft.snapshot_index() < panicked && panicked <= raft.applied_index())
}

/// If a log entry made a resource panic, discards the log up to and including that entry as soon as a
/// snapshot covers it (M5).
///
/// A follower that was down may come back with fixed code, and would then apply the entry differently.
/// Discarding the entry ensures that the follower gets the snapshot instead. Servers that already have the
/// entry keep their own state.
fn release_panic(node: &mut Node, state: HasState) {
    let panicked = last_panic(node, state);
    if panicked > Index::ZERO
        && let Some(raft) = &mut node.raft
    {
        raft.release_through(panicked);
    }
}

/// Tells storage to discard the entries that neither this server nor any follower needs.
pub(crate) fn compact(node: &mut Node) {
    if let Some(through) = node.raft.as_ref().map(atomix_raft::Raft::compactable_index) {
        node.push(Output::Compact(through));
    }
}
