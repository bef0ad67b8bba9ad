//! Snapshots: those of this server's own state, and those received from a leader.

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{EntryId, Index, LocalTime};
use bytes::Bytes;

use crate::engine::Engine;
use crate::output::{Notice, Output, StopReason};
use crate::restore::{Restored, Restoring, Retired};

/// On a full disk a snapshot is due when the log has grown by this share of the usual limit.
const FULL_SHARE: u64 = 8;

/// The snapshot that is being taken or installed. One at a time.
#[derive(Debug, Default)]
enum Work {
    #[default]
    Nothing,
    /// The own state is being written.
    Taking(EntryId),
    /// An own snapshot is being published. Chunks of a received one wait until that is done.
    Publishing(SnapshotMeta),
    /// A received snapshot is being published.
    Installing(SnapshotMeta),
    /// A received snapshot is published, and is being read into a state.
    Loading(SnapshotMeta),
}

/// Snapshots of this server.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    work: Work,
    /// Chunks that wait for a publication. Consensus limits their number.
    held: Vec<Output>,
    /// The newest published snapshot. The next one is due when the log has outgrown its size.
    pub(crate) newest: Option<SnapshotMeta>,
    /// The index that a client's backup has to reach, and until when that request counts.
    pub(crate) wanted: Option<(Index, LocalTime)>,
    /// If the state could not be written, the log size at which the next attempt is due. Otherwise zero.
    failed: u64,
    /// Whether acknowledgements were logged for the snapshot that is due.
    folded: bool,
}

impl Engine {
    /// Starts a snapshot if the log since the last one has outgrown that one. On a full disk it is due sooner, and the size of
    /// the state does not count, since only a shorter log makes room.
    pub(crate) fn begin_snapshot(&mut self, now: LocalTime) {
        let has_panic = self.has_panic_in_log();
        let Some(raft) = &self.raft else { return };
        let limit = self.options.snapshot_log_bytes;
        let size = self.snapshots.newest.as_ref().map_or(0, |meta| meta.size);
        let limit = if self.disk.full { limit / FULL_SHARE } else { limit.max(size) };
        let (newest, applied) = (raft.snapshot_index(), raft.applied_index());
        let replaces = self.needs_snapshot_to_replace(newest, applied);
        let wanted = |(index, until): (Index, LocalTime)| now < until && newest < index && index <= applied;
        let is_wanted = self.snapshots.wanted.is_some_and(wanted);
        let due = raft.bytes_since_snapshot() > limit || has_panic || replaces || is_wanted;
        let due = due && raft.bytes_since_snapshot() >= self.snapshots.failed;
        if !due || !raft.may_take_snapshot() || !matches!(self.snapshots.work, Work::Nothing) {
            return;
        }
        let first = !core::mem::replace(&mut self.snapshots.folded, true);
        // Logging acknowledgements first could block the snapshot for ever. It may need room that only the snapshot makes, or the
        // commit of a follower that waits for this snapshot.
        if !self.disk.full && !replaces && self.fold_before_snapshot(now, first) {
            return;
        }
        self.snapshots.folded = false;
        let Some(raft) = &self.raft else { return };
        let meta = raft.snapshot_point();
        assert!(
            meta.last.index == self.table.applied().0,
            "server {} term {} index {}: the snapshot would not be of the applied state",
            raft.server(),
            raft.term(),
            meta.last.index,
        );
        self.snapshots.work = Work::Taking(meta.last);
        let source = self.table.snapshot(self.machine.as_ref());
        self.push(Output::TakeSnapshot(meta, source));
    }

    /// Returns whether the code of a resource has panicked at an entry that no snapshot covers. After a restart, a corrected
    /// program would apply that entry without a panic, and its state would differ.
    fn has_panic_in_log(&mut self) -> bool {
        let panicked = self.machine.traced().map(|traced| traced.last_panic()).unwrap_or_default();
        self.raft
            .as_ref()
            .is_some_and(|raft| raft.snapshot_index() < panicked && panicked <= raft.applied_index())
    }

    /// Returns whether a snapshot is due after a panic. This server should not be shut down before it is published.
    #[must_use]
    pub fn owes_snapshot(&mut self) -> bool {
        self.has_panic_in_log() && self.can_be_written() && !self.disk.full
    }

    /// The own state is written.
    pub(crate) fn on_snapshot_taken(&mut self, meta: SnapshotMeta) {
        if matches!(self.snapshots.work, Work::Taking(last) if last == meta.last) {
            self.push(Output::Publish(meta.clone()));
            self.snapshots.work = Work::Publishing(meta);
        }
    }

