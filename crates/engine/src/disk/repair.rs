//! Repairs corruption that a running server finds in its own files (D11).
//!
//! Nothing is lost at that point, because the applied state and all later entries are in memory. The server
//! therefore keeps leading, following and voting while it replaces its files. Storage starts a new log
//! segment, the server takes a snapshot that covers the older segments, and storage then removes the older
//! files.
//!
//! If the process exits before the repair is complete, the next start finds the corruption, and the server
//! withholds its vote as it does after any other loss (D4). A server that is still replaying its log doesn't
//! have the unreadable entries in memory, so it stops instead.

use core::time::Duration;
use std::collections::VecDeque;

use atomix_protocol::status::Status;
use atomix_protocol::{EntryId, Index, LinkId, LocalTime, ServerId};
use atomix_raft::Raft;

use crate::node::Node;
use crate::output::{Notice, Output};

/// How long a repair waits for the entries in the old files to be applied before it takes its first snapshot.
/// The wait is limited, because committing those entries may depend on a follower that is itself waiting for
/// the snapshot.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum pause between the starts of two consecutive repairs.
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// The number of clean scrub passes that reset the count of consecutive repairs. One isn't enough, because
/// the first pass runs right after a repair and says little about the disk.
const CLEAN_PASSES: u32 = 2;
/// The disk is considered unreliable after this many consecutive repairs.
const UNRELIABLE: u32 = 3;
/// The pause between attempts to transfer leadership. Commands have to wait during each attempt.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(30);
/// The maximum number of corruption descriptions in the status.
const DESCRIPTIONS: usize = 8;

/// What a server was reading when it found corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// Entries for a follower.
    Entries {
        /// The follower.
        to: ServerId,
        /// The first index that was requested.
        from: Index,
    },
    /// A chunk of a snapshot for a follower.
    Chunk {
        /// The follower.
        to: ServerId,
        /// The last entry of the snapshot.
        last: EntryId,
        /// The offset of the chunk in the snapshot.
        offset: u64,
    },
    /// A part of a snapshot for a backup.
    Backup {
        /// The connection of the client that requested the backup.
        link: LinkId,
        /// The last entry of the snapshot.
        last: EntryId,
        /// The offset of the part in the snapshot.
        offset: u64,
    },
    /// A snapshot that was received from the leader and was being loaded, identified by its last entry.
    Received(EntryId),
    /// A step of the scrub.
    Scrub,
    /// No read was involved, because the storage noticed the corruption itself.
    Nothing,
}

impl Output {
    /// Returns what this output reads from storage, if anything. If that read fails, the driver passes the
    /// value back in [`Input::Corrupt`](crate::Input::Corrupt).
    #[must_use]
    pub fn reading(&self) -> Option<Reading> {
        Some(match *self {
            Output::Fetch { to, from, .. } => Reading::Entries { to, from },
            Output::ReadChunk { to, ref meta, offset, .. } => Reading::Chunk { to, last: meta.last, offset },
            Output::ReadBackup { link, last, offset, .. } => Reading::Backup { link, last, offset },
            Output::LoadSnapshot(ref meta) | Output::Restore(ref meta, _) => Reading::Received(meta.last),
            Output::Scrub(_) => Reading::Scrub,
            _ => return None,
        })
    }
}

/// Tracks the corruption that was found since startup, and the progress of its repair (D11).
#[derive(Debug, Default)]
pub(crate) struct Repair {
    stage: Stage,
    /// Descriptions of the most recently found corruption, oldest first.
    pub(crate) damage: VecDeque<String>,
    /// The last index of the latest snapshot that was taken for a repair. Followers can get that snapshot
    /// instead of any older data.
    covered: Index,
    /// The number of repairs that started since the disk last proved healthy.
    in_a_row: u32,
    /// The number of scrub passes that completed since corruption was last found.
    clean_passes: u32,
    /// The earliest time at which the next repair may start.
    pause_until: LocalTime,
    /// Whether the last attempt to write a snapshot for this repair failed.
    lacks_snapshot: bool,
    /// The earliest time for the next attempt to transfer leadership.
    hand_over_at: LocalTime,
    pub(crate) found: u64,
    pub(crate) finished: u64,
}

/// The steps of a repair. `through` is the last log index that may be in a corrupt file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// Corruption was found, but the repair hasn't started yet.
    Due,
    /// The repair is waiting for entry `through` to be applied before it takes its first snapshot. It stops
    /// waiting at `until`.
    Applying { through: Index, until: LocalTime },
    /// A snapshot is being written, or has to be retried because writing it failed.
    Writing { through: Index },
    /// A new snapshot is available for followers, but it doesn't include entry `through`. The repair will
    /// take a second snapshot once that entry is applied.
    Uncovered { through: Index },
    /// Storage is removing the corrupt files.
    Removing,
}

