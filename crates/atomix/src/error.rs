//! The crate's `Error` type, and conversions to it from client, server and storage errors.

use std::fmt;
#[cfg(all(unix, feature = "server"))]
use std::path::Path;
use std::path::PathBuf;

use atomix_client::{ClientError, Denial, DifferentClusters};
#[cfg(all(unix, feature = "server"))]
use atomix_host::files::{self, Need};
use atomix_protocol::text::brief;
use atomix_resource::grant::Lost;
use atomix_resource::stream::StreamEnd;
use atomix_resource::{CallError, Effect, HasEffect, Reason, ResourceError, TransactionError};
#[cfg(all(unix, feature = "server"))]
use atomix_server::ServerError;
#[cfg(all(unix, feature = "server"))]
use atomix_storage::StorageError;

/// An error from a client, a resource handle or an embedded server.
///
/// The `?` operator converts the errors of all handles to this type, and you can make it convert them to
/// [a custom error type](#custom-error-types) too. The conversion preserves the error's [`Effect`], which
/// tells you whether the failed call changed anything:
///
/// - [*Not done*](Error::is_not_done): the call had no effect and won't take effect later, so you can safely
///   retry it.
/// - [*Unknown*](Error::is_unknown): the call may have taken effect, or may still do so. To find out whether
///   a write was applied, make a linearizable read with the same client.
/// - *Done*: the call took effect, but its result is missing.
///
/// When you decide whether to retry a call, you should check the effect instead of matching on the variant.
///
/// ```
/// use atomix::{Effect, Error, HasEffect, ResourceError};
///
/// fn advice(error: &Error) -> &'static str {
///     match error.effect() {
///         Effect::NotDone => "retry",
///         Effect::Unknown => "check before you retry",
///         Effect::Done => "do not repeat it",
///     }
/// }
///
/// assert_eq!(advice(&ResourceError::Undecodable.into()), "do not repeat it");
/// ```
///
/// # What the conversion keeps
///
/// An error that is specific to one resource type, such as `MapError::Unreadable`, `QueueError::Full` or a
/// custom resource's [`CallError::Refused`], becomes [`Error::Refused`] if it is *not done*, and
/// [`Error::Resource`] otherwise. In both cases, [`Error::downcast_ref`] returns the original error.
///
/// # Custom error types
///
/// Each handle has its own error type, such as `MapError`, and transactions return [`TransactionError`].
/// Implementing `From<atomix::Error>` for your error type doesn't cover these, because `?` performs only one
/// conversion. Write a generic `From` implementation instead. You can then use `?` on every Atomix call, and
/// return your error type from [`try_run`](crate::Transaction::try_run):
///
/// ```
/// # #[cfg(all(unix, feature = "tcp", feature = "collections"))]
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use atomix::{DistributedMap, Transaction};
///
/// #[derive(Debug, thiserror::Error)]
/// enum ShopError {
///     #[error("sold out")]
///     SoldOut,
///     #[error("a call to Atomix failed")]
///     Atomix(#[source] atomix::Error), // don't use `#[from]` here
/// }
///
/// impl<E: Into<atomix::Error>> From<E> for ShopError {
///     fn from(error: E) -> Self {
///         ShopError::Atomix(error.into())
///     }
/// }
///
/// async fn restock(stock: &DistributedMap<String, u32>, item: &str) -> Result<(), ShopError> {
///     stock.put(item, &1).await?;
///     Ok(())
/// }
///
/// async fn sell(stock: &DistributedMap<String, u32>, item: &str) -> Result<(), ShopError> {
///     Transaction::try_run(async |txn| {
///         let count = stock.within(&txn).get(item).await?.unwrap_or(0);
///         if count == 0 {
///             return Err(ShopError::SoldOut);
///         }
///         stock.within(&txn).put(item, &(count - 1));
///         Ok(())
///     })
///     .await
/// }
///
/// # let cluster = atomix::Cluster::dev(1).await?;
/// # let atomix = cluster.client().await?;
/// let stock = atomix.map("/stock").await?;
/// restock(&stock, "apples").await?;
/// sell(&stock, "apples").await?;
/// assert!(matches!(sell(&stock, "apples").await, Err(ShopError::SoldOut)));
/// # Ok(cluster.shutdown().await?) }
/// # #[cfg(not(all(unix, feature = "tcp", feature = "collections")))]
/// # fn main() {}
/// ```
///
/// If your type also converts from another crate's error, such as `std::io::Error`, the compiler rejects the
/// generic implementation as conflicting (E0119). In that case, implement `From` for each error type that
/// your calls return. For `try_run` and the reads in its closure, you only need the implementation for
/// `TransactionError`:
///
/// ```
/// #[derive(Debug, thiserror::Error)]
/// enum ShopError {
///     #[error(transparent)]
///     Io(#[from] std::io::Error),
///     #[error("a call to Atomix failed")]
///     Atomix(#[from] atomix::Error),
/// }
///
/// impl From<atomix::TransactionError> for ShopError {
///     fn from(error: atomix::TransactionError) -> Self {
///         ShopError::Atomix(error.into())
///     }
/// }
/// ```
///
/// Your error should return the Atomix error from `source()`. [`Error::effect_of`] relies on this, and so
/// does a task queue worker, which doesn't count an attempt that failed because Atomix is out of space.
///
/// For a single call, it is shorter to write `.map_err(atomix::Error::from)?`.
///
/// If you use `anyhow::Error` or `Box<dyn std::error::Error + Send + Sync>`, you don't need to write any
/// conversions. Call [`Error::effect_of`] to get the effect of such an error.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// A setting is invalid, or conflicts with another setting.
    Settings(String),
    /// The data directory can't be used.
    DataDirectory {
        /// The path of the data directory.
        path: PathBuf,
        /// What is wrong with the directory.
        problem: DirectoryProblem,
        /// Details about the problem, such as the operating system's error message.
        reason: String,
    },
    /// A custom storage couldn't be opened or read.
    Storage(String),
    /// Another running process has the same identity as this server, because one data directory is a copy of
    /// the other.
    DuplicateIdentity(String),
    /// The server can't listen on its address.
    CannotListen {
        /// The address that the server tried to listen on.
        address: String,
        /// The cause, such as the operating system's error message.
        reason: String,
    },
    /// The client couldn't reach any server in time, or none of the servers that it reached knew of a leader.
    Unreachable {
        /// The addresses that the client tried.
        tried: Vec<String>,
        /// The last problem that the client encountered.
        reason: String,
    },
    /// The listed servers belong to different clusters.
    DifferentClusters(DifferentClusters),
    /// The embedded server's disk failed, so the server no longer serves clients.
    ///
    /// The rest of the cluster keeps running, and the server still responds to status requests until its
    /// process exits. To recover, repair the disk and restart the process.
    DiskFailed(String),
    /// The embedded server stopped, for example because it detected a broken invariant. It is up to your
    /// application whether to restart it.
    Stopped(String),
    /// The client's session ended. Commands that were in progress may have taken effect.
    SessionEnded,
    /// The client closed, but this many of the one-way messages that it sent on a bus weren't delivered, or
    /// their delivery couldn't be confirmed.
    MessagesLost(u64),
    /// A resource rejected the operation, so nothing was changed. [`Error::downcast_ref`] returns the
    /// resource's original error.
    Refused(Reason),
    /// A lock, leadership or permit was lost. The work that depended on it was canceled, and may be partly
    /// done.
    Lost(Lost),
    /// An event stream ended.
    StreamEnded(StreamEnd),
    /// An operation on a resource failed to return a result. The [`ResourceError`] tells you whether the
    /// operation was *not done*, *unknown* or *done*.
    Resource(ResourceError),
    /// The cluster rejected this client because it is missing a permission, certificate or access token, or
    /// because it reached a limit.
    Denied(Denial),
    /// One part of a transaction failed, so none of the transaction's changes were applied.
    Transaction(TransactionError),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Settings(text) => f.write_str(text),
            Self::Refused(reason) => f.write_str(reason),
            Self::DataDirectory { path, problem, reason } => {
                write!(f, "data directory {}: {problem}: {reason}", path.display())
            }
            Self::Storage(reason) => write!(f, "storage: {reason}"),
            Self::DuplicateIdentity(reason) => write!(f, "duplicate identity: {reason}"),
            Self::CannotListen { address, reason } => {
                write!(f, "can't listen at {}: {}", brief(address), brief(reason))
            }
            Self::Unreachable { tried, reason } => {
                write!(
                    f,
                    "no server could handle the request (tried {}): {}",
                    brief(tried.join(", ")),
                    brief(reason)
                )
            }
            Self::DifferentClusters(error) => fmt::Display::fmt(error, f),
            Self::DiskFailed(reason) => {
                write!(f, "the disk failed, so this server no longer serves requests: {reason}")
            }
            Self::Stopped(reason) => write!(f, "the server has stopped: {reason}"),
            Self::SessionEnded => write!(f, "the session has ended"),
            Self::MessagesLost(messages) => fmt::Display::fmt(&ClientError::MessagesLost(*messages), f),
            Self::Lost(error) => fmt::Display::fmt(error, f),
            Self::StreamEnded(error) => fmt::Display::fmt(error, f),
            Self::Resource(error) => fmt::Display::fmt(error, f),
            Self::Denied(error) => fmt::Display::fmt(error, f),
            Self::Transaction(error) => fmt::Display::fmt(error, f),
        }
    }
}

