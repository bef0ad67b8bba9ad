//! Helpers for creating, locking and checking a data directory when it is opened.

use std::fs::{DirBuilder, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use atomix_storage::StorageError;

use crate::names::{self, LOCK, MANIFESTS, MARK};

/// A directory that some file systems create at their root.
pub(super) const LOST_AND_FOUND: &str = "lost+found";

pub(super) fn unusable(path: &Path, what: &str, error: io::Error) -> StorageError {
    StorageError::Unusable(format!("{what} {}: {error}", path.display()))
}

/// Converts the result of trying to lock the directory into a `StorageError`.
pub(super) fn locked(path: &Path, lock: Result<(), TryLockError>) -> Result<(), StorageError> {
    lock.map_err(|error| match error {
        TryLockError::WouldBlock => StorageError::InUse(path.display().to_string()),
        TryLockError::Error(error) => unusable(path, "can't lock the data directory", error),
    })
}

/// Removes the directory's permissions for group and others, because an operator may have created it with a
/// permissive default umask.
///
/// Does nothing if the directory contains anything but server files and `lost+found`, because such files may
/// be meant for other users. The server's own files are readable only by their owner in any case.
pub(super) fn restrict_to_owner(path: &Path, handle: &File) -> io::Result<()> {
    const OTHERS: u32 = 0o077;
    let mode = handle.metadata()?.permissions().mode() & 0o7777;
    if mode & OTHERS == 0 {
        return Ok(());
    }
    for item in std::fs::read_dir(path)? {
        let name = item?.file_name();
        if name != LOCK && name != LOST_AND_FOUND && !name.to_str().is_some_and(names::is_ours) {
            return Ok(());
        }
    }
    match handle.set_permissions(Permissions::from_mode(mode & !OTHERS)) {
        // Accept the current permissions if the directory belongs to another user, or if the file system
        // doesn't support permissions.
        Err(error)
            if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported) =>
        {
            Ok(())
        }
        result => result,
    }
}

/// Creates a directory and its parents, and makes their creation durable. Otherwise, the directory could
/// vanish in a power failure, and the server would forget how it voted.
pub(super) fn create(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = path.ancestors().take_while(|folder| !folder.exists()).collect();
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    for folder in missing {
        let parent = folder.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(())
}

/// Rejects a new data directory if one of its subdirectories contains restored data that no server has used
/// yet. The operator expects the server to start with that data, but it would form an empty cluster instead.
pub(super) fn refuse_nested_restore(path: &Path) -> Result<(), StorageError> {
    let is_used = |folder: &Path| MANIFESTS.iter().any(|manifest| folder.join(manifest).exists());
    let items = |folder: &Path| std::fs::read_dir(folder).into_iter().flatten().flatten();
    let has_snapshot =
        |folder: &Path| items(folder).any(|item| item.file_name().to_str().is_some_and(names::is_snapshot));
    // A server creates the sync mark when it first writes to the log, so a freshly restored directory has
    // none.
    let is_restored = |folder: &Path| is_used(folder) && !folder.join(MARK).exists() && has_snapshot(folder);
    if is_used(path) {
        return Ok(());
    }
    match items(path).find(|item| is_restored(&item.path())) {
        Some(nested) => Err(StorageError::Foreign(format!(
            "the directory contains no data itself, but its subdirectory {} contains a restored backup: use \
             that subdirectory as the data directory",
            nested.path().display()
        ))),
        None => Ok(()),
    }
}