impl Repair {
    pub(crate) fn is_pending(&self) -> bool {
        self.stage != Stage::Idle
    }

    /// Returns whether the newest snapshot was written before the corruption was found, and may therefore be
    /// corrupt itself.
    pub(crate) fn distrusts_snapshot(&self) -> bool {
        matches!(self.stage, Stage::Due | Stage::Applying { .. } | Stage::Writing { .. })
    }

    /// Returns whether an intact snapshot is unlikely to be on the disk soon, because writing it failed or
    /// the disk is unreliable.
    pub(crate) fn is_stalled(&self) -> bool {
        self.distrusts_snapshot() && (self.lacks_snapshot || self.in_a_row >= UNRELIABLE)
    }

    /// Returns whether the repair needs a snapshot now.
    pub(crate) fn needs_snapshot(&self, raft: &Raft, now: LocalTime) -> bool {
        let applied = raft.applied_index();
        let is_due = match self.stage {
            Stage::Applying { through, until } => until <= now || covers(raft, applied, through),
            Stage::Writing { .. } => true,
            Stage::Uncovered { through } => covers(raft, applied, through),
            Stage::Idle | Stage::Due | Stage::Removing => false,
        };
        is_due && applied > Index::ZERO
    }

    /// Records that this server started a snapshot. Any snapshot serves the repair, whatever triggered it.
    pub(crate) fn on_snapshot_begun(&mut self) {
        if let Stage::Applying { through, .. } | Stage::Uncovered { through } = self.stage {
            self.stage = Stage::Writing { through };
        }
    }

    /// Records that a snapshot failed because the disk is full or the state can't be encoded.
    pub(crate) fn on_snapshot_failed(&mut self) {
        self.lacks_snapshot = self.is_pending();
    }

    /// Lets a pending repair start immediately. This is used before a shutdown, because a repair needs the
    /// state that is in memory.
    pub(crate) fn end_pause(&mut self) {
        self.pause_until = LocalTime::ZERO;
    }

    pub(crate) fn on_clean_pass(&mut self) {
        self.clean_passes = self.clean_passes.saturating_add(1);
        if self.clean_passes >= CLEAN_PASSES && !self.is_pending() {
            self.in_a_row = 0;
            self.pause_until = LocalTime::ZERO;
        }
    }

    /// Counts another consecutive repair, and returns how long after its start the next one must wait.
    ///
    /// The pause starts at `unit` and doubles each time, so that a disk that corrupts everything isn't
    /// rewritten constantly.
    pub(crate) fn back_off(&mut self, unit: Duration) -> Duration {
        let pause = unit.saturating_mul(2u32.saturating_pow(self.in_a_row)).min(MAX_PAUSE);
        self.in_a_row = self.in_a_row.saturating_add(1);
        pause
    }

    /// Returns whether this corruption needs a new repair, because the current or last one doesn't replace
    /// the affected data.
    fn is_new(&self, reading: Reading) -> bool {
        let is_needed = match reading {
            Reading::Entries { from, .. } => from > self.covered,
            Reading::Chunk { last, .. } | Reading::Backup { last, .. } => last.index >= self.covered,
            Reading::Received(_) => true,
            // These reports can be ignored during a repair, because any new corruption is found again
            // afterward.
            Reading::Scrub | Reading::Nothing => !self.is_pending(),
        };
        is_needed && !self.distrusts_snapshot()
    }

    /// Returns the status notice about corrupt files, if a repair is pending.
    pub(crate) fn notice(&self) -> Option<String> {
        let progress = match self.stage {
            Stage::Idle => return None,
            _ if self.lacks_snapshot => {
                "the server can't write a snapshot to replace the corrupt files; free some space, but \
                 don't delete any files in the data directory"
                    .into()
            }
            _ if self.in_a_row >= UNRELIABLE => {
                format!(
                    "the server has started {} repairs in a row: check the disk and its free space",
                    self.in_a_row
                )
            }
            Stage::Uncovered { .. } => {
                "the server will replace the corrupt files with a snapshot once their entries are \
                 committed"
                    .into()
            }
            _ => "the server is replacing them with a snapshot".into(),
        };
        Some(format!("{}, so do not restart this server: {progress}", Status::FILES_DAMAGED))
    }
}

