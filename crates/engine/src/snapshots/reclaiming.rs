//! Decides when to take snapshots that free disk space, after the state shrinks or when the disk is nearly
//! full (D9).
//!
//! A normal snapshot leaves the previous snapshot and its log on the disk. A *reclaiming* snapshot replaces
//! those too. Storage first starts a new log segment, so that the snapshot can cover all earlier segments
//! completely.
//!
//! Under steady writes, a data directory with two snapshots and their log can reach about five times the size
//! of a snapshot. Storage always keeps space for the next snapshot, so the largest state that fits is a
//! little less than half of the volume. After a reclaiming snapshot there is no older one to fall back on, so
//! the leader has to repair it if it becomes corrupt.

use core::time::Duration;

use atomix_protocol::{Index, LocalTime};

use super::compact;
use crate::admission::sizes;
use crate::disk::storage::Taken;
use crate::node::Node;
use crate::node::lending::HasState;
use crate::output::{Output, SpaceTask};

/// How long the state must remain smaller before space is reclaimed, so that a queue that keeps filling and
/// draining doesn't cause a snapshot each time.
const SHRUNK_FOR: Duration = Duration::from_secs(3);
/// The minimum pause between two snapshots that are taken to free disk space.
const PAUSE: Duration = Duration::from_secs(1);
/// The maximum wait for the entries in the old segments to be applied. The wait must be limited, because
/// those entries may not commit until the snapshot frees space.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The state has shrunk if its size dropped by more than its peak size divided by this number.
const SHRUNK_SHARE: u64 = 4;
/// For the state to count as shrunk, its size must also have dropped by more than `snapshot_log_bytes`
/// divided by this number.
const SHRUNK_LOG_SHARE: u64 = 16;
/// Determines how much space a snapshot must free to be worth taking when the disk is running out of space.
///
/// On a nearly full disk, the log must be larger than `snapshot_log_bytes` divided by this number. On a full
/// disk, the state counts as shrunk once it has lost that many bytes, or the same fraction of its peak size
/// if that is less.
const TIGHT_SHARE: u64 = 64;
/// Storage keeps a margin free on top of the next snapshot's estimated size, so that it doesn't need a new
/// estimate after every command. The margin is that size divided by this number, plus a small fixed amount.
const MARGIN_SHARE: u64 = 32;

/// The state that determines when a reclaiming snapshot is due, and the progress of the current one (D9).
#[derive(Debug, Default)]
pub(super) struct Reclaiming {
    /// The largest size of the state since the last reclaiming snapshot started.
    peak: u64,
    shrunk_since: Option<LocalTime>,
    stage: Stage,
    pause_until: LocalTime,
    /// The size of the state when the last snapshot started.
    state_at_begin: u64,
    /// The bytes in the newest snapshot that don't belong to resources, such as sessions and their events.
    other_bytes: u64,
    /// The number of bytes that storage was last told to keep free.
    kept_free: Option<u64>,
    /// The index up to which the log was compacted, if a follower kept it from being compacted all the way to
    /// the snapshot.
    compacted: Option<Index>,
    /// The time until which older snapshots are kept, because a backup may still be reading one.
    read_until: LocalTime,
    /// Whether the deletion of older snapshots was postponed for a backup.
    is_deferred: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// Storage was told to start a new segment. The snapshot waits until `last` is applied, but no longer
    /// than `until`.
    Applying { last: Index, until: LocalTime },
    /// The snapshot is being written. `peak` is the previous peak size, which is restored if the snapshot
    /// fails.
    Writing { peak: u64 },
}

impl Reclaiming {
    /// Tracks the size of the state, tells storage how much space the next snapshot needs, and resumes any
    /// postponed deletion.
    pub(super) fn observe(&mut self, node: &mut Node, state: HasState) {
        self.peak = self.peak.max(sizes::state_bytes(node));
        self.shrunk_since = self.has_shrunk(node).then(|| self.shrunk_since.unwrap_or(node.now));
        // A storage backend that doesn't report its space has no use for the estimate.
        if node.disk.space.is_some() {
            let needed = sizes::projected_bytes(node, state) + self.other_bytes;
            let margin = needed / MARGIN_SHARE + node.options.snapshot_log_bytes / (8 * MARGIN_SHARE);
            if self.kept_free.is_none_or(|kept| kept < needed || kept > needed + 2 * margin) {
                self.kept_free = Some(needed + margin);
                node.push(Output::Space(SpaceTask::KeepFree(needed + margin)));
            }
        }
        let may_compact = self.compacted.is_some()
            && self.compacted < node.raft.as_ref().map(|raft| raft.compactable_index());
        if may_compact || self.is_deferred {
            self.reclaim(node);
        }
    }

    /// Keeps older snapshots until the given time, because a backup is reading one.
    pub(super) fn on_read(&mut self, until: LocalTime) {
        self.read_until = until;
    }

    fn waits_for_backup(&self, node: &Node) -> bool {
        node.now < self.read_until && !node.disk.full
    }

    fn has_shrunk(&self, node: &Node) -> bool {
        let freed = self.peak.saturating_sub(sizes::state_bytes(node));
        let limit = node.options.snapshot_log_bytes;
        if node.disk.full {
            freed > self.peak.min(limit) / TIGHT_SHARE
        } else {
            freed > (self.peak / SHRUNK_SHARE).max(limit / SHRUNK_LOG_SHARE)
        }
    }

