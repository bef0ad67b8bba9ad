//! Temporary files that are locked while they are in use, so that other processes can recognize abandoned
//! ones.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// A locked file that is removed when this value is dropped.
///
/// The operating system releases the lock when the process exits, so a file that exists but isn't locked was
/// left behind by a killed process.
#[derive(Debug)]
pub(super) struct LockedFile {
    pub(super) file: File,
    pub(super) path: PathBuf,
}

impl LockedFile {
    /// Creates and locks a file that only its owner can access. Returns `None` if the name is already taken,
    /// or if another process is removing the new file as a leftover.
    pub(super) fn create(path: PathBuf) -> io::Result<Option<LockedFile>> {
        let file = match File::options().read(true).write(true).create_new(true).mode(0o600).open(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(None),
            file => file?,
        };
        // Until we lock the file, another process may mistake it for an abandoned file and remove it, so
        // check for that. Ignore locking errors other than `WouldBlock`. On a file system that doesn't
        // support locks, no process removes abandoned files.
        let is_taken = matches!(file.try_lock(), Err(TryLockError::WouldBlock)) || !is_at(&file, &path);
        if is_taken {
            return Ok(None);
        }
        Ok(Some(LockedFile { file, path }))
    }

    /// Removes the file at `path`, unless another process has it locked or we can't open it.
    pub(super) fn remove_leftover(path: &Path) {
        if path.symlink_metadata().is_ok_and(|found| found.is_file())
            && let Ok(file) = File::options().write(true).open(path)
            && file.try_lock().is_ok()
        {
            drop(LockedFile { file, path: path.into() });
        }
    }

    /// Removes the file, unless it was renamed.
    pub(super) fn remove(&self) {
        if is_at(&self.file, &self.path) {
            // If this fails, a later backup removes the file as a leftover.
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        self.remove();
    }
}

/// Returns `true` if `path` still refers to the open `file`.
fn is_at(file: &File, path: &Path) -> bool {
    match (file.metadata(), path.symlink_metadata()) {
        (Ok(open), Ok(named)) => (open.dev(), open.ino()) == (named.dev(), named.ino()),
        _ => false,
    }
}
