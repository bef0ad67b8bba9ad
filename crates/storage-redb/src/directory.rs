//! Manages the data directory. The directory is locked so that only one process can use it, and is created so
//! that only its owner can read it. It also holds the *reserve*, a file that is deleted to free space when
//! the disk is full.

use std::fmt;
use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use atomix_storage::{Space, StorageError};
use redb::StorageBackend;
use redb::backends::FileBackend;
use rustix::fs::{FallocateFlags, fallocate};

/// The process that uses the directory holds a lock on this file.
const LOCK: &str = "lock";
/// The database file, which contains all of the server's data.
const DATABASE: &str = "atomix.redb";
/// A temporary file, used to create a new database, to copy a corrupt one, and to test for free space.
const UNFINISHED: &str = "atomix.redb.new";
/// The suffix of a database that was set aside because the leader removed the server from the cluster.
const SET_ASIDE: &str = ".removed";
/// The suffix of a copy of a corrupt database, which recovery makes before it removes log entries.
const CORRUPT: &str = ".corrupt";
/// The file that reserves space for writes when the disk is full.
const RESERVE: &str = "reserve";

/// A callback that creates a database in an empty file.
pub(crate) type Format<'a> = &'a mut dyn FnMut(Box<dyn StorageBackend>) -> Result<(), StorageError>;

/// The directory that contains the database. Tests replace it with a simulated one.
pub(crate) trait DatabaseDirectory: fmt::Debug + Send + Sync {
    /// Opens the database file, and creates it with `format` if it doesn't exist. A new file becomes visible
    /// only once it is completely formatted.
    fn file(&self, format: Format<'_>) -> Result<Box<dyn StorageBackend>, StorageError>;

    /// Renames the database, which must be closed, so that [`DatabaseDirectory::file`] creates a new one.
    fn set_aside(&self) -> Result<(), StorageError>;

    /// Saves a durable copy of a corrupt database. No transaction may run during this call.
    fn keep_corrupt(&self) -> Result<(), StorageError>;

    /// Returns whether there is space to write `bytes` bytes. After the disk has filled up, we check this
    /// before each write, because a failed write would force us to reopen the database.
    fn has_space(&self, bytes: u64) -> bool;

    /// Creates the reserve if it is missing and there is space for twice its size. Returns `false` if there
    /// wasn't enough space.
    fn keep_reserve(&self) -> Result<bool, StorageError>;

    /// Deletes the reserve. Returns whether there was one.
    fn release_reserve(&self) -> bool;

    /// Stops reporting the directory as a copy.
    fn acknowledge_copy(&self) {}

    /// Returns the size of the files and the space of their volume, if these are known.
    fn space(&self) -> Option<Space> {
        None
    }
}

/// A real directory.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    /// A handle to the directory itself, which is used to sync it.
    handle: File,
    /// The lock file, which remains locked as long as the storage, its snapshot writer or its reader exists.
    lock: File,
    reserve_bytes: u64,
    pub(crate) may_be_a_copy: bool,
}

impl Drop for Directory {
    fn drop(&mut self) {
        // Unlock explicitly, because a child process that another thread is spawning has a copy of our
        // descriptor. If we only closed it, the directory would remain locked until that child calls `exec`.
        let _ = self.lock.unlock();
    }
}

