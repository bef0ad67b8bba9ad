//! Steps of opening a directory: creating, locking and checking it.

use std::fs::{DirBuilder, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use atomix_storage::StorageError;

use crate::names::{self, LOCK, MANIFESTS, MARK};

/// A directory that file systems create in their root.
pub(super) const LOST_AND_FOUND: &str = "lost+found";

pub(super) fn unusable(path: &Path, what: &str, error: io::Error) -> StorageError {
    StorageError::Unusable(format!("{what} {}: {error}", path.display()))
}

/// Translates the result of an attempt to lock the directory.
pub(super) fn locked(path: &Path, lock: Result<(), TryLockError>) -> Result<(), StorageError> {
    lock.map_err(|error| match error {
        TryLockError::WouldBlock => StorageError::InUse(path.display().to_string()),
        TryLockError::Error(error) => unusable(path, "can't lock the data directory", error),
    })
}

/// Removes all permissions of other users, if the directory contains only files of a server or is the root of
/// a file system. An operator who created it may have done so with the default permissions of a shell.
///
/// If the directory contains other files, its permissions stay, because those files may be meant for other
/// users. The server's own files are readable only by their owner in any case.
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
        // The directory belongs to another user, who permits access, or the file system has no permissions.
        Err(error)
            if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported) =>
        {
            Ok(())
        }
        result => result,
    }
}

/// Creates a directory and its parents, durably. If the directory disappeared in a power cut, the server
/// would have lost its vote.
pub(super) fn create(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = path.ancestors().take_while(|folder| !folder.exists()).collect();
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    for folder in missing {
        let parent = folder.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(())
}

/// Refuses a new data directory that has a restored one inside it, in which no server has run. The operator
/// expects that state, and the server would form an empty cluster.
pub(super) fn refuse_nested_restore(path: &Path) -> Result<(), StorageError> {
    let is_used = |folder: &Path| MANIFESTS.iter().any(|manifest| folder.join(manifest).exists());
    let items = |folder: &Path| std::fs::read_dir(folder).into_iter().flatten().flatten();
    let has_snapshot =
        |folder: &Path| items(folder).any(|item| item.file_name().to_str().is_some_and(names::is_snapshot));
    // A server creates the mark with its first write to the log.
    let is_restored = |folder: &Path| is_used(folder) && !folder.join(MARK).exists() && has_snapshot(folder);
    if is_used(path) {
        return Ok(());
    }
    match items(path).find(|item| is_restored(&item.path())) {
        Some(nested) => Err(StorageError::Foreign(format!(
            "it contains no data itself, but its subdirectory {} contains a restored backup: use that as \
             the data directory",
            nested.path().display()
        ))),
        None => Ok(()),
    }
}