/// If the error was caused by a full disk, a full queue or an exceeded quota, `source()` returns that cause.
/// A task queue worker can therefore recognize the cause even if your handler wraps the error in another
/// type.
impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Refused(reason) => reason.shortage(),
            Self::Resource(error) => error.source(),
            Self::Transaction(error) => error.source(),
            _ => None,
        }
    }
}

impl From<DifferentClusters> for Error {
    fn from(error: DifferentClusters) -> Self {
        Error::DifferentClusters(error)
    }
}

impl From<Lost> for Error {
    fn from(error: Lost) -> Self {
        Error::Lost(error)
    }
}

impl From<StreamEnd> for Error {
    fn from(error: StreamEnd) -> Self {
        Error::StreamEnded(error)
    }
}

impl From<ResourceError> for Error {
    fn from(error: ResourceError) -> Self {
        Error::Resource(error)
    }
}

impl Error {
    /// Converts an error that has no matching variant, preserving its `Effect`. If the failed call is known
    /// to have changed nothing, the result is [`Error::Refused`]. Otherwise, it is `Error::Resource`.
    pub(crate) fn with_effect_of(
        error: &(impl HasEffect + std::error::Error + Clone + Send + Sync + 'static),
    ) -> Self {
        match error.effect() {
            Effect::NotDone => Error::Refused(Reason::keeping(error.to_string(), error.clone())),
            Effect::Unknown | Effect::Done => Error::Resource(ResourceError::with_effect_of(error)),
        }
    }
}

atomix_resource::effect_methods!(Error);

impl HasEffect for Error {
    fn effect(&self) -> Effect {
        match self {
            Error::Settings(_)
            | Error::DataDirectory { .. }
            | Error::Storage(_)
            | Error::DuplicateIdentity(_)
            | Error::CannotListen { .. }
            | Error::Unreachable { .. }
            | Error::DifferentClusters(_)
            | Error::Refused(_) => Effect::NotDone,
            Error::DiskFailed(_) | Error::Stopped(_) | Error::SessionEnded => Effect::Unknown,
            Error::MessagesLost(_) => Effect::Done,
            Error::Lost(lost) => lost.effect(),
            Error::StreamEnded(end) => end.effect(),
            Error::Denied(denial) => denial.effect(),
            Error::Resource(error) => error.effect(),
            Error::Transaction(error) => error.effect(),
        }
    }
}

/// The reason why a data directory can't be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DirectoryProblem {
    /// Another process is using the directory.
    InUse,
    /// The directory can't be created, opened or written.
    Unusable,
    /// Reading or writing a file in the directory failed with an I/O error.
    Failing,
    /// The data is corrupt, so the server can't start. If you give the server an empty directory, it can join
    /// the cluster as a new member.
    Corrupt,
    /// The log is corrupt, and the lost entries can't be fetched from another server because this server is
    /// the only voter.
    Irreparable,
    /// The directory contains files that belong to another program.
    Foreign,
    /// The data is intact, but another version of Atomix wrote it in a format that this version can't read.
    OtherVersion,
    /// The directory belongs to a different cluster than the listed servers do.
    OtherCluster,
    /// The data is intact, but this application can't decode the state of one of the resources.
    Unreadable,
    /// The data is intact, but the server sealed the directory to protect committed writes that the cluster's
    /// leader didn't have. No server will start in a sealed directory.
    ///
    /// You can either restore the cluster from this directory, or give up those writes and start the server
    /// with an empty directory.
    Sealed,
}

