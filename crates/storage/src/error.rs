//! The error type for storage backends.

use thiserror::Error;

/// An error from a storage backend.
///
/// Most errors are fatal: the server stops using the storage and never retries. It continues only after
/// [`StorageError::Full`], [`StorageError::BadSnapshot`], or a failed read by a
/// [`StorageReader`](crate::StorageReader), which starts a repair.
///
/// The messages are meant for operators. They identify the step that failed, the file and the operating
/// system's error.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
// Implements D5 of protocol/disks.md.
pub enum StorageError {
    /// A write, sync or read failed on the device or file system.
    #[error("{0}")]
    Failed(String),
    /// There is no space left. The failed call had no effect, and the caller may retry it.
    #[error("no space left: {0}")]
    Full(String),
    /// The data is corrupt in a way that a crash can't explain. The storage never truncates such data.
    #[error("corrupt: {0}")]
    Corrupt(String),
    /// Another process is using the data directory.
    #[error("in use by another process: {0}")]
    InUse(String),
    /// The data directory can't be created, opened or written to.
    #[error("{0}")]
    Unusable(String),
    /// The data directory contains files that don't belong to a server.
    #[error("{0}")]
    Foreign(String),
    /// The data is intact, but another version of Atomix wrote it in a format that this version can't read.
    #[error("{0}")]
    OtherVersion(String),
    /// A snapshot's contents don't match its metadata, or no snapshot has the given metadata. Nothing was
    /// changed.
    #[error("snapshot is corrupt: {0}")]
    BadSnapshot(String),
}
