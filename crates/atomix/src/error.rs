//! Everything that can go wrong for an embedder.

use std::fmt;
#[cfg(unix)]
use std::path::Path;
use std::path::PathBuf;

use atomix_client::{ClientError, Denial, DifferentClusters};
use atomix_resource::grant::Lost;
use atomix_resource::stream::StreamEnd;
use atomix_resource::{CallError, ResourceError};
#[cfg(unix)]
use atomix_server::ServerError;
#[cfg(unix)]
use atomix_storage::StorageError;
use thiserror::Error;

/// Everything that can go wrong for an embedder.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Error {
    /// Settings that can't work, or do not go together.
    #[error("{0}")]
    Settings(String),
    /// The data directory can't be used.
    #[error("data directory {}: {problem}: {reason}", path.display())]
    DataDirectory {
        /// The directory.
        path: PathBuf,
        /// What is wrong with it.
        problem: DirectoryProblem,
        /// In detail.
        reason: String,
    },
    /// A custom storage failed to open or to read.
    #[error("storage: {0}")]
    Storage(String),
    /// Another live process uses this server's identity. Its data directory is a copy.
    #[error("duplicate identity: {0}")]
    DuplicateIdentity(String),
    /// The server can't listen at this address.
    #[error("can't listen at {address}: {reason}")]
    CannotListen {
        /// The address.
        address: String,
        /// The error of the operating system.
        reason: String,
    },
    /// No server of the cluster was reached, or none that knows a leader, in time.
    #[error("no server reached in time (tried {}): {reason}", tried.join(", "))]
    Unreachable {
        /// The addresses tried.
        tried: Vec<String>,
        /// The last problem that the client met.
        reason: String,
    },
    /// The servers listed belong to different clusters.
    #[error(transparent)]
    DifferentClusters(#[from] DifferentClusters),
    /// The disk of this process's server failed, so the server has stopped serving. Until the process ends,
    /// the server still answers status requests. The rest of the cluster goes on. To recover, repair the disk
    /// and restart the process.
    #[error("the disk failed, and this server serves no more: {0}")]
    DiskFailed(String),
    /// The server in this process has stopped, for example because an invariant was broken. The program
    /// decides whether to restart it.
    #[error("the server has stopped: {0}")]
    Stopped(String),
    /// The session has ended.
    #[error("the session has ended")]
    SessionEnded,
    /// A resource refused an operation. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The program has lost a lock, a leadership or a permit. The work that needed it was cancelled.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// A stream of events has ended.
    #[error(transparent)]
    StreamEnded(#[from] StreamEnd),
    /// An operation has no reply from its resource. [`ResourceError`] distinguishes *not done* from
    /// *unknown*.
    #[error(transparent)]
    Resource(#[from] ResourceError),
    /// The cluster does not serve this client: it lacks a right, a certificate or a token, or has reached a limit.
    #[error(transparent)]
    Denied(Denial),
}

/// What is wrong with a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DirectoryProblem {
    /// Another process uses it.
    InUse,
    /// It can't be created, opened or written.
    Unusable,
    /// The system refused to read or to write a file in it.
    Failing,
    /// Its contents are damaged, and no server can start with it. An empty directory can join as a new
    /// member.
    Corrupt,
    /// Its log is damaged, and its server is the only voter. So no other server can restore the lost entries.
    Irreparable,
    /// It contains files of another program.
    Foreign,
    /// It is intact, but another version of Atomix wrote it in a format that this version can't read.
    OtherVersion,
    /// It belongs to another cluster than the servers listed.
    OtherCluster,
    /// It is intact, but this program can't read the state of a resource in it.
    Unreadable,
}

impl fmt::Display for DirectoryProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DirectoryProblem::InUse => "in use",
            DirectoryProblem::Unusable => "unusable",
            DirectoryProblem::Failing => "failing",
            DirectoryProblem::Corrupt => "corrupt",
            DirectoryProblem::Irreparable => "damaged for good",
            DirectoryProblem::Foreign => "foreign",
            DirectoryProblem::OtherVersion => "of another version",
            DirectoryProblem::Unreadable => "unreadable for this program",
            DirectoryProblem::OtherCluster => "of another cluster",
        })
    }
}

