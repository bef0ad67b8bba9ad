//! The file that makes versions before 0.1.3 refuse the directory (M13).

use atomix_protocol::{WriteBatch, mark};
use atomix_storage::StorageError;

use crate::Disk;
use crate::disk::{failed, failed_or_full};
use crate::names::VERSION_MARK;

/// Creates the file before the first data that these versions would misread.
pub(crate) struct VersionMark {
    /// Whether the file is durable.
    pub(crate) exists: bool,
}

impl VersionMark {
    /// Prepares the directory for a batch.
    pub(crate) fn before_batch(
        &mut self,
        disk: &mut dyn Disk,
        batch: &WriteBatch,
    ) -> Result<(), StorageError> {
        if !self.exists && mark::is_in_batch(batch) { self.create(disk) } else { Ok(()) }
    }

    /// Prepares the directory for the snapshot that begins with `head`.
    pub(crate) fn before_snapshot(&mut self, disk: &mut dyn Disk, head: &[u8]) -> Result<(), StorageError> {
        if !self.exists && mark::is_in_snapshot(head) { self.create(disk) } else { Ok(()) }
    }

    fn create(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        disk.allocate(VERSION_MARK, 0).map_err(failed_or_full("create", VERSION_MARK))?;
        disk.sync(VERSION_MARK).map_err(failed("sync", VERSION_MARK))?;
        disk.sync_dir().map_err(failed("sync", "the data directory"))?;
        self.exists = true;
        Ok(())
    }
}
