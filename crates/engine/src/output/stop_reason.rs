//! The reasons why a server stops itself.

use atomix_protocol::advice::REJOIN;
use thiserror::Error;

/// The reason why a server must stop itself.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StopReason {
    /// Another running process is using this server's identity.
    #[error("another running process is using this data directory's identity: {0}")]
    DuplicateIdentity(String),
    /// The data directory belongs to a different cluster than the servers that are listed in the settings.
    #[error("the data directory belongs to another cluster: {0}")]
    ForeignCluster(String),
    /// The server can't read a snapshot, or the log entries that follow it.
    #[error("{0}")]
    Restore(String),
    /// The log is corrupt. The lost entries can't be fetched from anywhere else, because this server is the
    /// only voter.
    #[error("{0}")]
    #[doc(alias = "Corrupt")]
    Damaged(String),
    /// A leader is missing entries that this server knows to be committed. The server's storage is sealed so
    /// that those entries are preserved.
    #[error(
        "{0}; other servers have lost acknowledged writes, possibly because their disks were rolled back, \
         and this server may have the last copy. Don't delete this directory. Back up the other servers \
         first, because you will have to discard either their writes or this server's. To keep this \
         server's writes, stop all servers and use `atomix restore` to form a new cluster from this \
         server's data. To discard them, check that the others have a leader, move this directory aside, \
         and start this server with an empty directory"
    )]
    Contradicted(String),
    /// The cluster uses a feature, resource type, operation or code revision that this server doesn't
    /// support.
    #[error("{0}")]
    Outdated(String),
    /// The server would have to help form a new cluster, but its data directory is kept in memory.
    #[error("{0}")]
    InMemory(String),
    /// An operator removed this server from the cluster. Applies only to servers that started from seeds.
    #[error("{0}")]
    Removed(String),
    /// The leader removed this server from the cluster. Applies only to servers that started from seeds.
    ///
    /// The server normally recovers by moving its data aside and joining the cluster again.
    #[error("the leader has removed this member, because it was gone or has left; {REJOIN}")]
    MustJoinAgain,
}
