//! The reasons for which a server stops by itself.

use thiserror::Error;

/// Why a server must stop.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StopReason {
    /// Another live process uses this server's identity.
    #[error("another live process uses the identity of this data directory: {0}")]
    DuplicateIdentity(String),
    /// The data directory belongs to another cluster than the listed servers.
    #[error("the data directory belongs to another cluster: {0}")]
    ForeignCluster(String),
    /// A snapshot can't be read, or the entries after it.
    #[error("{0}")]
    Restore(String),
    /// The log is corrupt, and the lost entries exist nowhere else, since this server is the only voter.
    #[error("{0}")]
    #[doc(alias = "Corrupt")]
    Damaged(String),
    /// A leader lacks entries that are committed here. The driver seals the storage, so that they stay.
    #[error(
        "{0}; other servers have lost acknowledged writes, as after a rollback of their disks, and this may be the last \
         copy. To keep these writes, stop all servers, and form a new cluster from this server's data with `atomix \
         restore`. To give them up, check that the others have a leader, and start this server with an empty directory"
    )]
    Contradicted(String),
    /// The cluster uses a feature, a kind, an operation or a revision that this server's program lacks.
    #[error("{0}")]
    Outdated(String),
    /// An operator has removed this server, which has started from seeds.
    #[error("{0}")]
    Removed(String),
    /// The leader has removed this server, which has started from seeds. The driver sets its data aside, and
    /// starts it again.
    #[error(
        "the leader has removed this member, because it was gone or has left; start it with an empty storage"
    )]
    MustJoinAgain,
}
