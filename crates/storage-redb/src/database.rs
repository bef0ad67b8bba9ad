//! Runs transactions, and reopens the database when necessary. After an I/O error, including a full disk,
//! redb rejects all operations until the database is reopened.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use atomix_storage::{Space, StorageError};
use parking_lot::RwLock;
use redb::{
    Builder, CommitError, Database, DatabaseError, ReadTransaction, ReadableDatabase, StorageBackend,
    TableError, TransactionError, WriteTransaction,
};

use crate::directory::DatabaseDirectory;
use crate::tables::{
    FORMAT, FORMAT_VERSION, LOG, MARKED_VERSION, META, PIECES, SNAPSHOTS, put_version, unseal,
};
use crate::tracked_file::{Fault, TrackedFile};

/// The estimated space that a transaction needs in addition to its data, because redb rewrites pages from
/// leaf to root.
const OVERHEAD_BYTES: u64 = 1 << 20;

/// Why a transaction failed.
#[derive(Debug)]
pub(crate) enum Problem {
    /// An error from redb.
    Database(Box<redb::Error>),
    /// An error that this crate detected.
    Ours(StorageError),
}

macro_rules! from_redb {
    ($($error:ty),*) => {
        $(impl From<$error> for Problem {
            fn from(error: $error) -> Self {
                Problem::Database(Box::new(error.into()))
            }
        })*
    };
}
from_redb!(redb::StorageError, TableError, TransactionError, CommitError, DatabaseError);

impl From<StorageError> for Problem {
    fn from(error: StorageError) -> Self {
        Problem::Ours(error)
    }
}

/// The database handle that the storage, its snapshot writer and its reader share.
#[derive(Debug)]
pub(crate) struct Shared {
    home: Box<dyn DatabaseDirectory>,
    cache_bytes: usize,
    /// The open database. `None` before recovery, and after a failed attempt to reopen it. Transactions hold
    /// the read lock, and the write lock is needed only to open or close the database.
    open: RwLock<Option<Open>>,
    /// Whether the last write failed because the disk was full.
    full: AtomicBool,
    /// A device error that occurred while opening the database. Such an error is fatal (D5).
    failed: OnceLock<StorageError>,
}

#[derive(Debug)]
struct Open {
    database: Database,
    fault: Fault,
}

impl Shared {
    pub(crate) fn new(home: Box<dyn DatabaseDirectory>, cache_bytes: usize) -> Self {
        Shared {
            home,
            cache_bytes,
            open: RwLock::new(None),
            full: AtomicBool::new(false),
            failed: OnceLock::new(),
        }
    }

    /// Opens the database, or reopens it if it ran out of space. redb verifies every page when it opens a
    /// database.
    ///
    /// # Errors
    /// Returns an error if the database can't be opened, or if a fatal error occurred earlier.
    pub(crate) fn open(&self) -> Result<(), StorageError> {
        let mut open = self.open.write();
        match open.as_ref().map(|open| open.fault.seen()) {
            // The database is already open and hasn't failed.
            Some(None) => return Ok(()),
            None | Some(Some(StorageError::Full(_))) => {}
            Some(Some(error)) => return Err(error),
        }
        // Close the old database first, because it holds a lock on the file.
        *open = None;
        if let Some(error) = self.failed.get() {
            return Err(error.clone());
        }
        let file = self.home.file(&mut |file| format(file, self.cache_bytes));
        match file.and_then(|file| open_database(file, self.cache_bytes)) {
            Err(error @ StorageError::Failed(_)) => return Err(self.failed.get_or_init(|| error).clone()),
            opened => *open = Some(opened?),
        }
        Ok(())
    }

    /// Closes the database and renames its file. The next call to [`Shared::open`] creates an empty database.
    pub(crate) fn set_aside(&self) -> Result<(), StorageError> {
        *self.open.write() = None;
        self.home.set_aside()
    }

    /// See [`DatabaseDirectory::keep_corrupt`].
    pub(crate) fn keep_corrupt(&self) -> Result<(), StorageError> {
        self.home.keep_corrupt()
    }

    pub(crate) fn acknowledge_copy(&self) {
        self.home.acknowledge_copy();
    }

    /// Runs a read transaction, which sees the data that was durable when it started.
    pub(crate) fn read<T>(
        &self,
        mut run: impl FnMut(&ReadTransaction) -> Result<T, Problem>,
    ) -> Result<T, StorageError> {
        let read = self.with(|database| run(&database.begin_read()?));
        if !matches!(read, Err(StorageError::Full(_))) {
            return read;
        }
        // A write, possibly on another thread, ran out of space and made redb reject this read. The stored
        // data is intact, so reopen the database and retry.
        self.open()?;
        self.with(|database| run(&database.begin_read()?))
    }

