//! Implements [`Disk`] for a real directory.

mod freeing;
mod opening;
mod uncached;
mod unfinished;
mod zeros;

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use atomix_storage::StorageError;
use parking_lot::Mutex;
use rustix::io::Errno;

use self::freeing::Freeing;
use self::opening::{create, locked, refuse_nested_restore, restrict_to_owner, unusable};
pub use self::unfinished::UnfinishedDirectory;
use self::zeros::Zeros;
use crate::disk::failed;
use crate::names::{LOCK, Listing};
use crate::{Disk, names};

/// Maximum number of files that are kept open.
const OPEN_FILES: usize = 64;
/// How long to wait before retrying an open that failed for lack of file descriptors.
const SHORTAGE_PAUSE: Duration = Duration::from_millis(50);
/// Syncing a segment also checks that the segment and the directory are still in place. The full check runs
/// at most once per this interval, because it costs as much as a few writes. A deleted segment is still
/// detected immediately.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum number of buffers in one vectored write (`IOV_MAX`).
const PARTS: usize = 1024;

/// A [`Disk`] that is backed by a real directory. Only one process at a time can open the directory for
/// writing.
#[derive(Debug)]
pub struct FolderDisk {
    folder: Arc<Folder>,
    zeros: Zeros,
    freeing: Freeing,
    may_be_a_copy: bool,
    /// The time of the last successful check that the segment and the directory weren't moved or deleted.
    last_check: Option<Instant>,
    /// Whether `list` hides the marker file that indicates an unfinished restore. This is set only for the
    /// storage that the restore itself writes to.
    hides_marker: bool,
}

#[derive(Debug)]
struct Folder {
    path: PathBuf,
    /// A handle to the directory itself, which is used to sync and lock it.
    handle: File,
    /// The lock file, which remains locked as long as any fork exists. `None` if the directory is open for
    /// reading only and has no lock file.
    lock: Option<File>,
    /// Whether all changes are rejected.
    read_only: bool,
    /// A cache of open files. All forks share it, so that one fork doesn't keep reading a file that another
    /// fork replaced.
    open: Mutex<BTreeMap<String, Arc<File>>>,
    /// Whether we expect at least one of the two manifest files to exist. If this is set and both are
    /// missing, another process deleted them.
    has_manifest: AtomicBool,
}

impl FolderDisk {
    /// Opens and locks a directory, creating it and its parents if necessary.
    ///
    /// The lock is released when this value and all handles forked from it are dropped, or when the process
    /// exits.
    ///
    /// This method also restricts the directory's permissions to its owner, unless the directory contains
    /// files that don't belong to a server.
    ///
    /// # Errors
    /// - Returns [`StorageError::InUse`] if another process is using the directory.
    /// - Returns [`StorageError::Unusable`] if the directory can't be created or written to.
    /// - Returns [`StorageError::Foreign`] if the directory has no data yet, but one of its subdirectories
    ///   contains restored data.
    pub fn open(path: impl AsRef<Path>) -> Result<FolderDisk, StorageError> {
        // Use an absolute path, because the process may change its working directory later.
        let path = std::path::absolute(path);
        let path = &path.map_err(|error| {
            StorageError::Unusable(format!("can't resolve the path of the data directory: {error}"))
        })?;
        let unusable = |what, error| unusable(path, what, error);
        refuse_nested_restore(path)?;
        create(path).map_err(|error| unusable("can't create the data directory", error))?;
        let handle = File::open(path).map_err(|error| unusable("can't open the data directory", error))?;
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .mode(0o600)
            .open(path.join(LOCK));
        let lock = lock.map_err(|error| unusable("can't write in the data directory", error))?;
        locked(path, lock.try_lock())?;
        // Lock the directory too, because an operator may have deleted the lock file. Some file systems can't
        // lock directories.
        if let Err(TryLockError::WouldBlock) = handle.try_lock() {
            return Err(StorageError::InUse(path.display().to_string()));
        }
        restrict_to_owner(path, &handle)
            .map_err(|error| unusable("can't restrict the permissions of the data directory", error))?;
        let may_be_a_copy = atomix_storage::may_be_a_copy(&lock);
        let lock = Some(lock);
        let open = Mutex::default();
        let has_manifest = AtomicBool::new(false);
        let folder = Folder { path: path.to_owned(), handle, lock, read_only: false, open, has_manifest };
        let mut disk = FolderDisk::new(Arc::new(folder), may_be_a_copy);
        let files = disk.list().map_err(|error| unusable("can't read the data directory", error))?;
        let has_manifest = files.iter().any(|(name, _)| names::MANIFESTS.contains(&name.as_str()));
        disk.folder.has_manifest.store(has_manifest, Ordering::Relaxed);
        Ok(disk)
    }

