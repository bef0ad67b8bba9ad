//! Fallbacks for servers that run an older release. Each function's comment names the last release that needs
//! it.
//!
//! The fallbacks for `atomix tasks run` are in the worker's own `legacy` module, because they use the
//! worker's private items.

use atomix::overview::Participant;
use atomix::queue::Queue;
use atomix::queue::op::{HasOrigins, ImportId, Imported, QueueStatus, Status};
use atomix::resource::Handle;
use atomix::{Atomix, Consistency, Error, ResourceError};

use crate::exit::{Failure, Result, failure};

/// Returns the number of clients that hold a lock in shared mode. Version 0.1.0 didn't support shared locks,
/// so this returns 0 on its servers and for locks that it created.
pub(crate) async fn readers(atomix: &Atomix, path: &str) -> Result<u32> {
    match atomix.read_write_lock(path).await {
        Err(Error::Resource(ResourceError::WrongKind { .. } | ResourceError::UnknownKind(_))) => Ok(0),
        lock => Ok(lock?.readers().await?),
    }
}

/// Converts the error from a query for clients, holders or waiters. Servers up to 0.1.1 don't support these
/// queries, so the message then tells the user to upgrade.
pub(crate) fn explain_version(error: Error) -> Failure {
    if matches!(error, Error::Resource(ResourceError::NotUnderstood { .. })) {
        return failure!(
            "the servers run a version that can't list clients, holders or waiters: upgrade them"
        );
    }
    error.into()
}

/// Returns the holders and waiters of a resource, or `None` on servers up to 0.1.1, which can't list them.
pub(crate) async fn participants(atomix: &Atomix, path: &str) -> Result<Option<Vec<Participant>>> {
    match atomix.participants_at(path).await {
        Err(Error::Resource(ResourceError::NotUnderstood { .. })) => Ok(None),
        found => Ok(Some(found?)),
    }
}

/// Returns the status of a queue, or `None` on servers up to 0.1.2, which don't support this query.
pub(crate) async fn queue_status(queue: &Handle<Queue>) -> Result<Option<QueueStatus>, ResourceError> {
    match queue.query(&Status {}, Consistency::Linearizable).await {
        Err(ResourceError::NotUnderstood { .. }) => Ok(None),
        answer => Ok(Some(answer?.1)),
    }
}

/// Checks whether an import must track its progress by counting tasks instead of by sending their origins. If
/// so, returns the import's ID and the number of records that were already imported.
///
/// Servers up to 0.1.3 don't support origins. `id_of_file` is the ID that the 0.1.3 command line gave to the
/// import, and `id_of_all` is the ID that this version uses when it has to count.
pub(crate) async fn counted_import(
    queue: &Handle<Queue>,
    id_of_file: ImportId,
    id_of_all: ImportId,
) -> Result<Option<(ImportId, u64)>> {
    // An import that started counting before the servers were upgraded must continue to count.
    for import in [id_of_file, id_of_all] {
        let counted = queue.query(&Imported { import }, Consistency::Linearizable).await?.1;
        if counted > 0 {
            return Ok(Some((import, counted)));
        }
    }
    match queue.query(&HasOrigins { origins: Vec::new() }, Consistency::Linearizable).await {
        Ok(_) => Ok(None),
        Err(ResourceError::NotUnderstood { .. }) => Ok(Some((id_of_all, 0))),
        Err(error) => Err(error.into()),
    }
}
