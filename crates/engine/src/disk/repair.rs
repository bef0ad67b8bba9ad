//! Repair of corruption that a running server finds in its own files.
//!
//! The server has lost nothing: its memory has the applied state, and all entries after it. So it goes on
//! leading, following and voting. Storage begins a new segment, a snapshot covers the earlier ones, and
//! storage then removes all earlier files. If the process ends before that, its next start finds the corruption,
//! and the server withholds its vote as after any other loss. A server that still replays its log lacks the entries
//! that it can't read, so it stops.

use core::time::Duration;
use std::collections::VecDeque;

use atomix_protocol::status::Status;
use atomix_protocol::{EntryId, Index, LinkId, LocalTime, ServerId};
use atomix_raft::Raft;

use crate::node::Node;
use crate::output::{Notice, Output};

/// Maximum wait for the entries of the corrupt files before the first snapshot. Their commit may need a
/// follower that waits for this snapshot.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum pause between the starts of two repairs in a row.
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// Passes of the scrub without corruption that end a row of repairs. The first one follows a repair at once, and
/// says little about the disk.
const CLEAN_PASSES: u32 = 2;
/// Repairs in a row from which the disk counts as unreliable.
const UNRELIABLE: u32 = 3;
/// Pause between two attempts to hand over the leadership. Commands wait during each.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(30);
/// Maximum number of descriptions of corruption in the status.
const DESCRIPTIONS: usize = 8;

/// What a server was reading when it met corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// Entries for a follower.
    Entries {
        /// The follower.
        to: ServerId,
        /// The first index of the request.
        from: Index,
    },
    /// A chunk of a snapshot for a follower.
    Chunk {
        /// The follower.
        to: ServerId,
        /// The last entry of the snapshot.
        last: EntryId,
        /// Where the chunk begins.
        offset: u64,
    },
    /// A part of a snapshot for a backup.
    Backup {
        /// The link of the client.
        link: LinkId,
        /// The last entry of the snapshot.
        last: EntryId,
        /// Where the part begins.
        offset: u64,
    },
    /// The received snapshot with this last entry, to restore the state from it.
    Received(EntryId),
    /// A step of the scrub.
    Scrub,
    /// Nothing: the storage has noticed the corruption by itself.
    Nothing,
}

impl Output {
    /// Returns what this output reads from the storage. If that fails, the driver reports
    /// [`Input::Corrupt`](crate::Input::Corrupt).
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

/// The corruption that was found since the start, and how far its repair has come (D11).
#[derive(Debug, Default)]
pub(crate) struct Repair {
    stage: Stage,
    /// The latest descriptions, the oldest first.
    pub(crate) damage: VecDeque<String>,
    /// Last index of the latest snapshot of a repair. No follower needs what is stored before it.
    covered: Index,
    /// Repairs that have begun since the disk was last found sound.
    in_a_row: u32,
    /// Passes of the scrub since the last corruption.
    clean_passes: u32,
    /// Earliest start of the next repair.
    pause_until: LocalTime,
    /// Whether the last snapshot of this repair could not be written.
    lacks_snapshot: bool,
    /// Earliest time of the next attempt to hand over.
    hand_over_at: LocalTime,
    pub(crate) found: u64,
    pub(crate) finished: u64,
}

/// `through` is the last entry that may be in a corrupt file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// Corruption is known, and the repair waits for its start.
    Due,
    /// The first snapshot waits until `through` is applied, at most until this time.
    Applying { through: Index, until: LocalTime },
    /// A snapshot is being written, or is due again because that has failed.
    Writing { through: Index },
    /// A snapshot serves the followers, but ends before `through`. The next one waits for that entry.
    Uncovered { through: Index },
    /// Storage removes the corrupt files.
    Removing,
}

impl Repair {
    pub(crate) fn is_pending(&self) -> bool {
        self.stage != Stage::Idle
    }

    /// Returns whether the newest snapshot is from before the corruption, and so may be corrupted itself.
    pub(crate) fn distrusts_snapshot(&self) -> bool {
        matches!(self.stage, Stage::Due | Stage::Applying { .. } | Stage::Writing { .. })
    }

    /// Returns whether the disk may not have a sound snapshot soon.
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

