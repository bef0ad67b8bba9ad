//! Manages a data directory while a backup is being restored into it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, lchown};
use std::path::{Path, PathBuf};

use atomix_storage::StorageError;

use super::FolderDisk;
use super::opening::{LOST_AND_FOUND, create, unusable};
use crate::names::{self, LOCK, UNFINISHED_RESTORE};
use crate::{Disk, FileOptions, FileStorage};

/// The directory in which some network file servers expose snapshots of a volume.
const VOLUME_SNAPSHOTS: &str = ".snapshot";

/// A data directory that a restore is still writing to.
///
/// No server can start in the directory until you call [`UnfinishedDirectory::finish`], even if the restore
/// crashes. If you drop this value without finishing it, the files that were written are removed.
///
/// The restore writes directly into the directory, because a rename couldn't replace a directory that is a
/// mount point. A marker file keeps servers out. The marker is made durable before any data is written, and
/// is removed after all of the data is complete.
#[derive(Debug)]
pub struct UnfinishedDirectory {
    disk: FolderDisk,
    /// The directories that this restore created, innermost first.
    created: Vec<PathBuf>,
    /// Whether an earlier restore into this directory was interrupted. If so, its marker is kept even if this
    /// restore fails.
    was_interrupted: bool,
    is_finished: bool,
}

impl UnfinishedDirectory {
    /// Returns the name of a file or subdirectory that prevents a restore into `path`.
    ///
    /// Returns `None` if the directory doesn't exist, is empty, or contains only the remains of an
    /// interrupted restore.
    ///
    /// # Errors
    /// Returns [`StorageError::Unusable`] if the directory can't be read.
    pub fn obstacle(path: &Path) -> Result<Option<String>, StorageError> {
        let found = match names_in(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            found => found.map_err(|error| unusable(path, "can't read the data directory", error))?,
        };
        let was_interrupted = found.iter().any(|name| name == UNFINISHED_RESTORE);
        let is_harmless = |name: &str| {
            [LOCK, LOST_AND_FOUND, VOLUME_SNAPSHOTS].contains(&name)
                || (was_interrupted && names::is_ours(name))
        };
        Ok(found.into_iter().filter(|name| !is_harmless(name)).min())
    }

    /// Prepares a directory for a restore.
    ///
    /// This method creates the directory if necessary, locks it, marks it as unfinished, and removes any
    /// files that an interrupted restore left behind.
    ///
    /// # Errors
    /// Returns [`StorageError::Foreign`] if the directory contains an
    /// [obstacle](UnfinishedDirectory::obstacle). Also returns the errors of [`FolderDisk::open`].
    pub fn create(path: &Path) -> Result<UnfinishedDirectory, StorageError> {
        let failed = |error| unusable(path, "can't write in the data directory", error);
        let path = &std::path::absolute(path).map_err(failed)?;
        let refuse_obstacle = || match UnfinishedDirectory::obstacle(path)? {
            Some(name) => Err(StorageError::Foreign(format!("it contains {name}"))),
            None => Ok(()),
        };
        refuse_obstacle()?;
        let missing = path.ancestors().take_while(|folder| !folder.exists());
        let created = missing.map(Path::to_owned).collect();
        create(path).map_err(|error| unusable(path, "can't create the data directory", error))?;
        // Set the lock file's owner before `FolderDisk::open` writes to it. Changing the owner later would
        // update the file's `ctime`, which would make the directory look like a copy.
        let lock = File::options().create(true).append(true).mode(0o600).open(path.join(LOCK));
        lock.and_then(|_| give_to_owner(path, LOCK)).map_err(failed)?;
        let disk = FolderDisk::open(path)?;
        // Check again, because another restore or a server may have used the directory before we locked it.
        refuse_obstacle()?;
        let was_interrupted = path.join(UNFINISHED_RESTORE).exists();
        let mut directory = UnfinishedDirectory { disk, created, was_interrupted, is_finished: false };
        directory.mark().and_then(|()| directory.clear()).map_err(failed)?;
        Ok(directory)
    }

    /// Returns a storage through which you can write the restored data.
    ///
    /// You must drop the storage before you finish or drop this directory.
    ///
    /// # Errors
    /// Returns the same errors as [`FileStorage::open`].
    pub fn storage(&self) -> Result<FileStorage, StorageError> {
        let mut disk = FolderDisk::new(self.disk.folder.clone(), false);
        disk.hides_marker = true;
        FileStorage::open(Box::new(disk), FileOptions::default())
    }

    /// Completes the restore, so that a server can start in the directory.
    ///
    /// The directory's owner becomes the owner of the restored files.
    ///
    /// # Errors
    /// Returns [`StorageError::Unusable`] if the operating system reports an error.
    pub fn finish(mut self) -> Result<(), StorageError> {
        let path = self.disk.folder.path.clone();
        let mut finish = || {
            for name in self.written()? {
                give_to_owner(&path, &name)?;
            }
            self.disk.sync_dir()?;
            self.disk.remove(UNFINISHED_RESTORE)?;
            self.disk.sync_dir()?;
            self.is_finished = true;
            Ok(())
        };
        finish().map_err(|error| unusable(&path, "can't complete the data directory", error))
    }

    fn mark(&mut self) -> io::Result<()> {
        if !self.disk.folder.path.join(UNFINISHED_RESTORE).exists() {
            self.disk.allocate(UNFINISHED_RESTORE, 0)?;
        }
        self.disk.sync_dir()
    }

    /// Returns the names of the server files in the directory, except for the lock file and the marker.
    fn written(&self) -> io::Result<Vec<String>> {
        let mut found = names_in(&self.disk.folder.path)?;
        found.retain(|name| names::is_ours(name) && name != UNFINISHED_RESTORE);
        Ok(found)
    }

    fn clear(&mut self) -> io::Result<()> {
        for name in self.written()? {
            self.disk.remove(&name)?;
        }
        self.disk.sync_dir()
    }

    fn undo(&mut self) -> io::Result<()> {
        // Recreate the marker in case `finish` failed after removing it. Ignore errors, because the files
        // must be deleted even if there is no space for the marker.
        let _ = self.mark();
        self.clear()?;
        if self.was_interrupted {
            return Ok(());
        }
        self.disk.remove(LOCK)?;
        match self.disk.remove(UNFINISHED_RESTORE) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        self.created.iter().try_for_each(fs::remove_dir)
    }
}

impl Drop for UnfinishedDirectory {
    fn drop(&mut self) {
        if !self.is_finished {
            // Ignoring an error is safe, because the marker is removed only after the data files.
            let _ = self.undo();
        }
    }
}

fn names_in(path: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(path)?.map(|item| Ok(item?.file_name().to_string_lossy().into_owned())).collect()
}

/// Makes the directory's owner the owner of a file, so that the server's user can open files that root
/// restored.
fn give_to_owner(directory: &Path, name: &str) -> io::Result<()> {
    let owner = directory.metadata()?;
    let file = directory.join(name);
    if file.symlink_metadata()?.uid() == owner.uid() {
        return Ok(());
    }
    match lchown(&file, Some(owner.uid()), Some(owner.gid())) {
        // Keep the current owner if we aren't root (for example, if we have access through a group), or if
        // the file system doesn't support owners.
        Err(error)
            if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported) =>
        {
            Ok(())
        }
        result => result,
    }
}