impl Directory {
    /// Opens and locks a directory, creating it and its parents if necessary.
    pub(crate) fn open(path: &Path, reserve_bytes: u64) -> Result<Directory, StorageError> {
        let unusable = |what: &str, error: io::Error| {
            StorageError::Unusable(format!("{what} {}: {error}", path.display()))
        };
        create(path).map_err(|error| unusable("can't create the data directory", error))?;
        let handle = File::open(path).map_err(|error| unusable("can't open the data directory", error))?;
        let lock = private().create(true).truncate(false).open(path.join(LOCK));
        let lock = lock.map_err(|error| unusable("can't write in the data directory", error))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(StorageError::InUse(path.display().to_string())),
            Err(TryLockError::Error(error)) => return Err(unusable("can't lock the data directory", error)),
        }
        let may_be_a_copy = atomix_storage::may_be_a_copy(&lock);
        Ok(Directory { path: path.to_owned(), handle, lock, reserve_bytes, may_be_a_copy })
    }

    /// Creates the database under a temporary name and then renames it, so that a crash can't leave an
    /// incomplete database.
    fn create_database(&self, format: Format<'_>) -> Result<(), StorageError> {
        self.refuse_unknown_files()?;
        let unfinished = self.path.join(UNFINISHED);
        remove(&unfinished).map_err(failed("remove", UNFINISHED))?;
        let file = private().create_new(true).open(&unfinished).map_err(failed("create", UNFINISHED))?;
        format(backend(file)?)?;
        std::fs::rename(&unfinished, self.path.join(DATABASE)).map_err(failed("rename to", DATABASE))
    }

    /// Rejects a directory that contains unknown files. They may belong to another storage backend, and
    /// contain this server's vote.
    fn refuse_unknown_files(&self) -> Result<(), StorageError> {
        for name in self.names()? {
            let is_kept = [SET_ASIDE, CORRUPT].iter().any(|ending| number_of(&name, ending).is_some());
            if !is_kept && ![LOCK, UNFINISHED, RESERVE].contains(&name.as_str()) {
                return Err(StorageError::Foreign(format!(
                    "the directory has no {DATABASE}, but contains {name}. If this data was written by a \
                     different storage backend, start the server with that backend. Otherwise, choose an \
                     empty directory"
                )));
            }
        }
        Ok(())
    }

    fn names(&self) -> Result<Vec<String>, StorageError> {
        let items = std::fs::read_dir(&self.path).map_err(failed("list", "the data directory"))?;
        let names = items.map(|item| item.map(|item| item.file_name().to_string_lossy().into_owned()));
        names.collect::<io::Result<_>>().map_err(failed("list", "the data directory"))
    }

    /// Preserves a file by renaming it to the next numbered name that has the suffix `ending`.
    ///
    /// Only the first such file and the two newest are kept. A recurring fault therefore can't destroy the
    /// original data or fill the disk.
    fn keep(&self, file: &str, ending: &str) -> Result<(), StorageError> {
        let numbered = |name: String| Some((number_of(&name, ending)?, name));
        let mut kept: Vec<(u64, String)> = self.names()?.into_iter().filter_map(numbered).collect();
        kept.sort();
        let new = match kept.pop() {
            Some((last, _)) => format!("{DATABASE}.{}{ending}", last + 1),
            None => format!("{DATABASE}{ending}"),
        };
        std::fs::rename(self.path.join(file), self.path.join(new)).map_err(failed("rename", file))?;
        for (_, name) in kept.iter().skip(1) {
            remove(&self.path.join(name)).map_err(failed("remove", name))?;
        }
        self.handle.sync_all().map_err(failed("sync", "the data directory"))
    }

    fn allocate(&self, name: &str, bytes: u64) -> io::Result<()> {
        let path = self.path.join(name);
        let allocate = || {
            let file = private().create(true).truncate(true).open(&path)?;
            fallocate(&file, FallocateFlags::empty(), 0, bytes)?;
            Ok(file)
        };
        allocate().map(drop).inspect_err(|_: &io::Error| drop(remove(&path)))
    }
}

/// Returns the number in a file name that [`Directory::keep`] produced, or `None` for any other name.
fn number_of(name: &str, ending: &str) -> Option<u64> {
    match name.strip_prefix(DATABASE)?.strip_suffix(ending)? {
        "" => Some(1),
        number => number.strip_prefix('.')?.parse::<u32>().ok().map(u64::from),
    }
}

