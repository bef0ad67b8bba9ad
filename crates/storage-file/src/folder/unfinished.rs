//! A data directory that a restore fills.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, lchown};
use std::path::{Path, PathBuf};

use atomix_storage::StorageError;

use super::FolderDisk;
use super::opening::{LOST_AND_FOUND, create, unusable};
use crate::names::{self, LOCK, UNFINISHED_RESTORE};
use crate::{Disk, FileOptions, FileStorage};

/// A directory in which file servers show earlier states of a volume.
const VOLUME_SNAPSHOTS: &str = ".snapshot";

/// A data directory that a restore fills. No server starts in it before [`UnfinishedDirectory::finish`], even
/// after a crash. Dropping it before that removes what was written.
///
/// The directory is filled in place, because a mount point can't be replaced by a rename. A marker file keeps
/// servers out. It is durable before the first other file, and is removed after the last.
#[derive(Debug)]
pub struct UnfinishedDirectory {
    disk: FolderDisk,
    /// Directories that did not exist before, from the innermost one.
    created: Vec<PathBuf>,
    /// Whether an earlier restore was interrupted here. Its marker stays if this one fails too.
    was_interrupted: bool,
    is_finished: bool,
}

impl UnfinishedDirectory {
    /// Returns the name of something in the directory that keeps a restore out. There is none in a directory
    /// that is missing, empty, or left by an interrupted restore.
    ///
    /// # Errors
    /// [`StorageError::Unusable`] if the directory can't be read.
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

    /// Creates the directory if necessary, locks it, and marks it. Removes the files of an interrupted
    /// restore.
    ///
    /// # Errors
    /// [`StorageError::Foreign`] if there is an [obstacle](UnfinishedDirectory::obstacle). Otherwise those of
    /// [`FolderDisk::open`].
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
        // The lock file gets its owner before its content. After a later change it would look like a copy.
        let lock = File::options().create(true).append(true).mode(0o600).open(path.join(LOCK));
        lock.and_then(|_| give_to_owner(path, LOCK)).map_err(failed)?;
        let disk = FolderDisk::open(path)?;
        // Another restore or a server may have used the directory before this process had the lock.
        refuse_obstacle()?;
        let was_interrupted = path.join(UNFINISHED_RESTORE).exists();
        let mut directory = UnfinishedDirectory { disk, created, was_interrupted, is_finished: false };
        directory.mark().and_then(|()| directory.clear()).map_err(failed)?;
        Ok(directory)
    }

    /// Returns the storage that writes the files. Drop it before this value ends.
    ///
    /// # Errors
    /// Those of [`FileStorage::open`].
    pub fn storage(&self) -> Result<FileStorage, StorageError> {
        let mut disk = FolderDisk::new(self.disk.folder.clone(), false);
        disk.hides_marker = true;
        FileStorage::open(Box::new(disk), FileOptions::default())
    }

    /// Gives the files to the owner of the directory, and lets servers start in it.
    ///
    /// # Errors
    /// [`StorageError::Unusable`] if the operating system refused.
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

    /// Returns the files that a storage has written.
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
        // The marker is missing if the last sync failed. Without space for it, the files must still go.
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
            // If files remain, so does the marker.
            let _ = self.undo();
        }
    }
}

fn names_in(path: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(path)?.map(|item| Ok(item?.file_name().to_string_lossy().into_owned())).collect()
}

/// Gives a file to the owner of its directory. After root has restored, the server's user must be able to
/// open the files.
fn give_to_owner(directory: &Path, name: &str) -> io::Result<()> {
    let owner = directory.metadata()?;
    let file = directory.join(name);
    if file.symlink_metadata()?.uid() == owner.uid() {
        return Ok(());
    }
    match lchown(&file, Some(owner.uid()), Some(owner.gid())) {
        // This user is not root, and writes by the rights of a group. Or the file system has no owners.
        Err(error)
            if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported) =>
        {
            Ok(())
        }
        result => result,
    }
}
