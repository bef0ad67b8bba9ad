//! Why a server did not start, or stopped.

use atomix_engine::StopReason;
use atomix_storage::StorageError;
use thiserror::Error;

/// Why a server did not start, or stopped by itself. Such an error is final: remove its cause, then start the
/// server again.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ServerError {
    /// Options that can't work, or that contradict each other.
    #[error("{0}")]
    Settings(String),
    /// The storage failed.
    #[error("storage: {0}")]
    Storage(#[source] StorageError),
    /// The server can't listen at its address.
    #[error("can't listen at {address}: {reason}")]
    CannotListen {
        /// The address.
        address: String,
        /// The error of the transport.
        reason: String,
    },
    /// The state can't be restored from its snapshot.
    #[error("{0}")]
    Restore(String),
    /// The engine found a reason for which this server must not continue.
    #[error("{0}")]
    MustStop(#[source] StopReason),
    /// An invariant did not hold, or the state machine panicked on a committed command.
    #[error("panicked: {0}")]
    Panicked(String),
    /// The server has stopped without leaving the cluster.
    #[error(
        "this server has stopped, but is still a member, because no leader removed it in time; the leader replaces and removes it when it has been gone for a while"
    )]
    StillMember,
    /// The server was shut down.
    #[error("shut down")]
    ShutDown,
    /// The operating system refused a thread or random numbers.
    #[error("{0}")]
    System(String),
}
