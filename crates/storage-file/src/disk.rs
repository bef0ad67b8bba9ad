//! The [`Disk`] trait: a flat directory of named files, which is all that the storage needs.

use std::io;

use atomix_storage::StorageError;

use crate::names;

/// One flat directory of files. [`FolderDisk`](crate::FolderDisk) is the real one. The simulator has its own,
/// which can drop unsynced data in a simulated crash.
///
/// Names are plain file names. All calls are synchronous. The storage repeats no call after an error. A
/// handle from [`Disk::fork`] may be used on another thread at the same time.
pub trait Disk: Send {
    /// Returns whether the files may have been restored from an older copy since a process last used them.
    fn may_be_a_copy(&mut self) -> bool {
        false
    }

    /// Returns names and lengths of all files, in any order.
    ///
    /// # Errors
    /// The error of the operating system.
    fn list(&mut self) -> io::Result<Vec<(String, u64)>>;

    /// Returns the free bytes of the volume, and its size. With `None`, the default, the storage keeps no
    /// space for snapshots.
    fn free_and_total_bytes(&mut self) -> Option<(u64, u64)> {
        None
    }

    /// Creates a file of `length` zeros, and replaces an existing one. The file has its space, so that later
    /// syncs need no more. The log waits for this call, so it should not write many zeros itself. Content and name are durable only after `sync` and `sync_dir`.
    ///
    /// # Errors
    /// The error of the operating system.
    fn allocate(&mut self, name: &str, length: u64) -> io::Result<()>;

    /// Creates a file of `length` zeros for which space is reserved. The zeros need not be written yet, so
    /// the first writes to the file may be slow. Otherwise like [`Disk::allocate`], which is the default
    /// implementation.
    ///
    /// # Errors
    /// The error of the operating system.
    fn set_aside(&mut self, name: &str, length: u64) -> io::Result<()> {
        self.allocate(name, length)
    }

    /// Cuts a file to `length` bytes, and frees the space of the rest. The length is durable only after `sync`.
    /// The default does nothing. Then a volume that other files have filled has no space for a snapshot.
    ///
    /// # Errors
    /// The error of the operating system.
    fn shorten(&mut self, name: &str, length: u64) -> io::Result<()> {
        let _ = (name, length);
        Ok(())
    }

    /// Announces a later call of `allocate` with the same arguments. A disk may create the file in the
    /// background, so that `allocate` returns at once. After a crash that file may be complete, partial or
    /// missing.
    fn prepare(&mut self, name: &str, length: u64) {
        let _ = (name, length);
    }

    /// Reads at most `buffer.len()` bytes at `offset`. Reads fewer only at the end of the file.
    ///
    /// # Errors
    /// The error of the operating system; `NotFound` if the file does not exist.
    fn read_at(&mut self, name: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Like [`Disk::read_at`], which is the default implementation, but reads from the device. A cached copy
    /// would hide a bad sector.
    ///
    /// # Errors
    /// The error of the operating system; `NotFound` if the file does not exist.
    fn read_uncached(&mut self, name: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_at(name, offset, buffer)
    }

    /// Writes all parts in order, starting at `offset`, in one system call where possible. Extends the file
    /// if necessary. The bytes are durable only after `sync`.
    ///
    /// # Errors
    /// The error of the operating system; `NotFound` if the file does not exist.
    fn write_at(&mut self, name: &str, offset: u64, parts: &[&[u8]]) -> io::Result<()>;

    /// Makes the content of a file durable (`fdatasync`).
    ///
    /// # Errors
    /// The error of the operating system. Then no byte written since the last successful sync can be trusted.
    /// `NotFound` if the file is no longer in the directory.
    fn sync(&mut self, name: &str) -> io::Result<()>;

    /// Makes names durable: created, renamed and removed files.
    ///
    /// # Errors
    /// The error of the operating system.
    fn sync_dir(&mut self) -> io::Result<()>;

    /// Renames a file, and replaces an existing `to`.
    ///
    /// # Errors
    /// The error of the operating system.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// The error of the operating system; `NotFound` if the file does not exist.
    fn remove(&mut self, name: &str) -> io::Result<()>;

    /// Opens another handle to the same directory, for another thread.
    ///
    /// # Errors
    /// The error of the operating system.
    fn fork(&self) -> io::Result<Box<dyn Disk>>;
}

/// Gives a name a new file of at least `length` bytes that begins with `content`, durably. A crash leaves the
/// old file or the new one. Overwriting would not do: the system may have to read a bad sector for that.
///
/// # Errors
/// [`StorageError::Full`] if there is no space; then the old file stays. Otherwise the device refused.
pub(crate) fn replace(
    disk: &mut dyn Disk,
    name: &str,
    length: u64,
    content: &[u8],
) -> Result<(), StorageError> {
    let new = names::REPLACEMENT;
    disk.allocate(new, length.max(content.len() as u64)).map_err(failed_or_full("create", new))?;
    disk.write_at(new, 0, &[content]).map_err(failed_or_full("write", new))?;
    disk.sync(new).map_err(failed("sync", new))?;
    disk.rename(new, name).map_err(failed("rename to", name))?;
    disk.sync_dir().map_err(failed("sync", "the data directory"))
}

/// Removes a file, unless it is lost already.
///
/// # Errors
/// If the device refused.
pub(crate) fn remove(disk: &mut dyn Disk, name: &str) -> Result<(), StorageError> {
    match disk.remove(name) {
        Err(error) if is_missing(&error) => Ok(()),
        removed => removed.map_err(failed("remove", name)),
    }
}

/// Whether an operation has failed because its file is not in the directory.
pub(crate) fn is_missing(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

/// Whether a write into a file of `length` bytes has failed because the file is gone, or because it was cut
/// short and has no space to grow again. The device itself has refused nothing then.
pub(crate) fn is_lost(disk: &mut dyn Disk, name: &str, length: u64, error: &io::Error) -> bool {
    let is_short = |files: Vec<(String, u64)>| files.iter().any(|file| file.0 == name && file.1 < length);
    is_missing(error) || (is_full(error) && disk.list().is_ok_and(is_short))
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Turns an I/O error into a message that names the operation and the file.
pub(crate) fn failed(what: &str, name: &str) -> impl FnOnce(io::Error) -> StorageError {
    move |error| StorageError::Failed(format!("can't {what} {name}: {error}"))
}

/// Like [`failed`], for operations that change nothing on a full disk. Their caller may retry when there
/// is space.
pub(crate) fn failed_or_full(what: &str, name: &str) -> impl FnOnce(io::Error) -> StorageError {
    move |error| {
        if is_full(&error) {
            StorageError::Full(format!("can't {what} {name}: {error}"))
        } else {
            failed(what, name)(error)
        }
    }
}