    /// An own snapshot begins, for whatever reason.
    pub(crate) fn on_snapshot_begun(&mut self) {
        if let Stage::Applying { through, .. } | Stage::Uncovered { through } = self.stage {
            self.stage = Stage::Writing { through };
        }
    }

    /// An own snapshot has found no space, or the state can't be encoded.
    pub(crate) fn on_snapshot_failed(&mut self) {
        self.lacks_snapshot = self.is_pending();
    }

    /// Ends the pause between two repairs. After a shutdown, the state is no longer in memory.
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

    /// Counts one more repair in a row, and returns the pause that must follow its start. The pause begins at
    /// `unit` and doubles, so a disk that corrupts all it gets is not kept busy.
    pub(crate) fn back_off(&mut self, unit: Duration) -> Duration {
        let pause = unit.saturating_mul(2u32.saturating_pow(self.in_a_row)).min(MAX_PAUSE);
        self.in_a_row = self.in_a_row.saturating_add(1);
        pause
    }

    /// Returns whether this corruption is beyond what the present or the last repair replaces.
    fn is_new(&self, reading: Reading) -> bool {
        let is_needed = match reading {
            Reading::Entries { from, .. } => from > self.covered,
            Reading::Chunk { last, .. } | Reading::Backup { last, .. } => last.index >= self.covered,
            Reading::Received(_) => true,
            // Both find new corruption again after the repair.
            Reading::Scrub | Reading::Nothing => !self.is_pending(),
        };
        is_needed && !self.distrusts_snapshot()
    }

    /// Returns the part of the status's notice about corrupt files.
    pub(crate) fn notice(&self) -> Option<String> {
        let progress = match self.stage {
            Stage::Idle => return None,
            _ if self.lacks_snapshot => {
                "the snapshot that would replace them can't be written: free some space, but never by \
                 deleting files in the data directory"
                    .into()
            }
            _ if self.in_a_row >= UNRELIABLE => {
                format!(
                    "the server has started {} repairs in a row: check the disk and its free space",
                    self.in_a_row
                )
            }
            Stage::Uncovered { .. } => {
                "the server will replace them with a snapshot once their entries are committed".into()
            }
            _ => "the server is replacing them with a snapshot".into(),
        };
        Some(format!("{}, so do not restart this server: {progress}", Status::FILES_DAMAGED))
    }
}

/// Returns whether a snapshot through `index` covers all entries through `through` that are still in the log.
fn covers(raft: &Raft, index: Index, through: Index) -> bool {
    index >= through.min(raft.last().index)
}

/// Records corruption. The caller answers the read that has met it.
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

/// Lets another voter lead, because this leader's disk can't serve a follower. That voter must have all
/// committed entries, or it would need this disk too.
fn hand_over(node: &mut Node) {
    let repair = &mut node.disk.repair;
    let Some(raft) = node.raft.as_mut().filter(|_| repair.hand_over_at <= node.now) else { return };
    let current = raft.matches().filter(|(_, index)| *index >= raft.commit_index());
    let current: Vec<ServerId> = current.map(|(server, _)| server).collect();
    if current.into_iter().any(|server| raft.transfer(node.now, Some(server)).is_ok()) {
        repair.hand_over_at = node.now + HAND_OVER_PAUSE;
    }
}

/// Begins a repair that is due. A log that a leader is still repairing must stay as it is until then.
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

/// An own snapshot through `index` is published.
pub(crate) fn on_published(node: &mut Node, index: Index) {
    let repair = &mut node.disk.repair;
    repair.lacks_snapshot = false;
    let (Stage::Writing { through }, Some(raft)) = (repair.stage, &node.raft) else { return };
    repair.covered = index;
    if covers(raft, index, through) {
        // A follower that still needs these entries gets the snapshot.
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

/// Storage has removed the files from before the repair, unless some had to stay.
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

/// Returns the counters of scrub and repair.
pub(crate) fn counters(node: &Node) -> [(&'static str, u64); 4] {
    [
        ("damage_found_total", node.disk.repair.found),
        ("damage_repaired_total", node.disk.repair.finished),
        ("scrub_passes_total", node.disk.scrub.passes),
        ("scrubbed_bytes_total", node.disk.scrub.bytes),
    ]
}