    /// The own state can't be written. The log keeps all entries meanwhile, so nothing is lost.
    pub(crate) fn on_snapshot_not_taken(&mut self, last: EntryId) {
        if matches!(self.snapshots.work, Work::Taking(taking) if taking == last) {
            self.snapshots.work = Work::Nothing;
            let grown = self.raft.as_ref().map_or(0, atomix_raft::Raft::bytes_since_snapshot);
            self.snapshots.failed = (2 * grown).max(self.options.snapshot_log_bytes);
        }
    }

    /// Returns whether the state could be written at the last attempt.
    pub(crate) fn can_be_written(&self) -> bool {
        self.snapshots.failed == 0
    }

    /// Writes a chunk of the leader's snapshot. An own snapshot that is being written is abandoned for it.
    pub(crate) fn write_chunk(&mut self, meta: SnapshotMeta, offset: u64, data: Bytes, done: bool) {
        let chunk = Output::WriteChunk { meta, offset, data, done };
        match self.snapshots.work {
            Work::Publishing(_) => {
                self.snapshots.held.push(chunk);
                return;
            }
            Work::Taking(_) => {
                self.stats.snapshots_abandoned += 1;
                self.snapshots.work = Work::Nothing;
            }
            Work::Nothing | Work::Installing(_) | Work::Loading(_) => {}
        }
        self.push(chunk);
    }

    /// Publishes a received snapshot that is complete and verified.
    pub(crate) fn install(&mut self, meta: SnapshotMeta) {
        self.push(Output::Publish(meta.clone()));
        self.snapshots.work = Work::Installing(meta);
    }

    /// A snapshot is durably published.
    pub(crate) fn on_published(&mut self, now: LocalTime, last: EntryId) {
        match core::mem::take(&mut self.snapshots.work) {
            Work::Publishing(meta) if meta.last == last => {
                self.snapshots.newest = Some(meta.clone());
                self.snapshots.failed = 0;
                self.counters.snapshots_taken += 1;
                self.notice(Notice::SnapshotTaken(last.index));
                self.consensus(now, atomix_raft::Input::SnapshotPublished { meta });
                self.compact();
                for chunk in core::mem::take(&mut self.snapshots.held) {
                    self.push(chunk);
                }
            }
            Work::Installing(meta) if meta.last == last => {
                self.push(match self.machine.fresh() {
                    Some(machine) => Output::Restore(meta.clone(), Restoring(machine)),
                    None => Output::LoadSnapshot(meta.clone()),
                });
                self.snapshots.work = Work::Loading(meta);
            }
            other => self.snapshots.work = other,
        }
    }

    /// Restores the state machine from a received snapshot. It is one that can't be created a second time, so it is restored in place.
    pub(crate) fn on_snapshot_loaded(&mut self, now: LocalTime, last: EntryId, bytes: &Bytes) {
        if !self.is_loading(last) {
            return;
        }
        if let Err(error) = self.table.restore(bytes, self.machine.as_mut()) {
            return self.stop(StopReason::Restore(error.to_string()));
        }
        self.on_replaced(now, last);
    }

    /// Replaces the state by the one that was read from a received snapshot.
    pub(crate) fn on_restored(&mut self, now: LocalTime, last: EntryId, restored: Restored) {
        if !self.is_loading(last) {
            return;
        }
        match restored.0 {
            Ok((sessions, machine)) => {
                let machine = core::mem::replace(&mut self.machine, machine);
                let sessions = self.table.replace(sessions);
                self.push(Output::Retire(Retired(sessions, machine)));
                self.on_replaced(now, last);
            }
            Err(error) => self.stop(StopReason::Restore(error.to_string())),
        }
    }

    fn is_loading(&self, last: EntryId) -> bool {
        matches!(&self.snapshots.work, Work::Loading(meta) if meta.last == last)
    }

    fn on_replaced(&mut self, now: LocalTime, last: EntryId) {
        if let Work::Loading(meta) = core::mem::take(&mut self.snapshots.work) {
            self.snapshots.newest = Some(meta);
        }
        self.counters.snapshots_installed += 1;
        self.stats.restored_index = last.index;
        self.agreement.restart(last.index);
        self.agreement.next = Some(now);
        self.notice(Notice::SnapshotInstalled(last.index));
        self.consensus(now, atomix_raft::Input::Installed { last });
        self.compact();
        self.serve_reads();
    }

    /// Lets storage drop the entries that neither this server nor a follower needs.
    pub(crate) fn compact(&mut self) {
        if let Some(through) = self.raft.as_ref().map(atomix_raft::Raft::compactable_index) {
            self.push(Output::Compact(through));
        }
    }
}
