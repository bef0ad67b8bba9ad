//! This server's own disk: what was found there at the start, and what is known of it since.

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::sizes::Space;
use atomix_protocol::{Configuration, Entry, HardState, Identity, Index, LocalTime, WriteBatch};
use bytes::Bytes;

use crate::repair::Repair;
use crate::scrub::Scrub;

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
    /// The newest published snapshot, whole.
    pub snapshot: Option<(SnapshotMeta, Bytes)>,
    /// The entries after it.
    pub entries: Vec<Entry>,
    /// Descriptions of damage, for operators. Empty if there is none.
    pub damage: Vec<String>,
    /// Whether the disk may have been restored from an older copy since a process last used it.
    pub may_be_a_copy: bool,
}

/// What is known of the disk.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    /// Damage found at the start.
    pub(crate) damage: Vec<String>,
    /// Damage found since, and its repair.
    pub(crate) repair: Repair,
    pub(crate) scrub: Scrub,
    /// Set if the disk may have been restored from a copy before this process started.
    pub(crate) restored: Option<RestoredDisk>,
    /// Whether only the reserve is left.
    pub(crate) full: bool,
    /// The space, as the storage has last reported it.
    pub(crate) space: Option<Space>,
    /// Whether the log has run out of room since the last snapshot that gave space back.
    pub(crate) needs_snapshot: bool,
    /// What clients have used of the reserve.
    pub(crate) taken: Taken,
    /// A batch that found no room. Only before there is consensus, which repeats its own writes.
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
        let snapshot = recovered.snapshot.as_ref().map(|(meta, _)| meta.last.index);
        let last = recovered.entries.last().map(|entry| entry.id.index).or(snapshot).unwrap_or_default();
        let restored = RestoredDisk { began: now, last, settled_at: None };
        let restored = (recovered.may_be_a_copy && last > Index::ZERO).then_some(restored);
        Disk { damage: recovered.damage.clone(), restored, ..Disk::default() }
    }
}