impl fmt::Display for DirectoryProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DirectoryProblem::InUse => "in use",
            DirectoryProblem::Unusable => "unusable",
            DirectoryProblem::Failing => "failing",
            DirectoryProblem::Corrupt => "corrupt",
            DirectoryProblem::Irreparable => "corrupt beyond repair",
            DirectoryProblem::Sealed => "sealed",
            DirectoryProblem::Foreign => "foreign",
            DirectoryProblem::OtherVersion => "written by another version",
            DirectoryProblem::Unreadable => "unreadable by this application",
            DirectoryProblem::OtherCluster => "part of another cluster",
        })
    }
}

#[cfg(all(unix, feature = "server"))]
impl Error {
    /// Converts an error from opening or reading a storage. `path` is the data directory, if there is one.
    pub(crate) fn opening(path: Option<&Path>, error: StorageError) -> Self {
        Error::of_storage(path, Need::WriteDirectory, error)
    }

    /// Converts an error from a data directory that was opened read-only.
    #[cfg(feature = "file")]
    pub(crate) fn reading(path: &Path, error: StorageError) -> Self {
        Error::of_storage(Some(path), Need::ReadDirectory, error)
    }

    fn of_storage(path: Option<&Path>, need: Need, error: StorageError) -> Self {
        let problem = match &error {
            StorageError::InUse(_) => DirectoryProblem::InUse,
            StorageError::Corrupt(_) | StorageError::BadSnapshot(_) => DirectoryProblem::Corrupt,
            StorageError::Foreign(_) => DirectoryProblem::Foreign,
            StorageError::OtherVersion(_) => DirectoryProblem::OtherVersion,
            StorageError::Failed(_) | StorageError::Full(_) => DirectoryProblem::Failing,
            _ => DirectoryProblem::Unusable,
        };
        let reason = match error {
            // Avoid repeating "in use" or "corrupt", which the `DirectoryProblem` already adds to the
            // message.
            StorageError::InUse(_) => "another process has it open".into(),
            StorageError::Corrupt(detail) => detail,
            other => path.map_or_else(|| other.to_string(), |path| with_obstacle(&other, path, need)),
        };
        Error::directory(path, problem, reason)
    }

