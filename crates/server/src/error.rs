//! The error type for a server that fails to start or stops running.

use atomix_engine::StopReason;
use atomix_storage::StorageError;
use thiserror::Error;

/// The reason why a server failed to start or stopped by itself.
///
/// The server doesn't recover from these errors. You must fix the cause and then start the server again.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ServerError {
    /// The options are invalid or contradict each other.
    #[error("{0}")]
    Settings(String),
    /// The storage failed.
    #[error("storage: {0}")]
    Storage(#[source] StorageError),
    /// The server can't listen at its address.
    #[error("can't listen at {address}: {reason}")]
    CannotListen {
        /// The address on which the server tried to listen.
        address: String,
        /// The error message from the transport.
        reason: String,
    },
    /// The state couldn't be restored from its snapshot.
    #[error("{0}")]
    Restore(String),
    /// The server detected a condition under which it must not continue.
    #[error("{0}")]
    MustStop(#[source] StopReason),
    /// An internal invariant was violated, or the state machine panicked while applying a committed command.
    #[error("panicked: {0}")]
    Panicked(String),
    /// The server stopped, but is still a cluster member because no leader removed it in time.
    #[error(
        "this server has stopped but is still a member, because no leader removed it in time; the leader \
         will eventually replace this server and remove it from the cluster"
    )]
    StillMember,
    /// The server was shut down.
    #[error("shut down")]
    ShutDown,
    /// The operating system couldn't start a thread or provide random numbers.
    #[error("{0}")]
    System(String),
}
