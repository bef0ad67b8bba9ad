//! Snapshots that give disk space back: after the state has shrunk, and when space is tight.
//!
//! A usual snapshot leaves the one before it on the disk, with its log. A *reclaiming* one replaces all that.
//! Storage first begins a new segment, so that the snapshot covers the earlier ones completely.

use core::time::Duration;

use atomix_protocol::{Index, LocalTime};

use super::compact;
use crate::admission::sizes;
use crate::disk::storage::Taken;
use crate::node::Node;
use crate::output::{Output, SpaceTask};

/// How long the state must stay smaller. A queue that fills and drains needs no snapshot each time.
const SHRUNK_FOR: Duration = Duration::from_secs(3);
/// Minimum pause after a reclaiming snapshot, before the lack of space makes another one due.
const PAUSE: Duration = Duration::from_secs(1);
/// Maximum wait for the entries of the ended segment. They may be committed only after there is space.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The state has shrunk when it has lost this share of its largest size.
const SHRUNK_SHARE: u64 = 4;
/// The loss must also reach this share of the log size that makes a snapshot due.
const SHRUNK_LOG_SHARE: u64 = 16;
/// Share of either that is worth a snapshot when space is tight.
const TIGHT_SHARE: u64 = 64;
/// Storage keeps this share more than the estimate free. So it needs no news of each command.
const MARGIN_SHARE: u64 = 32;

/// What decides on reclaiming snapshots (D9).
#[derive(Debug, Default)]
pub(super) struct Reclaiming {
    /// Largest size of the state since the last reclaiming snapshot began.
    peak: u64,
    shrunk_since: Option<LocalTime>,
    stage: Stage,
    pause_until: LocalTime,
    /// Size of the state when the last snapshot began.
    state_at_begin: u64,
    /// Bytes of the newest snapshot beside those of the resources, such as sessions and their events.
    other_bytes: u64,
    /// The bytes that storage was last told to keep free.
    kept_free: Option<u64>,
    /// The index through which the log was compacted, while a follower holds the rest back.
    compacted: Option<Index>,
    /// Until when a backup may still read a snapshot.
    read_until: LocalTime,
    /// Whether the removal of earlier snapshots waits for a backup.
    is_deferred: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// The segment has ended. The snapshot waits until its last entry is applied.
    Applying { last: Index, until: LocalTime },
    /// The snapshot is being written. If that fails, the earlier peak counts again.
    Writing { peak: u64 },
}

impl Reclaiming {
    /// Follows the size of the state, and tells storage how much space the next snapshot needs.
    pub(super) fn observe(&mut self, node: &mut Node) {
        let state = sizes::state_bytes(node);
        self.peak = self.peak.max(state);
        self.shrunk_since = self.has_shrunk(node).then(|| self.shrunk_since.unwrap_or(node.now));
        // A storage that has never reported its space has no use for the rest.
        if node.disk.space.is_some() {
            let needed = sizes::projected_bytes(node) + self.other_bytes;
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

    /// A backup reads a snapshot, and may go on until this time.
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

    /// Returns whether a snapshot is due for the sake of space.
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
        // Half of the headroom is still left, so commands go on while the snapshot is written.
        let least = node.options.snapshot_log_bytes / TIGHT_SHARE;
        let runs_out = space.is_tight && log_bytes > space.headroom.max(least);
        // On a volume that other files have filled, each attempt would take the last free bytes. For a
        // small snapshot, storage takes space from the log.
        let state = sizes::state_bytes(node);
        let may_fit = space.free >= state / 2 || state <= least;
        has_shrunk || (may_fit && (runs_out || node.disk.needs_snapshot))
    }

    /// Returns whether a snapshot may end the transfer of the newest one, which has `size` bytes. A follower
    /// without space for that one would otherwise keep the leader from writing a smaller one.
    pub(super) fn may_end_transfer(&self, node: &Node, size: u64) -> bool {
        self.shrunk_since.is_some() && (node.disk.full || sizes::state_bytes(node) <= size / 2)
    }

    fn is_needed(&self, node: &Node) -> bool {
        let lacks_space =
            node.disk.space.is_some_and(|space| space.is_tight || node.disk.full || node.disk.needs_snapshot);
        self.shrunk_since.is_some() || lacks_space
    }

    /// Prepares a snapshot that is due. Returns whether it may begin now.
    pub(super) fn prepare(&mut self, node: &mut Node) -> bool {
        let Some(raft) = &node.raft else { return false };
        let applied = raft.applied_index();
        if matches!(self.stage, Stage::Idle) && self.is_needed(node) {
            self.stage = Stage::Applying { last: raft.last().index, until: node.now + APPLY_TIMEOUT };
            node.push(Output::Space(SpaceTask::PrepareReclaim));
        }
        !matches!(self.stage, Stage::Applying { last, until } if applied < last && node.now < until)
    }

    /// An own snapshot begins.
    pub(super) fn on_begun(&mut self, node: &mut Node) {
        self.state_at_begin = sizes::state_bytes(node);
        if matches!(self.stage, Stage::Applying { .. }) {
            self.stage = Stage::Writing { peak: self.peak };
            node.disk.needs_snapshot = false;
            self.peak = self.state_at_begin;
            self.shrunk_since = None;
        }
    }

    /// The own snapshot will not be published.
    pub(super) fn on_given_up(&mut self, node: &mut Node) {
        if let Stage::Writing { peak } = core::mem::take(&mut self.stage) {
            self.peak = self.peak.max(peak);
            node.disk.needs_snapshot |= node.disk.full;
        }
    }

    /// An own snapshot of `size` bytes is published.
    pub(super) fn on_published(&mut self, node: &mut Node, size: u64) {
        self.other_bytes = size.saturating_sub(self.state_at_begin);
        if let Stage::Writing { peak } = core::mem::take(&mut self.stage) {
            self.pause_until = node.now + PAUSE;
            if node.disk.space.is_some() {
                node.disk.taken = Taken::default();
            }
            self.reclaim(node);
            // Until now the log in memory, or the copy for an earlier snapshot, may have kept the deleted data.
            if peak.saturating_sub(self.state_at_begin) > peak / SHRUNK_SHARE {
                node.push(Output::ReleaseMemory);
            }
        }
    }

    /// The state is now that of a snapshot of `size` bytes: the one found at the start, or a received one.
    pub(super) fn on_restored(&mut self, node: &mut Node, size: u64) {
        let state = sizes::state_bytes(node);
        self.on_given_up(node);
        self.other_bytes = size.saturating_sub(state);
        self.observe(node);
        if self.is_needed(node) {
            self.peak = state;
            self.shrunk_since = None;
            self.reclaim(node);
        }
    }

    /// Has storage remove all that the newest snapshot replaces, once no backup reads it.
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

    /// Returns the times at which a snapshot may become due, or may begin.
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
