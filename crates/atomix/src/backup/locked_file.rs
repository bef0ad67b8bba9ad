//! Files that exist only while a process holds them.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// A locked file, which is removed when this value is dropped. The lock ends with the process, so an unlocked
/// file is the leftover of a process that was killed.
#[derive(Debug)]
pub(super) struct LockedFile {
    pub(super) file: File,
    pub(super) path: PathBuf,
}

impl LockedFile {
    /// Creates a file that only its owner can read. Returns `None` if the name is taken.
    pub(super) fn create(path: PathBuf) -> io::Result<Option<LockedFile>> {
        let file = match File::options().read(true).write(true).create_new(true).mode(0o600).open(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(None),
            file => file?,
        };
        // Another process may take the file for a leftover until it is locked. If the file system has no
        // locks, no process removes leftovers.
        let is_taken = matches!(file.try_lock(), Err(TryLockError::WouldBlock)) || !is_at(&file, &path);
        if is_taken {
            return Ok(None);
        }
        Ok(Some(LockedFile { file, path }))
    }

    /// Removes a file unless a process holds it. A leftover that this user can't open stays.
    pub(super) fn remove_leftover(path: &Path) {
        if path.symlink_metadata().is_ok_and(|found| found.is_file())
            && let Ok(file) = File::options().write(true).open(path)
            && file.try_lock().is_ok()
        {
            drop(LockedFile { file, path: path.into() });
        }
    }

    /// Removes the file's name, unless the file was renamed.
    pub(super) fn remove(&self) {
        if is_at(&self.file, &self.path) {
            // A later backup removes a file that stays.
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        self.remove();
    }
}

fn is_at(file: &File, path: &Path) -> bool {
    match (file.metadata(), path.symlink_metadata()) {
        (Ok(open), Ok(named)) => (open.dev(), open.ino()) == (named.dev(), named.ino()),
        _ => false,
    }
}
