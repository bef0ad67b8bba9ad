//! The space of the volume, and the part of it that the log may take.

use crate::{Disk, names};

/// The slack beside the next snapshot is at most this share of the volume.
const SLACK_SHARE: u64 = 16;

/// The volume at one moment, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Volume {
    pub(crate) free: u64,
    pub(crate) total: u64,
    /// Length of all files in the data directory. `None` if they could not be listed.
    pub(crate) used: Option<u64>,
    /// Length of the snapshot that is being written.
    unpublished: u64,
}

impl Volume {
    /// Returns `None` if the disk can't tell its free space.
    pub(crate) fn of(disk: &mut dyn Disk) -> Option<Volume> {
        let (free, total) = disk.free_and_total_bytes()?;
        // The list fails without a free file descriptor, and if another thread removes a file meanwhile.
        let files = disk.list().ok();
        let unpublished = files.iter().flatten().find(|(name, _)| name == names::UNPUBLISHED);
        Some(Volume {
            free,
            total,
            unpublished: unpublished.map_or(0, |(_, length)| *length),
            used: files.map(|files| files.iter().map(|(_, length)| length).sum()),
        })
    }

    /// Returns the bytes that remain beside the next snapshot.
    pub(crate) fn left_after_snapshot(&self, snapshot: u64) -> u64 {
        self.free.saturating_add(self.unpublished).saturating_sub(snapshot)
    }

    /// Returns the bytes that the log may take beside the next snapshot. Some slack remains for the commands
    /// that are on their way when the disk becomes full.
    pub(crate) fn allowance(&self, snapshot: u64, slack: u64) -> u64 {
        self.left_after_snapshot(snapshot).saturating_sub(slack.min(self.total / SLACK_SHARE))
    }
}
