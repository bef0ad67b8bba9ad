//! Fallbacks for servers of earlier releases. Each names the last release that needs it.
//!
//! The worker of `atomix tasks run` has a `legacy` of its own, which needs the worker's private parts.

use atomix::overview::Participant;
use atomix::queue::Queue;
use atomix::queue::op::{HasOrigins, ImportId, Imported, QueueStatus, Status};
use atomix::resource::Handle;
use atomix::{Atomix, Consistency, Error, ResourceError};

use crate::exit::{Failure, Result, failure};

/// Returns the number of clients that share a lock. The last release whose locks can't be shared is 0.1.0.
pub(crate) async fn readers(atomix: &Atomix, path: &str) -> Result<u32> {
    match atomix.read_write_lock(path).await {
        Err(Error::Resource(ResourceError::WrongKind { .. } | ResourceError::UnknownKind(_))) => Ok(0),
        lock => Ok(lock?.readers().await?),
    }
}

/// Converts the error of a query for clients. The last release without such queries is 0.1.1.
pub(crate) fn explain_version(error: Error) -> Failure {
    if matches!(error, Error::Resource(ResourceError::NotUnderstood { .. })) {
        return failure!(
            "the servers run a version that can't list clients, holders or waiters: upgrade them"
        );
    }
    error.into()
}

/// Returns the holders and waiters of a resource, if the servers name them. The last release that does not is 0.1.1.
pub(crate) async fn participants(atomix: &Atomix, path: &str) -> Result<Option<Vec<Participant>>> {
    match atomix.participants_at(path).await {
        Err(Error::Resource(ResourceError::NotUnderstood { .. })) => Ok(None),
        found => Ok(Some(found?)),
    }
}

/// Returns the status of a queue, if the servers know that query. The last release without it is 0.1.2.
pub(crate) async fn queue_status(queue: &Handle<Queue>) -> Result<Option<QueueStatus>, ResourceError> {
    match queue.query(&Status {}, Consistency::Linearizable).await {
        Err(ResourceError::NotUnderstood { .. }) => Ok(None),
        answer => Ok(Some(answer?.1)),
    }
}

/// Returns the id and the count of an import that must count its tasks, instead of sending their origins. The last
/// release without origins is 0.1.3, whose own imports have `id_of_file`.
pub(crate) async fn counted_import(
    queue: &Handle<Queue>,
    id_of_file: ImportId,
    id_of_all: ImportId,
) -> Result<Option<(ImportId, u64)>> {
    // An import that began before the upgrade goes on in the same way.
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