    /// Opens a directory for reading only.
    ///
    /// This method doesn't need write permission and changes nothing. It doesn't even create a missing lock
    /// file.
    ///
    /// As long as this value or a handle forked from it exists, no server can start in the directory. Other
    /// readers can still open it.
    ///
    /// # Errors
    /// - Returns [`StorageError::InUse`] if another process has the directory open for writing.
    /// - Returns [`StorageError::Unusable`] if the path can't be read or isn't a directory.
    pub fn open_read_only(path: impl AsRef<Path>) -> Result<FolderDisk, StorageError> {
        let path = path.as_ref();
        let unusable = |what, error| unusable(path, what, error);
        // Try to list the directory now. Otherwise, a regular file at this path would cause a less helpful
        // error later.
        std::fs::read_dir(path).map_err(|error| unusable("can't read the data directory", error))?;
        let handle = File::open(path).map_err(|error| unusable("can't open the data directory", error))?;
        let lock = match File::open(path.join(LOCK)) {
            Ok(lock) => Some(lock),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(unusable("can't open the lock file in the data directory", error)),
        };
        locked(path, lock.as_ref().map_or(Ok(()), File::try_lock_shared))?;
        // A running server also locks the directory itself, so we can detect it even if its lock file was
        // deleted.
        if let Err(TryLockError::WouldBlock) = handle.try_lock_shared() {
            return Err(StorageError::InUse(path.display().to_string()));
        }
        let path = path.to_owned();
        let open = Mutex::default();
        let folder =
            Folder { path, handle, lock, read_only: true, open, has_manifest: AtomicBool::new(false) };
        Ok(FolderDisk::new(Arc::new(folder), false))
    }

    /// Like [`FolderDisk::open_read_only`], but fails unless a server has used the directory.
    ///
    /// An empty directory is valid for a starting server. An operator who wants to read one, however, expects
    /// data and probably specified the wrong path.
    pub(crate) fn open_used(path: &Path) -> Result<FolderDisk, StorageError> {
        let mut disk = FolderDisk::open_read_only(path)?;
        let files = disk.list().map_err(failed("list", "the data directory"))?;
        let locked = files.iter().any(|(name, _)| name == LOCK);
        if !locked && Listing::of(files)? == Listing::default() {
            return Err(StorageError::Foreign(
                "the directory contains no Atomix server files; check the path".into(),
            ));
        }
        Ok(disk)
    }

    fn new(folder: Arc<Folder>, may_be_a_copy: bool) -> FolderDisk {
        FolderDisk {
            folder,
            zeros: Zeros::default(),
            freeing: Freeing::default(),
            may_be_a_copy,
            last_check: None,
            hides_marker: false,
        }
    }

    /// Checks that an open file is still in the data directory, and that the directory is still at its path.
    ///
    /// A deleted file is always detected immediately. Because segments are synced so often, the other checks
    /// run at most once per [`CHECK_INTERVAL`] for them.
    ///
    /// # Errors
    /// Returns `NotFound` if only this file is lost. Returns a different error if the directory was moved or
    /// both copies of the manifest are gone, because no further write would survive a restart.
    fn check_in_place(&mut self, file: &File, name: &str) -> io::Result<()> {
        let own = inode(Ok(file)).ok().filter(|(_, _, links)| *links > 0);
        let is_segment = names::is_segment(name);
        let is_recent = self.last_check.is_some_and(|last_check| last_check.elapsed() < CHECK_INTERVAL);
        if own.is_some() && is_segment && is_recent {
            return Ok(());
        }
        self.last_check = None;
        let lost = |name: &str| format!("{name} is no longer in the data directory: it was moved or removed");
        let found = |name: &str| inode(Err(&self.folder.path.join(name))).ok();
        let without_links = |(device, number, _)| (device, number);
        if found("").map(without_links) != inode(Ok(&self.folder.handle)).ok().map(without_links) {
            return Err(io::Error::other(lost(name)));
        }
        if self.folder.has_manifest.load(Ordering::Relaxed)
            && names::MANIFESTS.iter().all(|name| found(name).is_none())
        {
            return Err(io::Error::other(lost("the manifest")));
        }
        if own.is_none() || found(name) != own {
            return Err(io::Error::new(io::ErrorKind::NotFound, lost(name)));
        }
        self.last_check = is_segment.then(Instant::now);
        Ok(())
    }
}

