//! The errors of a storage.

use thiserror::Error;

/// Why a storage failed.
///
/// After any error but [`StorageError::Full`] and [`StorageError::BadSnapshot`] the server stops using the
/// storage; it never retries. The exception is a failed read of a [`StorageReader`](crate::StorageReader),
/// which begins a repair. The texts are for operators: they name the failed step, the file and the error of
/// the operating system.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
// Implements D5 of protocol.md.
pub enum StorageError {
    /// The device or file system refused a write, a sync or a read.
    #[error("{0}")]
    Failed(String),
    /// No space left. The failed call had no effect, and the caller may repeat it.
    #[error("no space left: {0}")]
    Full(String),
    /// The data is corrupt in a way that a crash can't explain. Such data is never truncated.
    #[error("corrupt: {0}")]
    Corrupt(String),
    /// Another process uses the data directory.
    #[error("in use by another process: {0}")]
    InUse(String),
    /// The data directory can't be created, opened or written.
    #[error("{0}")]
    Unusable(String),
    /// The data directory holds files that do not belong to a server.
    #[error("{0}")]
    Foreign(String),
    /// The data is whole, but its format belongs to another version.
    #[error("{0}")]
    OtherVersion(String),
    /// The bytes of a snapshot do not match its description, or no snapshot has that description. Nothing has
    /// changed.
    #[error("snapshot does not verify: {0}")]
    BadSnapshot(String),
}
