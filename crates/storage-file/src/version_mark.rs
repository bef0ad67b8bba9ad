//! The file that makes versions before 0.1.3 refuse the directory (M13).

use std::{io, mem};

use atomix_protocol::{Entry, Index, WriteBatch, mark};
use atomix_storage::StorageError;

use crate::Disk;
use crate::disk::{failed, failed_or_full};
use crate::names::VERSION_MARK;

/// Creates the file before the first data that these versions would misread, and removes it with the last.
#[derive(Default)]
pub(crate) struct VersionMark {
    /// Whether the file is durable.
    exists: bool,
    /// The first entry of the log that is the mark.
    entry: Option<Index>,
    /// Whether a snapshot has the mark. Then it is committed.
    is_in_snapshot: bool,
}

impl VersionMark {
    /// Notes an entry of the log.
    pub(crate) fn note(&mut self, entry: &Entry) {
        if self.entry.is_none() && mark::is_entry(entry) {
            self.entry = Some(entry.id.index);
        }
    }

    /// Ends a recovery, which has noted all entries, and found a snapshot that begins with `head`. An operator may
    /// have moved the file away, and a crash may have prevented its removal.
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
            // The corrupt data may have had the mark.
            return if is_corrupt { Ok(()) } else { self.remove(disk) };
        }
        match self.create(disk) {
            // The next snapshot retries.
            Err(StorageError::Full(_)) => Ok(()),
            created => created,
        }
    }

    /// Prepares the directory for a batch.
    pub(crate) fn before_batch(
        &mut self,
        disk: &mut dyn Disk,
        batch: &WriteBatch,
    ) -> Result<(), StorageError> {
        if mark::is_in_batch(batch) { self.create(disk) } else { Ok(()) }
    }

    /// Follows a durable batch. If it has replaced an uncommitted mark, the server can go back again.
    pub(crate) fn after_batch(
        &mut self,
        disk: &mut dyn Disk,
        batch: &WriteBatch,
        snapshot: Index,
    ) -> Result<(), StorageError> {
        // A snapshot without the mark has replaced the entries through its index.
        let is_replaced = |entry: &mut Index| {
            batch.truncate_after.is_some_and(|id| id.index < *entry || *entry <= snapshot)
        };
        let replaced = self.entry.take_if(is_replaced);
        batch.entries.iter().for_each(|entry| self.note(entry));
        if replaced.is_some() && !self.is_needed() { self.remove(disk) } else { Ok(()) }
    }

    /// Prepares the directory for the snapshot that begins with `head`.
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