/// Opens a file, waiting for a free file descriptor if necessary. Running out of descriptors isn't a disk
/// failure, and ends when connections close.
fn open_when_possible(options: &OpenOptions, path: &Path) -> io::Result<File> {
    let shortages = [Errno::MFILE, Errno::NFILE].map(|errno| Some(errno.raw_os_error()));
    loop {
        match options.open(path) {
            Err(error) if shortages.contains(&error.raw_os_error()) => std::thread::sleep(SHORTAGE_PAUSE),
            result => return result,
        }
    }
}

/// Reads at `offset` until the buffer is full or the file ends, and returns the number of bytes read.
fn read_all_at(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    let mut read = 0;
    while read < buffer.len() {
        match file.read_at(&mut buffer[read..], offset + read as u64) {
            Ok(0) => break,
            Ok(n) => read += n,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(read)
}

/// Returns the device, inode number and link count of an open file (`Ok`) or of the file at a path (`Err`).
fn inode(file: Result<&File, &Path>) -> io::Result<(u64, u64, u64)> {
    // Use `statx` to avoid requesting timestamps. Since Linux 6.13, reading a file's timestamps causes a
    // later sync to write its inode too.
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
        let wanted = StatxFlags::INO | StatxFlags::NLINK;
        let found = match file {
            Ok(file) => statx(file, "", AtFlags::EMPTY_PATH, wanted),
            Err(path) => statx(CWD, path, AtFlags::empty(), wanted),
        };
        // Some containers block `statx`, in which case we fall back to `stat`.
        if !matches!(found, Err(Errno::NOSYS)) {
            let found = found?;
            let device = u64::from(found.stx_dev_major) << 32 | u64::from(found.stx_dev_minor);
            return Ok((device, found.stx_ino, found.stx_nlink.into()));
        }
    }
    let found = file.map_or_else(std::fs::metadata, File::metadata)?;
    Ok((found.dev(), found.ino(), found.nlink()))
}

impl Folder {
    /// Fails if the directory is open only for reading.
    fn writable(&self) -> io::Result<()> {
        if self.read_only { Err(io::ErrorKind::ReadOnlyFilesystem.into()) } else { Ok(()) }
    }

    fn file(&self, name: &str) -> io::Result<Arc<File>> {
        let mut open = self.open.lock();
        if let Some(file) = open.get(name) {
            return Ok(file.clone());
        }
        let file = Arc::new(open_when_possible(
            OpenOptions::new().read(true).write(!self.read_only),
            &self.path.join(name),
        )?);
        if open.len() >= OPEN_FILES {
            open.clear();
        }
        open.insert(name.to_owned(), file.clone());
        Ok(file)
    }

    /// Creates or replaces a file, and calls `fill` to initialize it. If `fill` fails, the file is deleted so
    /// that it doesn't waste space on a full disk.
    fn create(&self, name: &str, fill: impl FnOnce(&File) -> io::Result<()>) -> io::Result<File> {
        self.writable()?;
        self.open.lock().remove(name);
        let path = self.path.join(name);
        // Remove the old file instead of truncating it, because a fork may still read it.
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = open_when_possible(OpenOptions::new().write(true).create_new(true).mode(0o600), &path)?;
        fill(&file).inspect_err(|_| drop(std::fs::remove_file(&path)))?;
        self.has_manifest.fetch_or(names::MANIFESTS.contains(&name), Ordering::Relaxed);
        Ok(file)
    }
}

impl Disk for FolderDisk {
    fn may_be_a_copy(&mut self) -> bool {
        self.may_be_a_copy
    }

    fn acknowledge_copy(&mut self) {
        self.folder.lock.iter().for_each(atomix_storage::acknowledge_copy);
    }

    fn list(&mut self) -> io::Result<Vec<(String, u64)>> {
        let mut names = Vec::new();
        for item in std::fs::read_dir(&self.folder.path)? {
            let item = item?;
            let metadata = item.metadata()?;
            if let (true, Ok(name)) = (metadata.is_file(), item.file_name().into_string()) {
                names.push((name, metadata.len()));
            }
        }
        names.retain(|(name, _)| !self.hides_marker || name != names::UNFINISHED_RESTORE);
        Ok(names)
    }

    fn free_and_total_bytes(&mut self) -> Option<(u64, u64)> {
        // Some user-space file systems report only zeros, which we treat as unknown.
        let volume = rustix::fs::fstatvfs(&self.folder.handle).ok().filter(|volume| volume.f_blocks > 0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
        Some((bytes(volume.f_bavail), bytes(volume.f_blocks)))
    }

    fn allocate(&mut self, name: &str, length: u64) -> io::Result<()> {
        self.zeros.allocate(&self.folder, name, length)
    }

    fn set_aside(&mut self, name: &str, length: u64) -> io::Result<()> {
        self.zeros.set_aside(&self.folder, name, length)
    }

    fn shorten(&mut self, name: &str, length: u64) -> io::Result<()> {
        self.folder.writable()?;
        self.folder.file(name)?.set_len(length)
    }

    fn prepare(&mut self, name: &str, length: u64) {
        self.zeros.prepare(&self.folder, name, length);
    }

    fn read_at(&mut self, name: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        read_all_at(&*self.folder.file(name)?, offset, buffer)
    }

    fn read_uncached(&mut self, name: &str, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        uncached::read(&self.folder.path.join(name), offset, buffer)
    }

    fn write_at(&mut self, name: &str, mut offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.folder.writable()?;
        let file = self.folder.file(name)?;
        let mut slices: Vec<IoSlice<'_>> =
            parts.iter().filter(|part| !part.is_empty()).map(|part| IoSlice::new(part)).collect();
        let mut left = &mut slices[..];
        while !left.is_empty() {
            let some = left.len().min(PARTS);
            match rustix::io::pwritev(&*file, &left[..some], offset) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    IoSlice::advance_slices(&mut left, written);
                    offset += written as u64;
                }
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        let file = self.folder.file(name)?;
        file.sync_data()?;
        // A successful sync isn't enough. If the file is no longer in the directory, the next start won't
        // find it.
        self.check_in_place(&file, name)
    }

    fn sync_dir(&mut self) -> io::Result<()> {
        self.folder.handle.sync_all()
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.folder.writable()?;
        let mut open = self.folder.open.lock();
        std::fs::rename(self.folder.path.join(from), self.folder.path.join(to))?;
        open.remove(to);
        self.folder.has_manifest.fetch_and(!names::MANIFESTS.contains(&from), Ordering::Relaxed);
        if let Some(file) = open.remove(from) {
            open.insert(to.to_owned(), file);
        }
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.folder.writable()?;
        self.folder.open.lock().remove(name);
        // If this removes a manifest file, stop expecting the manifest to exist. A restore deletes it
        // deliberately when it starts over.
        self.folder.has_manifest.fetch_and(!names::MANIFESTS.contains(&name), Ordering::Relaxed);
        let free_bytes = self.free_and_total_bytes().map_or(0, |(free, _)| free);
        self.freeing.remove(&self.folder.path.join(name), free_bytes)
    }

    fn fork(&self) -> io::Result<Box<dyn Disk>> {
        Ok(Box::new(FolderDisk::new(self.folder.clone(), false)))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // Unlock explicitly, because a child process that another thread is spawning has copies of our
        // descriptors. If we only closed them, the directory would remain locked until that child calls
        // `exec`.
        for file in self.lock.iter().chain([&self.handle]) {
            let _ = file.unlock();
        }
    }
}

#[cfg(test)]
mod tests;