    /// Returns whether a snapshot is due in order to free space.
    pub(super) fn is_due(&self, node: &Node, log_bytes: u64) -> bool {
        if matches!(self.stage, Stage::Applying { .. }) {
            return true;
        }
        if log_bytes == 0 || node.now < self.pause_until || self.waits_for_backup(node) {
            return false;
        }
        let has_shrunk =
            self.shrunk_since.is_some_and(|since| node.disk.full || since + SHRUNK_FOR <= node.now);
        let Some(space) = node.disk.space else { return has_shrunk };
        // Start once the log has used half of the headroom, so that commands can use the other half while the
        // snapshot is written.
        let least = node.options.snapshot_log_bytes / TIGHT_SHARE;
        let runs_out = space.is_tight && log_bytes > space.headroom.max(least);
        // Don't try a snapshot that clearly won't fit, for example because other files have filled the
        // volume. Each attempt would use up the last free bytes. A small snapshot is always worth trying,
        // because storage can take the space for it from the log.
        let state = sizes::state_bytes(node);
        let may_fit = space.free >= state / 2 || state <= least;
        has_shrunk || (may_fit && (runs_out || node.disk.needs_snapshot))
    }

    /// Returns whether a new snapshot may cancel sending the current one, of `size` bytes, to a follower.
    /// Without this, a follower that has no space for the current snapshot would keep the leader from writing
    /// a smaller one.
    pub(super) fn may_end_transfer(&self, node: &Node, size: u64) -> bool {
        self.shrunk_since.is_some() && (node.disk.full || sizes::state_bytes(node) <= size / 2)
    }

    fn is_needed(&self, node: &Node) -> bool {
        let lacks_space =
            node.disk.space.is_some_and(|space| space.is_tight || node.disk.full || node.disk.needs_snapshot);
        self.shrunk_since.is_some() || lacks_space
    }

    /// Starts a new log segment if the snapshot that is due should be a reclaiming one. Returns whether the
    /// snapshot may start now.
    pub(super) fn prepare(&mut self, node: &mut Node) -> bool {
        let Some(raft) = &node.raft else { return false };
        let applied = raft.applied_index();
        if matches!(self.stage, Stage::Idle) && self.is_needed(node) {
            self.stage = Stage::Applying { last: raft.last().index, until: node.now + APPLY_TIMEOUT };
            node.push(Output::Space(SpaceTask::PrepareReclaim));
        }
        !matches!(self.stage, Stage::Applying { last, until } if applied < last && node.now < until)
    }

    /// Records that a local snapshot started.
    pub(super) fn on_begun(&mut self, node: &mut Node) {
        self.state_at_begin = sizes::state_bytes(node);
        if matches!(self.stage, Stage::Applying { .. }) {
            self.stage = Stage::Writing { peak: self.peak };
            node.disk.needs_snapshot = false;
            self.peak = self.state_at_begin;
            self.shrunk_since = None;
        }
    }

    /// Records that the local snapshot failed or was abandoned.
    pub(super) fn on_given_up(&mut self, node: &mut Node) {
        if let Stage::Writing { peak } = core::mem::take(&mut self.stage) {
            self.peak = self.peak.max(peak);
            node.disk.needs_snapshot |= node.disk.full;
        }
    }

    /// Records that a local snapshot of `size` bytes was published. If it was a reclaiming one, deletes the
    /// files that it replaces.
    pub(super) fn on_published(&mut self, node: &mut Node, size: u64) {
        self.other_bytes = size.saturating_sub(self.state_at_begin);
        if let Stage::Writing { peak } = core::mem::take(&mut self.stage) {
            self.pause_until = node.now + PAUSE;
            if node.disk.space.is_some() {
                node.disk.taken = Taken::default();
            }
            self.reclaim(node);
            // Return memory to the operating system if the state shrank. Until now, the in-memory log or the
            // state captured for an earlier snapshot may have kept the deleted data alive.
            if peak.saturating_sub(self.state_at_begin) > peak / SHRUNK_SHARE {
                node.push(Output::ReleaseMemory);
            }
        }
    }

    /// Records that the state was restored from a snapshot of `size` bytes, either at startup or from the
    /// leader.
    pub(super) fn on_restored(&mut self, node: &mut Node, state: HasState, size: u64) {
        let state_bytes = sizes::state_bytes(node);
        self.on_given_up(node);
        self.other_bytes = size.saturating_sub(state_bytes);
        self.observe(node, state);
        if self.is_needed(node) {
            self.peak = state_bytes;
            self.shrunk_since = None;
            self.reclaim(node);
        }
    }

    /// Tells storage to delete everything that the newest snapshot replaces, or postpones that while a backup
    /// may still need it.
    fn reclaim(&mut self, node: &mut Node) {
        self.is_deferred = self.waits_for_backup(node);
        if self.is_deferred {
            return;
        }
        let Some(raft) = &mut node.raft else { return };
        raft.release_snapshotted();
        self.compacted = Some(raft.compactable_index()).filter(|through| *through < raft.snapshot_index());
        compact(node);
        node.push(Output::Space(SpaceTask::Reclaim));
    }

    /// Returns the times at which a snapshot may become due or be allowed to start.
    pub(super) fn deadlines(&self) -> [Option<LocalTime>; 4] {
        let until = match self.stage {
            Stage::Applying { until, .. } => Some(until),
            Stage::Idle | Stage::Writing { .. } => None,
        };
        [
            self.shrunk_since.map(|since| since + SHRUNK_FOR),
            Some(self.pause_until),
            Some(self.read_until),
            until,
        ]
    }
}
