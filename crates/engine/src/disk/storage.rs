//! This server's own disk: what was found there at the start, and what is known of it since.

use std::collections::VecDeque;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::sizes::Space;
use atomix_protocol::{Configuration, Entry, HardState, Identity, Index, LocalTime, WriteBatch};
use atomix_raft::OlderEntries;

use crate::disk::repair::Repair;
use crate::disk::scrub::Scrub;

/// Entries that no follower lacks may fill this share of the log's memory. By default that is as much as can
/// be in flight to a follower. So a new leader sends them without a read from its disk.
pub(crate) const KEPT_SHARE: u64 = 8;

/// What a server found on its disk.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// `None` on a fresh directory.
    pub identity: Option<Identity>,
    /// Term and vote.
    pub hard_state: HardState,
    /// The configuration in use.
    pub configuration: Option<Configuration>,
    /// If entries may be lost, the index through which the log must be repaired before the server votes. It
    /// is [`REACH_UNKNOWN`](atomix_protocol::durable::REACH_UNKNOWN) if the disk does not show how many are
    /// lost.
    pub repair_until: Option<Index>,
    /// The newest published snapshot.
    pub snapshot: Option<SnapshotMeta>,
    /// The first entries after it, which stay on the disk until they are applied.
    pub older: OlderEntries,
    /// The entries after those. Invariant: not empty if there are older ones.
    pub entries: Vec<Entry>,
    /// Descriptions of corruption, for operators. Empty if there is none.
    pub damage: Vec<String>,
    /// Whether the disk may have been restored from an older copy since a process last used it.
    pub may_be_a_copy: bool,
}

/// Takes the entries that a storage recovers, and keeps only the newest ones in memory.
#[derive(Debug, Default)]
pub struct RecoveredLog {
    older: OlderEntries,
    newest: VecDeque<Entry>,
    bytes: u64,
    max_bytes: u64,
}

impl RecoveredLog {
    /// Keeps as many entries as a running server with this bound on its log's memory.
    #[must_use]
    pub fn new(log_memory_bytes: u64) -> Self {
        RecoveredLog { max_bytes: log_memory_bytes / KEPT_SHARE, ..RecoveredLog::default() }
    }

    /// Adds the next entry.
    pub fn push(&mut self, entry: Entry) {
        self.bytes += entry.weight();
        while let Some(oldest) = self.newest.pop_front_if(|_| self.bytes > self.max_bytes) {
            self.bytes -= oldest.weight();
            self.older.push(oldest);
        }
        self.newest.push_back(entry);
    }

    /// Returns [`Recovered::older`] and [`Recovered::entries`].
    #[must_use]
    pub fn finish(self) -> (OlderEntries, Vec<Entry>) {
        (self.older, self.newest.into())
    }
}

/// What is known of the disk.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    /// Corruption found at the start.
    pub(crate) damage: Vec<String>,
    /// Corruption found since, and its repair.
    pub(crate) repair: Repair,
    pub(crate) scrub: Scrub,
    /// Set if the disk may have been restored from a copy before this process started.
    pub(crate) restored: Option<RestoredDisk>,
    /// Whether only the reserve is left.
    pub(crate) full: bool,
    /// The space, as the storage has last reported it.
    pub(crate) space: Option<Space>,
    /// Whether the log has run out of space since the last snapshot that gave space back.
    pub(crate) needs_snapshot: bool,
    /// What clients have used of the reserve.
    pub(crate) taken: Taken,
    /// A batch that found no space. Only before there is consensus, which repeats its own writes.
    pub(crate) unwritten: Option<WriteBatch>,
}

/// What clients have used of a full disk's reserve.
#[derive(Debug, Default)]
pub(crate) struct Taken {
    /// Bytes of new sessions and their first commands.
    pub(crate) by_newcomers: u64,
    /// Bytes of all other commands, and of skips.
    pub(crate) by_commands: u64,
    /// The end of the log when the budget of commands ran out.
    pub(crate) used_up_at: Option<Index>,
}

/// A disk that may have been restored from a copy.
#[derive(Debug)]
pub(crate) struct RestoredDisk {
    /// Start of this process. The restore was complete by then.
    pub(crate) began: LocalTime,
    /// Last entry of the copy.
    pub(crate) last: Index,
    /// When all sessions of the lost history have expired. `None` until this server has applied the whole
    /// copy.
    pub(crate) settled_at: Option<LocalTime>,
}

impl Disk {
    pub(crate) fn new(recovered: &Recovered, now: LocalTime) -> Self {
        let snapshot = recovered.snapshot.as_ref().map(|meta| meta.last.index);
        let last = recovered.entries.last().map(|entry| entry.id.index).or(snapshot).unwrap_or_default();
        let restored = RestoredDisk { began: now, last, settled_at: None };
        let restored = (recovered.may_be_a_copy && last > Index::ZERO).then_some(restored);
        Disk { damage: recovered.damage.clone(), restored, ..Disk::default() }
    }
}
