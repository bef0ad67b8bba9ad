//! The [`Disk`] trait: a flat directory of named files, which is all that the storage needs.

use std::io;

use atomix_storage::StorageError;

use crate::names;

/// A flat directory of files, through which the file storage performs all of its I/O.
///
/// [`FolderDisk`](crate::FolderDisk) implements this trait for a real directory. The simulator has its own
/// implementation, which can lose unsynced data in a simulated crash.
///
/// Names are plain file names, and all methods are synchronous. The storage never retries a call after an
/// error. Other threads may concurrently use the handles that [`Disk::fork`] returns.
pub trait Disk: Send {
    /// Returns `true` if the files may have been restored from an older copy since a process last used them.
    ///
    /// The default implementation returns `false`.
    fn may_be_a_copy(&mut self) -> bool {
        false
    }

    /// Stops reporting the copy that [`Disk::may_be_a_copy`] detected, also to later processes.
    ///
    /// The default implementation does nothing.
    fn acknowledge_copy(&mut self) {}

    /// Returns the name and length of every file, in any order.
    ///
    /// # Errors
    /// Returns any error that the operating system reports.
    fn list(&mut self) -> io::Result<Vec<(String, u64)>>;

    /// Returns the volume's free space and its total size, in bytes.
    ///
    /// The default implementation returns `None`, in which case the storage doesn't keep any space free for
    /// snapshots.
    fn free_and_total_bytes(&mut self) -> Option<(u64, u64)> {
        None
    }

    /// Creates a file that contains `length` zero bytes, replacing any existing file with that name.
    ///
    /// The file's space must be allocated, so that later syncs don't need any more. The log waits for this
    /// call, so you should avoid writing a large number of zeros in it. The file's contents are durable only
    /// after `sync`, and its name only after `sync_dir`.
    ///
    /// # Errors
    /// Returns any error that the operating system reports.
    fn allocate(&mut self, name: &str, length: u64) -> io::Result<()>;

    /// Creates a file that reads as `length` zero bytes, and reserves space for it.
    ///
    /// Unlike with [`Disk::allocate`], the zeros don't have to be written yet, so the first writes to the
    /// file may be slow. The default implementation calls `allocate`, whose other rules apply here too.
    ///
    /// # Errors
    /// Returns any error that the operating system reports.
    fn set_aside(&mut self, name: &str, length: u64) -> io::Result<()> {
        self.allocate(name, length)
    }

    /// Truncates a file to `length` bytes and frees the rest of its space. The new length is durable only
    /// after `sync`.
    ///
    /// The default implementation does nothing. In that case, the storage can't make space for a snapshot
    /// when other files have filled the volume.
    ///
    /// # Errors
    /// Returns any error that the operating system reports.
    fn shorten(&mut self, name: &str, length: u64) -> io::Result<()> {
        let _ = (name, length);
        Ok(())
    }

    /// Hints that the storage will later call `allocate` with the same arguments.
    ///
    /// You may create the file in the background, so that `allocate` can return immediately. After a crash,
    /// that file may be complete, partial or missing. The default implementation does nothing.
    fn prepare(&mut self, name: &str, length: u64) {
        let _ = (name, length);
    }

    /// Reads from a file at `offset` into `buffer`, and returns the number of bytes read.
    ///
    /// This method must fill the buffer unless it reaches the end of the file.
    ///
    /// # Errors
    /// Returns any error that the operating system reports, including `NotFound` if the file doesn't exist.
    fn read_at(&mut self, name: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Reads from a file at `offset` directly from the device, because a cached copy would hide a bad sector.
    ///
    /// The default implementation calls [`Disk::read_at`], whose other rules apply here too.
    ///
    /// # Errors
    /// Returns any error that the operating system reports, including `NotFound` if the file doesn't exist.
    fn read_uncached(&mut self, name: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_at(name, offset, buffer)
    }

    /// Writes all of `parts` to a file in order, starting at `offset`, and extends the file if necessary.
    ///
    /// You should use a single system call where possible. The bytes are durable only after `sync`.
    ///
    /// # Errors
    /// Returns any error that the operating system reports, including `NotFound` if the file doesn't exist.
    fn write_at(&mut self, name: &str, offset: u64, parts: &[&[u8]]) -> io::Result<()>;

    /// Makes a file's contents durable, as `fdatasync` does.
    ///
    /// # Errors
    /// Returns any error that the operating system reports. After an error, none of the bytes written since
    /// the last successful sync can be trusted. Returns `NotFound` if the file is no longer in the directory.
    fn sync(&mut self, name: &str) -> io::Result<()>;

    /// Syncs the directory itself, which makes the creation, renaming and removal of files durable.
    ///
    /// # Errors
    /// Returns any error that the operating system reports.
    fn sync_dir(&mut self) -> io::Result<()>;

    /// Renames the file `from` to `to`, replacing any existing file with that name.
    ///
    /// # Errors
    /// Returns any error that the operating system reports.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// Returns any error that the operating system reports, including `NotFound` if the file doesn't exist.
    fn remove(&mut self, name: &str) -> io::Result<()>;

    /// Opens another handle to the same directory, for use on another thread.
    ///
    /// # Errors
    /// Returns any error that the operating system reports.
    fn fork(&self) -> io::Result<Box<dyn Disk>>;
}

/// Atomically and durably replaces a file with one that starts with `content` and is at least `length` bytes
/// long.
///
/// We don't overwrite the file in place, because the operating system might have to read a bad sector to do
/// so.
///
/// # Errors
/// Returns [`StorageError::Full`] if there is no space, in which case the old file is unchanged.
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

/// Removes a file, and succeeds if the file is already missing.
pub(crate) fn remove(disk: &mut dyn Disk, name: &str) -> Result<(), StorageError> {
    match disk.remove(name) {
        Err(error) if is_missing(&error) => Ok(()),
        removed => removed.map_err(failed("remove", name)),
    }
}

/// Returns whether an operation failed because its file doesn't exist.
pub(crate) fn is_missing(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

/// Returns whether a write failed because something else deleted or truncated the file, and not because the
/// device failed.
///
/// `length` is the file's expected length. A truncated file causes an error only if there is no space for it
/// to grow again.
pub(crate) fn is_lost(disk: &mut dyn Disk, name: &str, length: u64, error: &io::Error) -> bool {
    let is_short = |files: Vec<(String, u64)>| files.iter().any(|file| file.0 == name && file.1 < length);
    is_missing(error) || (is_full(error) && disk.list().is_ok_and(is_short))
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns a function that converts an I/O error into `StorageError::Failed`, with a message that names the
/// operation and the file.
pub(crate) fn failed(what: &str, name: &str) -> impl FnOnce(io::Error) -> StorageError {
    move |error| StorageError::Failed(format!("can't {what} {name}: {error}"))
}

/// Like [`failed`], but reports a full disk as `StorageError::Full`. Use this only for operations that can
/// safely be retried when there is space.
pub(crate) fn failed_or_full(what: &str, name: &str) -> impl FnOnce(io::Error) -> StorageError {
    move |error| {
        if is_full(&error) {
            StorageError::Full(format!("can't {what} {name}: {error}"))
        } else {
            failed(what, name)(error)
        }
    }
}
