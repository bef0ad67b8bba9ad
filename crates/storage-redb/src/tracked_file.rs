//! Wraps the database file in order to remember its I/O errors. redb returns an I/O error only once, and
//! afterward reports only that one occurred.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use atomix_storage::StorageError;
use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

/// A shared record of a file's I/O error, if it had one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fault(Arc<Mutex<Option<StorageError>>>);

impl Fault {
    /// Returns the recorded error. If there were several, a fatal error takes precedence over a full disk.
    pub(crate) fn seen(&self) -> Option<StorageError> {
        self.0.lock().clone()
    }

    fn note(&self, what: &str, error: &io::Error) {
        // We can recover from a full disk, unless it caused a sync to fail. After a failed sync, we no longer
        // know what is on the disk.
        let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let text = format!("can't {what} the database: {error}");
        let mut seen = self.0.lock();
        if is_full && what != "sync" {
            seen.get_or_insert(StorageError::Full(text));
        } else if !matches!(&*seen, Some(StorageError::Failed(_))) {
            *seen = Some(StorageError::Failed(text));
        }
    }
}

/// A file that records its I/O errors in a `Fault`.
#[derive(Debug)]
pub(crate) struct TrackedFile {
    file: Box<dyn StorageBackend>,
    fault: Fault,
}

impl TrackedFile {
    pub(crate) fn new(file: Box<dyn StorageBackend>) -> (TrackedFile, Fault) {
        let fault = Fault::default();
        (TrackedFile { file, fault: fault.clone() }, fault)
    }

    fn noting<T>(&self, what: &str, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| self.fault.note(what, error))
    }
}

impl StorageBackend for TrackedFile {
    fn len(&self) -> io::Result<u64> {
        self.noting("read", self.file.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.noting("read", self.file.read(offset, out))
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.noting("extend", self.file.set_len(length))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.noting("sync", self.file.sync_data())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.noting("write", self.file.write(offset, data))
    }

    fn close(&self) -> io::Result<()> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}