    /// Runs a write transaction and commits it durably, using the reserve if the disk is full. `bytes` is the
    /// approximate amount of new data.
    ///
    /// # Errors
    /// Returns [`StorageError::Full`] if there is no space. The transaction then counts as failed, but may
    /// have been committed anyway. Because it may be retried, `run` must handle both cases.
    pub(crate) fn write<T>(
        &self,
        bytes: u64,
        mut run: impl FnMut(&WriteTransaction) -> Result<T, Problem>,
    ) -> Result<T, StorageError> {
        // If the disk was full, check for space first, because a failed write forces us to reopen the
        // database.
        if self.full.load(Ordering::Relaxed) {
            let needed = bytes.saturating_mul(2).saturating_add(OVERHEAD_BYTES);
            if !self.home.has_space(needed) && !self.home.release_reserve() {
                return Err(StorageError::Full(format!("less than {needed} bytes are free")));
            }
        }
        let mut result = self.write_once(&mut run);
        if matches!(result, Err(StorageError::Full(_))) && self.home.release_reserve() {
            result = self.write_once(&mut run);
        }
        self.full.store(matches!(result, Err(StorageError::Full(_))), Ordering::Relaxed);
        result
    }

    fn write_once<T>(
        &self,
        run: &mut impl FnMut(&WriteTransaction) -> Result<T, Problem>,
    ) -> Result<T, StorageError> {
        self.open()?;
        self.with(|database| {
            let mut transaction = database.begin_write()?;
            transaction.set_two_phase_commit(true);
            let result = run(&transaction)?;
            transaction.commit()?;
            Ok(result)
        })
    }

    /// Creates the reserve file if it is missing and there is enough space. Returns `false` if there wasn't
    /// enough space.
    pub(crate) fn has_room(&self) -> Result<bool, StorageError> {
        let room = self.home.keep_reserve()?;
        if room {
            self.full.store(false, Ordering::Relaxed);
        }
        Ok(room)
    }

    pub(crate) fn space(&self) -> Option<Space> {
        self.home.space()
    }

    fn with<T>(&self, run: impl FnOnce(&Database) -> Result<T, Problem>) -> Result<T, StorageError> {
        let open = self.open.read();
        // The database couldn't be reopened because the disk was full. A later call will try again.
        let Some(open) = &*open else {
            return Err(StorageError::Full("the database is closed until the disk has free space".into()));
        };
        run(&open.database).map_err(|problem| explain(problem, &open.fault))
    }
}

fn builder(cache_bytes: usize) -> Builder {
    let mut builder = Builder::new();
    builder.set_cache_size(cache_bytes).set_check_integrity_on_open(true);
    builder
}

/// Creates the tables in an empty file, and stores the version of the format.
fn format(file: Box<dyn StorageBackend>, cache_bytes: usize) -> Result<(), StorageError> {
    let (tracked_file, fault) = TrackedFile::new(file);
    let make = || {
        let database = builder(cache_bytes).create_with_backend(tracked_file)?;
        let mut transaction = database.begin_write()?;
        transaction.set_two_phase_commit(true);
        put_version(&transaction, FORMAT_VERSION)?;
        transaction.open_table(LOG)?;
        transaction.open_table(SNAPSHOTS)?;
        transaction.open_table(PIECES)?;
        transaction.commit()?;
        database.close()?;
        Ok(())
    };
    make().map_err(|problem| explain(problem, &fault))
}

fn open_database(file: Box<dyn StorageBackend>, cache_bytes: usize) -> Result<Open, StorageError> {
    let (tracked_file, fault) = TrackedFile::new(file);
    let open = || {
        let database = builder(cache_bytes).create_with_backend(tracked_file)?;
        check_format(&database)?;
        Ok(database)
    };
    Ok(Open { database: open().map_err(|problem| explain(problem, &fault))?, fault })
}

fn check_format(database: &Database) -> Result<(), Problem> {
    let not_ours = || Problem::Ours(StorageError::Foreign("the database was not written by Atomix".into()));
    let transaction = database.begin_read()?;
    let table = match transaction.open_table(META) {
        Err(TableError::Storage(error)) => return Err(error.into()),
        Err(_) => return Err(not_ours()),
        Ok(table) => table,
    };
    let found = table.get(FORMAT)?.ok_or_else(not_ours)?;
    let version = found.value().first_chunk::<4>().map(|bytes| u32::from_le_bytes(*bytes));
    match version {
        // Check for a newer version before checking the CRC, because newer versions may encode the rest of
        // the value differently.
        Some(version) if version > MARKED_VERSION => Err(Problem::Ours(StorageError::OtherVersion(format!(
            "the database uses format version {version}, but this application only reads versions up to \
             {MARKED_VERSION}; use a newer release of Atomix"
        )))),
        Some(FORMAT_VERSION | MARKED_VERSION) if unseal(FORMAT.as_bytes(), found.value()).is_some() => Ok(()),
        _ => Err(Problem::Ours(StorageError::Corrupt("the version of the database is corrupt".into()))),
    }
}

/// Converts a problem into a `StorageError`. redb returns an I/O error only once, and afterward reports only
/// that one occurred, so the error that `fault` remembers takes precedence.
fn explain(problem: Problem, fault: &Fault) -> StorageError {
    let error = match problem {
        Problem::Ours(error) => return error,
        Problem::Database(error) => *error,
    };
    if let Some(seen) = fault.seen() {
        return seen;
    }
    match error {
        redb::Error::DatabaseAlreadyOpen => {
            StorageError::InUse("another process has opened the database".into())
        }
        redb::Error::UpgradeRequired(_) => StorageError::OtherVersion(error.to_string()),
        redb::Error::Io(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            StorageError::Foreign(format!("the file is not a redb database: {error}"))
        }
        redb::Error::Corrupted(text) => StorageError::Corrupt(text),
        error => StorageError::Failed(error.to_string()),
    }
}
