//! Handles what older versions left in a cluster's data.

use atomix::queue::Queue;
use atomix::queue::op::{ImportId, Imported};
use atomix::resource::Handle;
use atomix::{Atomix, Consistency, Error, ResourceError};

use crate::exit::Result;

/// Returns the number of clients that hold a lock in shared mode. Version 0.1.0 didn't support shared locks,
/// so this returns 0 for locks that it created, even before the upgrade is finished.
pub(crate) async fn readers(atomix: &Atomix, path: &str) -> Result<u32> {
    match atomix.read_write_lock(path).await {
        Err(Error::Resource(ResourceError::WrongKind { .. } | ResourceError::UnknownKind(_))) => Ok(0),
        lock => Ok(lock?.readers().await?),
    }
}

/// Checks whether an earlier run of this import tracked its progress by counting tasks instead of by sending
/// their origins. If so, returns the import's ID and the number of records that were already imported.
///
/// `id_of_file` is the ID that the 0.1.3 command line gave to the import, and `id_of_all` is the ID that
/// later versions used with servers that didn't support origins.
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
    Ok(None)
}