#[cfg(unix)]
impl Error {
    /// Converts an error from opening or reading a storage. `path` is the data directory, if there is one.
    pub(crate) fn opening(path: Option<&Path>, error: StorageError) -> Self {
        let problem = match &error {
            StorageError::InUse(_) => DirectoryProblem::InUse,
            StorageError::Corrupt(_) | StorageError::BadSnapshot(_) => DirectoryProblem::Corrupt,
            StorageError::Foreign(_) => DirectoryProblem::Foreign,
            StorageError::OtherVersion(_) => DirectoryProblem::OtherVersion,
            StorageError::Failed(_) | StorageError::Full(_) => DirectoryProblem::Failing,
            _ => DirectoryProblem::Unusable,
        };
        let reason = match error {
            // `DirectoryProblem` already contains the words "in use" or "corrupt".
            StorageError::InUse(_) => "another process has it open".into(),
            StorageError::Corrupt(detail) => detail,
            other => other.to_string(),
        };
        Error::directory(path, problem, reason)
    }

    fn directory(path: Option<&Path>, problem: DirectoryProblem, reason: String) -> Self {
        match path {
            Some(path) => Error::DataDirectory { path: path.into(), problem, reason },
            None => Error::Storage(reason),
        }
    }

    /// Converts the reason why the server did not start.
    pub(crate) fn starting(path: Option<&Path>, error: ServerError) -> Self {
        match error {
            ServerError::Storage(error) => Error::opening(path, error),
            ServerError::Restore(reason) => Error::directory(path, DirectoryProblem::Unreadable, reason),
            error => Error::stopped(path, error),
        }
    }

    /// Converts the reason why the server stopped by itself.
    pub(crate) fn stopped(path: Option<&Path>, error: ServerError) -> Self {
        use atomix_server::StopReason;
        match error {
            ServerError::Settings(reason) => Error::Settings(reason),
            ServerError::CannotListen { address, reason } => Error::CannotListen { address, reason },
            ServerError::MustStop(StopReason::DuplicateIdentity(reason)) => Error::DuplicateIdentity(reason),
            ServerError::MustStop(StopReason::ForeignCluster(reason)) => {
                Error::directory(path, DirectoryProblem::OtherCluster, reason)
            }
            ServerError::MustStop(StopReason::Damaged(reason)) => {
                Error::directory(path, DirectoryProblem::Irreparable, reason)
            }
            ServerError::Storage(error) => Error::DiskFailed(match path {
                Some(path) => format!("data directory {}: {error}", path.display()),
                None => error.to_string(),
            }),
            error => Error::Stopped(error.to_string()),
        }
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Settings(reason) => Error::Settings(reason),
            ClientError::Unreachable { tried, reason } => {
                Error::Unreachable { tried: tried.iter().map(ToString::to_string).collect(), reason }
            }
            ClientError::DifferentClusters(different) => Error::DifferentClusters(different),
            ClientError::Denied(denial) => Error::Denied(denial),
            ClientError::SessionEnded => Error::SessionEnded,
            other => Error::Stopped(other.to_string()),
        }
    }
}

impl<E: fmt::Display> From<CallError<E>> for Error {
    fn from(error: CallError<E>) -> Self {
        match error {
            CallError::Resource(error) => Error::Resource(error),
            refusal => Error::Refused(refusal.to_string()),
        }
    }
}

#[cfg(all(test, feature = "collections", feature = "coordination", feature = "messaging"))]
mod tests {
    use atomix_collections::{MapError, WatchEnd};
    use atomix_coordination::{GroupError, LockError};
    use atomix_messaging::{BusError, MessageError};

    use super::*;

    /// Each of them fits `?` in a function that returns [`Error`].
    #[test]
    fn errors_of_all_handles_fit() {
        let gone = ResourceError::Deleted;
        for error in [
            Error::from(gone.clone()),
            MapError::from(gone.clone()).into(),
            GroupError::from(gone.clone()).into(),
            BusError::from(gone.clone()).into(),
            CallError::<String>::from(gone.clone()).into(),
            WatchEnd::Deleted.into(),
        ] {
            assert_eq!(error, Error::Resource(gone.clone()));
        }
        assert_eq!(Error::from(Lost), Error::Lost(Lost));
        assert_eq!(Error::from(MessageError::Ended(StreamEnd::Ended)), Error::StreamEnded(StreamEnd::Ended));
        assert_eq!(Error::from(LockError::Deleted), Error::Refused(LockError::Deleted.to_string()));
        let unknown = Error::from(BusError::TimedOut);
        assert!(matches!(&unknown, Error::Resource(error) if error.is_unknown()), "{unknown}");
    }
}
