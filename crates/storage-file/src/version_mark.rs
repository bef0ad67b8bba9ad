//! Maintains the empty file that keeps versions before 0.1.3 from starting in the data directory (M13).
//!
//! The file must exist whenever the log or a snapshot contains the *version mark*, which is the first feature
//! that an upgrade from those versions enables. It is unrelated to the sync mark.

use std::{io, mem};

use atomix_protocol::{Entry, Index, WriteBatch, mark};
use atomix_storage::StorageError;

use crate::Disk;
use crate::disk::{failed, failed_or_full};
use crate::names::VERSION_MARK;

/// Manages the file that locks out versions before 0.1.3. The file is created before the version mark is
/// stored, and removed if the mark is overwritten.
#[derive(Default)]
pub(crate) struct VersionMark {
    /// Whether the file durably exists.
    exists: bool,
    /// The index of the first log entry that enables the version mark, which locks out servers older than
    /// 0.1.3.
    entry: Option<Index>,
    /// Whether a snapshot contains the version mark, which means that the mark is committed.
    is_in_snapshot: bool,
}

impl VersionMark {
    /// Remembers the entry's index if it is the first one that enables the version mark.
    pub(crate) fn note(&mut self, entry: &Entry) {
        if self.entry.is_none() && mark::is_entry(entry) {
            self.entry = Some(entry.id.index);
        }
    }

    /// Creates or removes the file at the end of recovery, so that it matches the data. An operator may have
    /// deleted the file, or a crash may have prevented its removal.
    ///
    /// All recovered entries must have been passed to `note`. `head` is the start of the newest valid
    /// snapshot.
    pub(crate) fn resume(
        &mut self,
        disk: &mut dyn Disk,
        exists: bool,
        head: &[u8],
        is_corrupt: bool,
    ) -> Result<(), StorageError> {
        self.exists = exists;
        self.is_in_snapshot = mark::is_in_snapshot(head);
        if !self.is_needed() {
            // Keep the file if any data is corrupt, because that data may have contained the mark.
            return if is_corrupt { Ok(()) } else { self.remove(disk) };
        }
        match self.create(disk) {
            // Publishing the next snapshot will try again to create the file.
            Err(StorageError::Full(_)) => Ok(()),
            created => created,
        }
    }

    /// Creates the file if the batch that is about to be written contains the version mark.
    pub(crate) fn before_batch(
        &mut self,
        disk: &mut dyn Disk,
        batch: &WriteBatch,
    ) -> Result<(), StorageError> {
        if mark::is_in_batch(batch) { self.create(disk) } else { Ok(()) }
    }

    /// Tracks a batch that is now durable. If the batch overwrote an uncommitted version mark, removes the
    /// file so that the server can be rolled back again.
    pub(crate) fn after_batch(
        &mut self,
        disk: &mut dyn Disk,
        batch: &WriteBatch,
        snapshot: Index,
    ) -> Result<(), StorageError> {
        // Forget the version mark's log entry if this batch truncates the log to before that entry. Also
        // forget it after any other truncation if the snapshot covers the entry. In that case,
        // `is_in_snapshot` determines whether the file is still needed.
        let is_replaced = |entry: &mut Index| {
            batch.truncate_after.is_some_and(|id| id.index < *entry || *entry <= snapshot)
        };
        let replaced = self.entry.take_if(is_replaced);
        batch.entries.iter().for_each(|entry| self.note(entry));
        if replaced.is_some() && !self.is_needed() { self.remove(disk) } else { Ok(()) }
    }

    /// Creates the file if the snapshot that is about to be published contains the version mark. `head`
    /// contains the snapshot's first bytes.
    pub(crate) fn before_snapshot(&mut self, disk: &mut dyn Disk, head: &[u8]) -> Result<(), StorageError> {
        if mark::is_in_snapshot(head) {
            self.create(disk)?;
            self.is_in_snapshot = true;
        }
        Ok(())
    }

    fn is_needed(&self) -> bool {
        self.is_in_snapshot || self.entry.is_some()
    }

    fn remove(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        match mem::take(&mut self.exists).then(|| disk.remove(VERSION_MARK)) {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                Err(failed("remove", VERSION_MARK)(error))
            }
            _ => Ok(()),
        }
    }

    fn create(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        if self.exists {
            return Ok(());
        }
        disk.allocate(VERSION_MARK, 0).map_err(failed_or_full("create", VERSION_MARK))?;
        disk.sync(VERSION_MARK).map_err(failed("sync", VERSION_MARK))?;
        disk.sync_dir().map_err(failed("sync", "the data directory"))?;
        self.exists = true;
        Ok(())
    }
}