    fn directory(path: Option<&Path>, problem: DirectoryProblem, reason: String) -> Self {
        match path {
            Some(path) => Error::DataDirectory { path: path.into(), problem, reason },
            None => Error::Storage(reason),
        }
    }

    /// Converts an error that prevented the server from starting.
    pub(crate) fn starting(path: Option<&Path>, error: ServerError) -> Self {
        match error {
            ServerError::Storage(error) => Error::opening(path, error),
            ServerError::Restore(reason) => Error::directory(path, DirectoryProblem::Unreadable, reason),
            error => Error::stopped(path, error),
        }
    }

    /// Converts an error that made a running server stop.
    pub(crate) fn stopped(path: Option<&Path>, error: ServerError) -> Self {
        use atomix_server::StopReason;
        match error {
            ServerError::Settings(reason) | ServerError::MustStop(StopReason::InMemory(reason)) => {
                Error::Settings(reason)
            }
            ServerError::CannotListen { address, reason } => Error::CannotListen { address, reason },
            ServerError::MustStop(StopReason::DuplicateIdentity(reason)) => Error::DuplicateIdentity(reason),
            ServerError::MustStop(StopReason::ForeignCluster(reason)) => {
                Error::directory(path, DirectoryProblem::OtherCluster, reason)
            }
            ServerError::MustStop(reason @ StopReason::Contradicted(_)) => {
                Error::directory(path, DirectoryProblem::Sealed, reason.to_string())
            }
            ServerError::MustStop(StopReason::Damaged(reason)) => {
                Error::directory(path, DirectoryProblem::Irreparable, reason)
            }
            ServerError::Storage(error) => Error::DiskFailed(match path {
                Some(path) => format!(
                    "data directory {}: {}",
                    path.display(),
                    with_obstacle(&error, path, Need::WriteDirectory)
                ),
                None => error.to_string(),
            }),
            error => Error::Stopped(error.to_string()),
        }
    }
}

/// Returns the message of `error`. If a file's owner or mode may have caused the error, adds how to fix that.
#[cfg(all(unix, feature = "server"))]
fn with_obstacle(error: &StorageError, path: &Path, need: Need) -> String {
    let may_be_denied = matches!(error, StorageError::Failed(_) | StorageError::Unusable(_));
    match may_be_denied.then(|| files::obstacle(path, need)).flatten() {
        Some((_, cause)) => format!("{error}: {cause}"),
        None => error.to_string(),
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
            ClientError::MessagesLost(messages) => Error::MessagesLost(messages),
            other => Error::with_effect_of(&other),
        }
    }
}

