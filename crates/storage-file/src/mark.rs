//! The file that records how far the log was synced. Without it, a corrupt last batch would look like a write
//! that a crash has torn.

use atomix_storage::StorageError;

use crate::disk::{failed, failed_or_full, is_lost, is_missing, replace};
use crate::format::{HEADER, MARK_BYTES, Mark};
use crate::spares::Spares;
use crate::{Disk, names};

const LENGTH: usize = MARK_BYTES as usize;

/// The writer of the mark.
#[derive(Debug)]
pub(crate) struct MarkFile {
    /// Length of the file; zero if it does not exist.
    length: u64,
    /// Why the file had to be replaced, until the server has learned of it.
    pub(crate) corruption: Option<String>,
}

impl MarkFile {
    /// Continues with the file that recovery found, if there is one.
    pub(crate) fn resume(length: Option<u64>) -> MarkFile {
        MarkFile { length: length.unwrap_or(0), corruption: None }
    }

    /// Whether the file was created with its full length.
    pub(crate) fn exists(&self) -> bool {
        self.length >= MARK_BYTES
    }

    /// Creates the file with its full length, so that later marks need no space. On a full disk it takes the
    /// space of spare files.
    ///
    /// # Errors
    /// [`StorageError::Full`] if there is no space.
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
            // A crash came before the file had its full length. Marks that it already contains are kept.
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

    /// Writes a mark without a sync.
    ///
    /// # Errors
    /// If the device refused.
    pub(crate) fn write(&mut self, disk: &mut dyn Disk, mark: Mark) -> Result<(), StorageError> {
        match disk.write_at(names::MARK, mark.slot(), &[&mark.encode()]) {
            Err(error) if is_lost(disk, names::MARK, MARK_BYTES, &error) => {
                match self.replace_after(disk, Some(mark), &error) {
                    // The batch is durable already. The next one waits until there is space for the file.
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

    /// Writes the bytes of the file again, and syncs them. A sync alone may never reach the device. The same
    /// bytes can't tear anything. Returns false if there is no file yet. An unreadable file is replaced by one
    /// with the mark `synced`.
    ///
    /// # Errors
    /// [`StorageError::Full`] if the file system needs space to overwrite. Otherwise the device refused.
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

    /// Replaces the file by one with the mark `synced`, if the device can't return all of it.
    ///
    /// # Errors
    /// [`StorageError::Full`] if there is no space. Otherwise the device refused.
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

/// Returns the bytes of a file with at most one mark.
fn content(mark: Option<Mark>) -> [u8; LENGTH] {
    let mut bytes = [0; LENGTH];
    if let Some(mark) = mark {
        bytes[mark.slot() as usize..][..HEADER].copy_from_slice(&mark.encode());
    }
    bytes
}
