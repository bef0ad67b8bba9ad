//! A real directory as a [`Disk`].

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
/// Pause before the next attempt to open a file when no descriptor was available.
const SHORTAGE_PAUSE: Duration = Duration::from_millis(50);
/// Interval between two checks that the directory is at its path and has its files. Each check costs as much
/// as a few writes.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of buffers of one system call (`IOV_MAX`).
const PARTS: usize = 1024;

/// A [`Disk`] that is backed by a real directory. Only one process at a time can open the directory for
/// writing.
#[derive(Debug)]
pub struct FolderDisk {
    folder: Arc<Folder>,
    zeros: Zeros,
    freeing: Freeing,
    may_be_a_copy: bool,
    /// Last time at which a segment and the directory were found at their paths.
    last_check: Option<Instant>,
    /// Whether the list of files lacks the marker of an unfinished restore. Only that restore may ignore it.
    hides_marker: bool,
}

#[derive(Debug)]
struct Folder {
    path: PathBuf,
    /// The directory itself, for syncing names.
    handle: File,
    /// Held as long as any fork exists. `None` in read-only use, if no process ever created a lock file.
    lock: Option<File>,
    /// Whether all changes are refused.
    read_only: bool,
    /// Open files. All forks share them, so that no fork continues to read a file that another fork has
    /// replaced.
    open: Mutex<BTreeMap<String, Arc<File>>>,
    /// Whether a copy of the manifest must exist, unless another process has removed it.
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
        // The process may change its working directory later.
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
        // Read the names now, because a regular file at this path would otherwise cause a less helpful error
        // later.
        std::fs::read_dir(path).map_err(|error| unusable("can't read the data directory", error))?;
        let handle = File::open(path).map_err(|error| unusable("can't open the data directory", error))?;
        let lock = match File::open(path.join(LOCK)) {
            Ok(lock) => Some(lock),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(unusable("can't open the lock of the data directory", error)),
        };
        locked(path, lock.as_ref().map_or(Ok(()), File::try_lock_shared))?;
        // A running server holds the directory even if its lock file was deleted.
        if let Err(TryLockError::WouldBlock) = handle.try_lock_shared() {
            return Err(StorageError::InUse(path.display().to_string()));
        }
        let path = path.to_owned();
        let open = Mutex::default();
        let folder =
            Folder { path, handle, lock, read_only: true, open, has_manifest: AtomicBool::new(false) };
        Ok(FolderDisk::new(Arc::new(folder), false))
    }

    /// Like [`FolderDisk::open_read_only`], for a directory that a server has used.
    ///
    /// A server could start in an empty directory. But an operator who reads one expects data, and probably
    /// named the wrong directory.
    pub(crate) fn open_used(path: &Path) -> Result<FolderDisk, StorageError> {
        let mut disk = FolderDisk::open_read_only(path)?;
        let files = disk.list().map_err(failed("list", "the data directory"))?;
        let locked = files.iter().any(|(name, _)| name == LOCK);
        if !locked && Listing::of(files)? == Listing::default() {
            return Err(StorageError::Foreign("it contains no Atomix server files; check the path".into()));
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

    /// Checks that a file is still in the directory. Detects its removal at once. Segments are synced often,
    /// so only for them a move, or an emptied directory, may go unnoticed for [`CHECK_INTERVAL`].
    ///
    /// # Errors
    /// `NotFound` if only this file is lost. Another kind if the directory has lost its identity, because
    /// then no later write would survive a restart.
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

/// Opens a file. If the process has no free file descriptor, this waits: the disk works, and connections will
/// close.
fn open_when_possible(options: &OpenOptions, path: &Path) -> io::Result<File> {
    let shortages = [Errno::MFILE, Errno::NFILE].map(|errno| Some(errno.raw_os_error()));
    loop {
        match options.open(path) {
            Err(error) if shortages.contains(&error.raw_os_error()) => std::thread::sleep(SHORTAGE_PAUSE),
            result => return result,
        }
    }
}

/// Fills the buffer from `offset` on, as far as the file reaches. Returns the number of bytes.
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

/// Returns device, inode and number of links of an open file, or of the file at a path.
fn inode(file: Result<&File, &Path>) -> io::Result<(u64, u64, u64)> {
    // Does not request timestamps: since Linux 6.13, a sync also writes the inode of a file whose timestamps
    // were read.
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
        let wanted = StatxFlags::INO | StatxFlags::NLINK;
        let found = match file {
            Ok(file) => statx(file, "", AtFlags::EMPTY_PATH, wanted),
            Err(path) => statx(CWD, path, AtFlags::empty(), wanted),
        };
        // Some containers refuse `statx`.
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

    /// Creates a file and fills it. After an error the file is removed, because its space may be what was
    /// missing.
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
        // Some file systems in user space report only zeros.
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
        // The sync succeeded, but a file that is no longer in the directory will be missing at the next
        // start.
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
        // A restore that starts again removes the manifest.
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
        // A process that another thread is starting has copies of the descriptors. Closing ours would leave
        // the directory locked until that process runs its program.
        for file in self.lock.iter().chain([&self.handle]) {
            let _ = file.unlock();
        }
    }
}

#[cfg(test)]
mod tests;