/// Creates a directory and its parents, and makes their creation durable. Otherwise, the directory could
/// vanish in a power failure, and the server would forget how it voted.
fn create(path: &Path) -> io::Result<()> {
    let missing = path.ancestors().take_while(|folder| !folder.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    // Sync the parent even if the directory already existed, because it may have been created right before a
    // crash.
    for folder in path.ancestors().take(missing.max(1)) {
        let parent = folder.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(())
}

fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(0o600);
    options
}

fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn backend(file: File) -> Result<Box<dyn StorageBackend>, StorageError> {
    let backend = FileBackend::new(file).map_err(|error| StorageError::Failed(error.to_string()))?;
    Ok(Box::new(backend))
}

fn failed(what: &str, name: &str) -> impl FnOnce(io::Error) -> StorageError {
    move |error| StorageError::Failed(format!("can't {what} {name}: {error}"))
}

impl DatabaseDirectory for Directory {
    fn acknowledge_copy(&self) {
        atomix_storage::acknowledge_copy(&self.lock);
    }

    fn file(&self, format: Format<'_>) -> Result<Box<dyn StorageBackend>, StorageError> {
        let path = self.path.join(DATABASE);
        if !path.try_exists().map_err(failed("look for", DATABASE))? {
            self.create_database(format)?;
        }
        let file = private().open(&path);
        let file = file.map_err(|error| StorageError::Unusable(format!("can't open {DATABASE}: {error}")))?;
        // Reject an empty file, which redb would silently initialize as a new database.
        if file.metadata().map_err(failed("read", DATABASE))?.len() == 0 {
            return Err(StorageError::Corrupt(format!("{DATABASE} is empty")));
        }
        // Sync the directory, because the file may have just been renamed, either above or right before a
        // crash.
        self.handle.sync_all().map_err(failed("sync", "the data directory"))?;
        backend(file)
    }

    fn set_aside(&self) -> Result<(), StorageError> {
        self.keep(DATABASE, SET_ASIDE)
    }

    fn keep_corrupt(&self) -> Result<(), StorageError> {
        let copy = self.path.join(UNFINISHED);
        let copied =
            std::fs::copy(self.path.join(DATABASE), &copy).and_then(|_| File::open(&copy)?.sync_all());
        if let Err(error) = copied {
            let _ = remove(&copy);
            return Err(StorageError::Failed(format!(
                "{DATABASE} is missing entries and must be copied before it can be repaired, but the copy \
                 failed ({error}); check the free disk space"
            )));
        }
        self.keep(UNFINISHED, CORRUPT)
    }

    fn space(&self) -> Option<Space> {
        let volume = rustix::fs::fstatvfs(&self.handle).ok().filter(|volume| volume.f_blocks > 0)?;
        let length = |name| std::fs::metadata(self.path.join(name)).map_or(0, |file| file.len());
        let mut space = Space::default();
        space.used = length(DATABASE) + length(RESERVE);
        space.free = volume.f_bavail.saturating_mul(volume.f_frsize);
        space.total = volume.f_blocks.saturating_mul(volume.f_frsize);
        space.headroom = space.free;
        Some(space)
    }

    fn has_space(&self, bytes: u64) -> bool {
        let there = self.allocate(UNFINISHED, bytes).is_ok();
        there && remove(&self.path.join(UNFINISHED)).is_ok()
    }

    fn keep_reserve(&self) -> Result<bool, StorageError> {
        let path = self.path.join(RESERVE);
        let kept = std::fs::metadata(&path).is_ok_and(|reserve| reserve.len() >= self.reserve_bytes);
        if kept || self.reserve_bytes == 0 {
            return Ok(true);
        }
        // Require twice the reserve's size. Otherwise, the next write might immediately need the reserve
        // again.
        match self.allocate(RESERVE, self.reserve_bytes.saturating_mul(2)) {
            Ok(()) => {}
            // If the file system can't preallocate space, run without a reserve.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => return Ok(true),
            Err(error)
                if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) =>
            {
                return Ok(false);
            }
            Err(error) => return Err(failed("create", RESERVE)(error)),
        }
        let reserve = private().open(&path).map_err(failed("open", RESERVE))?;
        reserve.set_len(self.reserve_bytes).map_err(failed("shorten", RESERVE))?;
        Ok(true)
    }

    fn release_reserve(&self) -> bool {
        std::fs::remove_file(self.path.join(RESERVE)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn formatted(directory: &Directory) -> Result<Box<dyn StorageBackend>, StorageError> {
        directory.file(&mut |file| {
            file.set_len(3).map_err(failed("extend", "it"))?;
            file.write(0, b"new").map_err(failed("write", "it"))
        })
    }

    #[test]
    fn other_users_and_processes_are_kept_out() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = folder.path().join("a/b");
        let directory = Directory::open(&path, 4096).expect("opens");
        formatted(&directory).expect("a file");
        assert_eq!(directory.keep_reserve(), Ok(true));
        assert!(matches!(Directory::open(&path, 4096), Err(StorageError::InUse(_))));
        let mode = |path: &Path| path.metadata().expect("is there").permissions().mode() & 0o777;
        assert_eq!(mode(&path), 0o700);
        for name in [LOCK, DATABASE, RESERVE] {
            assert_eq!(mode(&path.join(name)), 0o600, "{name}");
        }
        drop(directory);
        Directory::open(&path, 4096).expect("free again");
    }

    #[test]
    fn a_new_database_is_there_at_once_or_not_at_all() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let directory = Directory::open(folder.path(), 0).expect("opens");
        let broken = directory.file(&mut |file| {
            file.set_len(7).expect("grows");
            Err(StorageError::Failed("killed".into()))
        });
        assert!(matches!(broken, Err(StorageError::Failed(_))));
        assert!(!folder.path().join(DATABASE).exists());
        assert_eq!(formatted(&directory).expect("what was left is no obstacle").len().expect("length"), 3);
        let again = directory.file(&mut |_| panic!("formatted twice"));
        assert_eq!(again.expect("opens").len().expect("length"), 3);
    }

    #[test]
    fn the_directory_of_another_storage_is_refused() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(folder.path().join("log-1"), b"a vote").expect("writes");
        let directory = Directory::open(folder.path(), 0).expect("opens");
        assert!(matches!(formatted(&directory), Err(StorageError::Foreign(_))));
    }

    #[test]
    fn a_database_that_was_emptied_is_damaged() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let directory = Directory::open(folder.path(), 0).expect("opens");
        std::fs::write(folder.path().join(DATABASE), b"").expect("writes");
        assert!(matches!(formatted(&directory), Err(StorageError::Corrupt(_))));
    }

    #[test]
    fn the_reserve_is_kept_and_released() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let directory = Directory::open(folder.path(), 8192).expect("opens");
        assert!(!directory.release_reserve(), "there is none");
        assert_eq!(directory.keep_reserve(), Ok(true));
        assert_eq!(folder.path().join(RESERVE).metadata().expect("is there").len(), 8192);
        assert!(directory.release_reserve());
        assert!(directory.has_space(4096));
        assert!(!directory.has_space(u64::MAX >> 8), "no disk has that");
        assert!(!folder.path().join(UNFINISHED).exists(), "the probe is gone");
    }
}
