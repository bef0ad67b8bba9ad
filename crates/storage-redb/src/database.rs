//! Transactions, and opening the database again after an error. After an I/O error, redb accepts nothing
//! more.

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

/// Estimated space of a transaction beyond its own bytes, for pages that are rewritten from leaf to root.
const OVERHEAD_BYTES: u64 = 1 << 20;

/// Why a transaction failed.
#[derive(Debug)]
pub(crate) enum Problem {
    /// An error of redb.
    Database(Box<redb::Error>),
    /// An error of this crate.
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

/// The database of one server, which all its threads share.
#[derive(Debug)]
pub(crate) struct Shared {
    home: Box<dyn DatabaseDirectory>,
    cache_bytes: usize,
    /// `None` before recovery, and while the database can't be opened again. The write lock is taken only to
    /// open it; transactions share the read lock.
    open: RwLock<Option<Open>>,
    /// Whether the last write found no space.
    full: AtomicBool,
    /// The error of the device that has kept the database from opening. Such an error is final (D5).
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

    /// Opens the database, unless it is open and has not failed. redb then verifies every page.
    ///
    /// # Errors
    /// If it can't be opened, or has a final error.
    pub(crate) fn open(&self) -> Result<(), StorageError> {
        let mut open = self.open.write();
        match open.as_ref().map(|open| open.fault.seen()) {
            // Another thread has already opened it.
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

    /// Closes the database, and gives it another name. The next [`Shared::open`] creates an empty one.
    pub(crate) fn set_aside(&self) -> Result<(), StorageError> {
        *self.open.write() = None;
        self.home.set_aside()
    }

    /// See [`DatabaseDirectory::keep_corrupt`].
    pub(crate) fn keep_corrupt(&self) -> Result<(), StorageError> {
        self.home.keep_corrupt()
    }

    /// Runs a read transaction, which sees what was durable when it began.
    pub(crate) fn read<T>(
        &self,
        mut run: impl FnMut(&ReadTransaction) -> Result<T, Problem>,
    ) -> Result<T, StorageError> {
        let read = self.with(|database| run(&database.begin_read()?));
        if !matches!(read, Err(StorageError::Full(_))) {
            return read;
        }
        // A write on any thread found no space. The stored data is intact, so open the database again.
        self.open()?;
        self.with(|database| run(&database.begin_read()?))
    }

    /// Runs a write transaction, which is durable on return. `bytes` is the approximate amount of new data.
    /// If there is no other space, the reserve is used.
    ///
    /// # Errors
    /// [`StorageError::Full`] if there is no space. The transaction then counts as not done, but may be in
    /// the database all the same. `run` must allow for both.
    pub(crate) fn write<T>(
        &self,
        bytes: u64,
        mut run: impl FnMut(&WriteTransaction) -> Result<T, Problem>,
    ) -> Result<T, StorageError> {
        // Check the free space first: a failed write costs as much as opening the database again.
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

    /// Returns whether the reserve exists, and creates it if possible.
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
        // The database could not be opened again, because there was no space. The next call retries.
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
        // Only the version number has a fixed place. The rest of the value may differ in later versions.
        Some(version) if version > MARKED_VERSION => Err(Problem::Ours(StorageError::OtherVersion(format!(
            "the database has version {version}, but this application only reads versions up to \
             {MARKED_VERSION}; use a later release of Atomix"
        )))),
        Some(FORMAT_VERSION | MARKED_VERSION) if unseal(FORMAT.as_bytes(), found.value()).is_some() => Ok(()),
        _ => Err(Problem::Ours(StorageError::Corrupt("the version of the database is corrupt".into()))),
    }
}

/// Translates an error. redb returns an I/O error only once, and later only reports that there was one. So
/// the error that `fault` remembers comes first.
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
