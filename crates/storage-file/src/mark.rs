//! The sync mark, a small file that records how far the log was synced. Without it, recovery couldn't
//! distinguish a corrupt last batch from one that a crash interrupted.

use atomix_storage::StorageError;

use crate::disk::{failed, failed_or_full, is_lost, is_missing, replace};
use crate::format::{HEADER, MARK_BYTES, Mark};
use crate::spares::Spares;
use crate::{Disk, names};

const LENGTH: usize = MARK_BYTES as usize;

/// Maintains the sync mark's file.
#[derive(Debug)]
pub(crate) struct MarkFile {
    /// The file's length, or zero if the file doesn't exist.
    length: u64,
    /// The reason that the file had to be replaced, kept until it is reported to the server.
    pub(crate) corruption: Option<String>,
}

impl MarkFile {
    /// Creates the writer, given the length of the file that recovery found, if any.
    pub(crate) fn resume(length: Option<u64>) -> MarkFile {
        MarkFile { length: length.unwrap_or(0), corruption: None }
    }

    /// Returns whether the file was created and has its full length.
    pub(crate) fn exists(&self) -> bool {
        self.length >= MARK_BYTES
    }

    /// Creates the file at its full length if necessary, so that writing a mark never needs more space. If
    /// the disk is full, deletes the spare segment and then the reserve to make space.
    ///
    /// # Errors
    /// Returns [`StorageError::Full`] if there still isn't enough space.
    pub(crate) fn ensure(&mut self, disk: &mut dyn Disk, spares: &mut Spares) -> Result<(), StorageError> {
        loop {
            match self.extend(disk) {
                Err(StorageError::Full(_)) if spares.free_space(disk)? => {}
                result => return result,
            }
        }
    }

    fn extend(&mut self, disk: &mut dyn Disk) -> Result<(), StorageError> {
        if (1..MARK_BYTES).contains(&self.length) {
            // A crash interrupted the file's creation. Extend the file, keeping any marks that it contains.
            match disk.write_at(names::MARK, self.length, &[&[0; LENGTH][self.length as usize..]]) {
                Err(error) if is_missing(&error) => {
                    self.corruption = Some(format!("{}: {error}", names::MARK));
                    self.length = 0;
                }
                extended => extended.map_err(failed_or_full("extend", names::MARK))?,
            }
        }
        if self.length == 0 {
            disk.allocate(names::MARK, MARK_BYTES).map_err(failed_or_full("create", names::MARK))?;
        }
        self.length = self.length.max(MARK_BYTES);
        Ok(())
    }

    /// Writes a mark without syncing it. Replaces the file if it was lost.
    pub(crate) fn write(&mut self, disk: &mut dyn Disk, mark: Mark) -> Result<(), StorageError> {
        match disk.write_at(names::MARK, mark.slot(), &[&mark.encode()]) {
            Err(error) if is_lost(disk, names::MARK, MARK_BYTES, &error) => {
                match self.replace_after(disk, Some(mark), &error) {
                    // The batch is already durable, so don't fail it. The next batch will have to wait until
                    // there is space to recreate the file.
                    Err(StorageError::Full(_)) => {
                        self.length = 0;
                        Ok(())
                    }
                    replaced => replaced,
                }
            }
            written => written.map_err(failed("write", names::MARK)),
        }
    }

    /// Tests the disk by rewriting and syncing the file's current contents. Returns `false` if the file
    /// doesn't exist yet.
    ///
    /// A sync without a write might never reach the device, and rewriting the same bytes can't tear anything.
    /// If the file is unreadable or missing, it is replaced with one that contains `synced`.
    ///
    /// # Errors
    /// Returns [`StorageError::Full`] if the write needs space that isn't available.
    pub(crate) fn rewrite(
        &mut self,
        disk: &mut dyn Disk,
        synced: Option<Mark>,
    ) -> Result<bool, StorageError> {
        if !self.exists() {
            return Ok(false);
        }
        let mut bytes = [0; LENGTH];
        let read = match disk.read_at(names::MARK, 0, &mut bytes) {
            Ok(read) => read,
            Err(error) => return self.replace_after(disk, synced, &error).map(|()| true),
        };
        disk.write_at(names::MARK, 0, &[&bytes[..read]]).map_err(failed_or_full("write", names::MARK))?;
        match disk.sync(names::MARK) {
            Err(error) if is_missing(&error) => self.replace_after(disk, synced, &error)?,
            result => result.map_err(failed_or_full("sync", names::MARK))?,
        }
        Ok(true)
    }

    /// Replaces the file with one that contains `synced`, unless the whole file can be read from the device.
    ///
    /// # Errors
    /// Returns [`StorageError::Full`] if there is no space.
    pub(crate) fn repair(&self, disk: &mut dyn Disk, synced: Option<Mark>) -> Result<(), StorageError> {
        if !self.exists() || matches!(disk.read_uncached(names::MARK, 0, &mut [0; LENGTH]), Ok(LENGTH)) {
            return Ok(());
        }
        replace(disk, names::MARK, MARK_BYTES, &content(synced))
    }

    fn replace_after(
        &mut self,
        disk: &mut dyn Disk,
        synced: Option<Mark>,
        error: &std::io::Error,
    ) -> Result<(), StorageError> {
        self.corruption = Some(format!("{}: {error}", names::MARK));
        replace(disk, names::MARK, MARK_BYTES, &content(synced))
    }
}

/// Returns the contents of a mark file that holds only `mark`.
fn content(mark: Option<Mark>) -> [u8; LENGTH] {
    let mut bytes = [0; LENGTH];
    if let Some(mark) = mark {
        bytes[mark.slot() as usize..][..HEADER].copy_from_slice(&mark.encode());
    }
    bytes
}
