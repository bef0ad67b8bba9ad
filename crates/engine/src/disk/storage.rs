//! What a server recovered from its disk at startup, and what it has learned about the disk since then.

use std::collections::VecDeque;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::sizes::Space;
use atomix_protocol::{Configuration, Entry, HardState, Identity, Index, WriteBatch};
use atomix_raft::OlderEntries;

use crate::disk::repair::Repair;
use crate::disk::scrub::Scrub;

/// Limits the memory for applied entries that no follower needs. They may use up to the log's memory limit
/// divided by this number.
///
/// By default, that equals the amount that can be in flight to one follower, so a new leader can send those
/// entries without reading them from its disk.
pub(crate) const KEPT_SHARE: u64 = 8;

/// The data that a server recovered from its disk at startup.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The identity of the data directory, or `None` if the directory is new.
    pub identity: Option<Identity>,
    /// The term and vote.
    pub hard_state: HardState,
    /// The cluster configuration that was last written to storage. The log may contain a newer one.
    pub configuration: Option<Configuration>,
    /// If entries may have been lost, the index up to which the log must be repaired before the server votes.
    ///
    /// The value is [`REACH_UNKNOWN`](atomix_protocol::durable::REACH_UNKNOWN) if the disk doesn't show how
    /// many entries were lost.
    pub repair_until: Option<Index>,
    /// The newest published snapshot.
    pub snapshot: Option<SnapshotMeta>,
    /// The first entries after the snapshot, which are left on the disk until it is time to apply them.
    pub older: OlderEntries,
    /// The entries that follow `older`. Invariant: this isn't empty unless `older` is empty too.
    pub entries: Vec<Entry>,
    /// Descriptions of any corruption that was found, for operators.
    pub damage: Vec<String>,
    /// Whether the data may have been restored from an older copy since a server last used it.
    pub may_be_a_copy: bool,
}

/// Collects the entries that a storage backend recovers, keeping only the newest ones in memory.
#[derive(Debug, Default)]
pub struct RecoveredLog {
    older: OlderEntries,
    newest: VecDeque<Entry>,
    bytes: u64,
    max_bytes: u64,
}

impl RecoveredLog {
    /// Creates an empty log that keeps as many entries in memory as a running server with this memory limit
    /// would.
    #[must_use]
    pub fn new(log_memory_bytes: u64) -> Self {
        RecoveredLog { max_bytes: log_memory_bytes / KEPT_SHARE, ..RecoveredLog::default() }
    }

    /// Appends the next recovered entry.
    pub fn push(&mut self, entry: Entry) {
        self.bytes += entry.weight();
        while let Some(oldest) = self.newest.pop_front_if(|_| self.bytes > self.max_bytes) {
            self.bytes -= oldest.weight();
            self.older.push(oldest);
        }
        self.newest.push_back(entry);
    }

    /// Returns the values for [`Recovered::older`] and [`Recovered::entries`].
    #[must_use]
    pub fn finish(self) -> (OlderEntries, Vec<Entry>) {
        (self.older, self.newest.into())
    }
}

/// The condition of this server's disk.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    /// Descriptions of the corruption that was found at startup.
    pub(crate) damage: Vec<String>,
    /// The corruption that was found after startup, and its repair.
    pub(crate) repair: Repair,
    pub(crate) scrub: Scrub,
    /// Whether only the reserved space is left.
    pub(crate) full: bool,
    /// The disk usage that storage last reported.
    pub(crate) space: Option<Space>,
    /// Whether the log has run short of disk space since the last snapshot that was taken to free space (D9).
    pub(crate) needs_snapshot: bool,
    pub(crate) taken: Taken,
    /// A batch that didn't fit on the disk and must be retried. This is used only before Raft starts, because
    /// Raft retries its own writes.
    pub(crate) unwritten: Option<WriteBatch>,
}

/// How much of a full disk's reserved space clients have used (D9).
#[derive(Debug, Default)]
pub(crate) struct Taken {
    /// The bytes used by new sessions and their first commands.
    pub(crate) by_newcomers: u64,
    /// The bytes used by skips and by all other commands.
    pub(crate) by_commands: u64,
    /// The last log index at the time when the budget for commands ran out.
    pub(crate) used_up_at: Option<Index>,
}

impl Disk {
    pub(crate) fn new(recovered: &Recovered) -> Self {
        Disk { damage: recovered.damage.clone(), ..Disk::default() }
    }
}
