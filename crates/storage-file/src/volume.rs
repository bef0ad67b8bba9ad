//! Measures the volume's free space, and calculates how much of it the log may use.

use crate::{Disk, names};

/// Limits the safety margin that `Volume::allowance` keeps free to the volume's size divided by this number.
const SLACK_SHARE: u64 = 16;

/// A measurement of the volume's space, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Volume {
    pub(crate) free: u64,
    pub(crate) total: u64,
    /// The total length of the files in the data directory, or `None` if they couldn't be listed.
    pub(crate) used: Option<u64>,
    /// Length of the snapshot that is being written.
    unpublished: u64,
}

impl Volume {
    /// Measures the volume. Returns `None` if the disk doesn't report its free space.
    pub(crate) fn of(disk: &mut dyn Disk) -> Option<Volume> {
        let (free, total) = disk.free_and_total_bytes()?;
        // Listing can fail if the process is out of file descriptors, or if another thread deletes a file at
        // the same time.
        let files = disk.list().ok();
        let unpublished = files.iter().flatten().find(|(name, _)| name == names::UNPUBLISHED);
        Some(Volume {
            free,
            total,
            unpublished: unpublished.map_or(0, |(_, length)| *length),
            used: files.map(|files| files.iter().map(|(_, length)| length).sum()),
        })
    }

    /// Returns the free space that would remain after writing a snapshot of this size. The space that an
    /// unpublished snapshot already occupies counts as available.
    pub(crate) fn left_after_snapshot(&self, snapshot: u64) -> u64 {
        self.free.saturating_add(self.unpublished).saturating_sub(snapshot)
    }

    /// Returns how much space the log may use while leaving enough for the next snapshot. Up to `slack` more
    /// bytes are held back for commands that are in flight when the disk fills up.
    pub(crate) fn allowance(&self, snapshot: u64, slack: u64) -> u64 {
        self.left_after_snapshot(snapshot).saturating_sub(slack.min(self.total / SLACK_SHARE))
    }
}