impl<E: fmt::Display + Send + Sync + 'static> From<CallError<E>> for Error {
    fn from(error: CallError<E>) -> Self {
        let message = error.to_string();
        match error {
            CallError::Refused(error) => Error::Refused(Reason::rejection(message, error)),
            CallError::Resource(error) => Error::Resource(error),
            // This is only needed because `CallError` is non-exhaustive.
            _ => Error::Resource(ResourceError::Unknown(message.into())),
        }
    }
}

#[cfg(all(test, feature = "collections", feature = "coordination", feature = "messaging"))]
mod tests {
    use atomix_collections::{MapError, WatchEnd};
    use atomix_coordination::{GroupError, LockError};
    use atomix_messaging::{BusError, MessageError};
    use atomix_resource::grant::{Denied, Refusal};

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
        assert_eq!(Error::from(LockError::Deleted), Error::Refused(LockError::Deleted.to_string().into()));
        let unknown = Error::from(BusError::TimedOut);
        assert!(matches!(&unknown, Error::Resource(error) if error.is_unknown()), "{unknown}");
    }

    #[test]
    fn only_a_stale_token_counts_as_fenced_at_a_fence() {
        use atomix_coordination::FenceError;
        let [token, greatest] = [7, 12].map(|index| atomix_resource::Index(index).into());
        let stale = FenceError::Stale { token, greatest };
        assert!(Error::from(stale.clone()).is_fenced());
        assert!(!Error::from(FenceError::Damaged(stale.to_string().into())).is_fenced());
    }

    #[track_caller]
    fn check(error: impl HasEffect + Into<Error> + Into<anyhow::Error> + Clone, effect: Effect) {
        assert_eq!(error.effect(), effect);
        let erased: anyhow::Error = error.clone().into();
        assert_eq!(Error::effect_of(&*erased), Some(effect), "{erased}");
        assert_eq!(Error::effect_of(&*erased.context("in a handler")), Some(effect));
        let error: Error = error.into();
        assert_eq!(error.effect(), effect, "{error}");
        assert!(effect == Effect::NotDone || !matches!(error, Error::Refused(_)), "{error}");
        assert!(error.to_string().matches("done").count() <= 1, "{error}");
    }

    #[test]
    fn each_conversion_keeps_the_effect() {
        let reason = || atomix_resource::encoding::EncodingError::new("r");
        check(GroupError::Lost { may_have_run: false }, Effect::NotDone);
        check(GroupError::Lost { may_have_run: true }, Effect::Unknown);
        check(GroupError::NoOutput("r".into()), Effect::Done);
        check(BusError::Busy, Effect::NotDone);
        check(BusError::Unanswered, Effect::Unknown);
        check(BusError::TimedOut, Effect::Unknown);
        check(BusError::Disconnected, Effect::Unknown);
        check(BusError::UnreadableAnswer(reason()), Effect::Done);
        check(MessageError::Unreadable(reason()), Effect::NotDone);
        check(LockError::from(Denied::Refused(Refusal::Held)), Effect::NotDone);
        check(GroupError::from(Denied::Refused(Refusal::TimedOut)), Effect::NotDone);
        check(Lost, Effect::Unknown);
        check(reason(), Effect::NotDone);
        check(reason().with_effect(Effect::Done), Effect::Done);
        check(Denied::Resource(ResourceError::Unknown("r".into())), Effect::Unknown);
        check(Denial::Forbidden, Effect::NotDone);
        check(crate::NotDone::Busy, Effect::NotDone);
        check(crate::FenceRefusal::NoSuchLock, Effect::NotDone);
        check(crate::admin::TransferRefused::TimedOut, Effect::Unknown);
        check(ClientError::SessionEnded, Effect::Unknown);
        check(ClientError::MessagesLost(2), Effect::Done);
        check(ClientError::Denied(Denial::Forbidden), Effect::NotDone);
        for end in [WatchEnd::Lagged, WatchEnd::SessionEnded, WatchEnd::Deleted, WatchEnd::Undecodable] {
            check(end.clone(), end.effect());
        }
        for (error, effect) in [
            (ResourceError::NotOpen, Effect::NotDone),
            (ResourceError::PartlyDone("r".into()), Effect::Unknown),
            (ResourceError::Unconfirmed("r".into()), Effect::Done),
        ] {
            check(MapError::from(error.clone()), effect);
            check(LockError::from(error.clone()), effect);
            check(crate::QueueError::from(error.clone()), effect);
            check(crate::shards::ShardsError::from(error.clone()), effect);
            check(TransactionError::from(error.clone()), effect);
            #[cfg(feature = "variables")]
            check(crate::ValueError::from(error.clone()), effect);
            check(CallError::<String>::from(error), effect);
        }
    }
}