/// Returns whether a snapshot at `index` covers every entry up to `through` that is still in the log.
fn covers(raft: &Raft, index: Index, through: Index) -> bool {
    index >= through.min(raft.last().index)
}

/// Records corruption and schedules a repair if necessary. The caller must still complete the read that found
/// the corruption.
pub(crate) fn on_corruption(node: &mut Node, reading: Reading, damage: String) {
    let repair = &mut node.disk.repair;
    if node.raft.is_some() && repair.is_new(reading) {
        repair.stage = Stage::Due;
        repair.clean_passes = 0;
        repair.found += 1;
        repair.damage.retain(|known| *known != damage);
        if repair.damage.len() == DESCRIPTIONS {
            repair.damage.pop_front();
        }
        repair.damage.push_back(damage.clone());
        let repeats = repair.in_a_row;
        node.notice(Notice::FilesCorrupt { damage, repeats });
    }
    if matches!(reading, Reading::Entries { .. } | Reading::Chunk { .. }) && node.disk.repair.is_stalled() {
        hand_over(node);
    }
}

/// Transfers leadership because this server's disk can't provide the data that a follower needs. The
/// successor must have all committed entries, or it would depend on this disk too.
fn hand_over(node: &mut Node) {
    let repair = &mut node.disk.repair;
    let Some(raft) = node.raft.as_mut().filter(|_| repair.hand_over_at <= node.now) else { return };
    let current = raft.matches().filter(|(_, index)| *index >= raft.commit_index());
    let current: Vec<ServerId> = current.map(|(server, _)| server).collect();
    if current.into_iter().any(|server| raft.transfer(node.now, Some(server)).is_ok()) {
        repair.hand_over_at = node.now + HAND_OVER_PAUSE;
    }
}

/// Starts a repair if one is due. While the leader is still repairing this server's log (D4), the files must
/// be left as they are, so the repair waits.
pub(crate) fn on_time(node: &mut Node) {
    let repair = &mut node.disk.repair;
    if repair.stage != Stage::Due || node.now < repair.pause_until {
        return;
    }
    let Some(raft) = node.raft.as_ref().filter(|raft| raft.repair_until().is_none()) else { return };
    let through = raft.last().index;
    repair.pause_until = node.now + repair.back_off(node.options.raft.election_timeout.1);
    repair.stage = Stage::Applying { through, until: node.now + APPLY_TIMEOUT };
    node.push(Output::BeginRepair);
    if through == Index::ZERO {
        remove_files(node);
    }
}

/// Advances the repair after this server published a snapshot of its own that ends at `index`.
pub(crate) fn on_published(node: &mut Node, index: Index) {
    let repair = &mut node.disk.repair;
    repair.lacks_snapshot = false;
    let (Stage::Writing { through }, Some(raft)) = (repair.stage, &node.raft) else { return };
    repair.covered = index;
    if covers(raft, index, through) {
        // A follower that still needs the compacted entries gets the snapshot instead.
        node.push(Output::Compact(index));
        remove_files(node);
    } else {
        repair.stage = Stage::Uncovered { through };
    }
}

fn remove_files(node: &mut Node) {
    node.disk.repair.stage = Stage::Removing;
    node.push(Output::FinishRepair);
}

/// Finishes the repair after storage removed the old files. If some of them couldn't be removed, schedules
/// another repair instead.
pub(crate) fn on_finished(node: &mut Node, is_complete: bool) {
    let repair = &mut node.disk.repair;
    if repair.stage != Stage::Removing {
        return;
    }
    if !is_complete {
        repair.stage = Stage::Due;
        return;
    }
    repair.stage = Stage::Idle;
    repair.finished += 1;
    node.disk.scrub.end_pause(node.now);
    node.notice(Notice::FilesReplaced);
}

pub(crate) fn next_deadline(node: &Node) -> Option<LocalTime> {
    let deadline = match node.disk.repair.stage {
        Stage::Due => node.disk.repair.pause_until,
        Stage::Applying { until, .. } => until,
        _ => return None,
    };
    (deadline > node.now).then_some(deadline)
}

/// Returns the counters for scrubs and repairs.
pub(crate) fn counters(node: &Node) -> [(&'static str, u64); 4] {
    [
        ("damage_found_total", node.disk.repair.found),
        ("damage_repaired_total", node.disk.repair.finished),
        ("scrub_passes_total", node.disk.scrub.passes),
        ("scrubbed_bytes_total", node.disk.scrub.bytes),
    ]
}
