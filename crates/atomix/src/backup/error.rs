//! The error type for verifying and restoring backups.

use std::path::Path;

use crate::{DirectoryProblem, Effect, Error, HasEffect};

/// An error from verifying or restoring a backup.
///
/// A restore that fails with this error doesn't produce a new data directory.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The backup couldn't be read because of an I/O error.
    #[error("the backup can't be read: {0}")]
    Io(String),
    /// The input isn't a backup. The message describes what it appears to be instead.
    #[error("the source is neither a backup nor a data directory: {0}")]
    Foreign(String),
    /// The backup was written by a newer version of Atomix, in a format that this version can't read.
    #[error("the backup was written by a newer version of Atomix; use that version or later to read it")]
    OtherVersion,
    /// The backup is truncated, was modified, or has extra bytes at the end. The message says which.
    #[error("{0}")]
    #[doc(alias = "Corrupt")]
    Damaged(String),
    /// The backup is intact, but this application can't decode the state of one of its resources.
    #[error("the backup is intact, but this application can't read the data in it: {0}")]
    Unreadable(String),
    /// The new data directory can't be used.
    #[error(transparent)]
    Directory(Error),
}

impl BackupError {
    /// Converts this error to an `Error` about `source`, which can be a backup file or a data directory.
    pub(super) fn at(self, source: &Path) -> Error {
        let problem = match self {
            BackupError::Directory(error) => return error,
            BackupError::Io(_) => DirectoryProblem::Unusable,
            BackupError::Foreign(_) => DirectoryProblem::Foreign,
            BackupError::OtherVersion => DirectoryProblem::OtherVersion,
            BackupError::Damaged(_) => DirectoryProblem::Corrupt,
            BackupError::Unreadable(_) => DirectoryProblem::Unreadable,
        };
        Error::DataDirectory { path: source.into(), problem, reason: self.to_string() }
    }
}

atomix_resource::effect_methods!(BackupError);

impl HasEffect for BackupError {
    fn effect(&self) -> Effect {
        match self {
            BackupError::Io(_)
            | BackupError::Foreign(_)
            | BackupError::OtherVersion
            | BackupError::Damaged(_)
            | BackupError::Unreadable(_) => Effect::NotDone,
            BackupError::Directory(error) => error.effect(),
        }
    }
}

impl From<std::io::Error> for BackupError {
    fn from(error: std::io::Error) -> Self {
        BackupError::Io(error.to_string())
    }
}

impl From<BackupError> for Error {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Directory(error) => error,
            error => Error::with_effect_of(&error),
        }
    }
}
