//! Restoring a cluster into a custom storage instead of a data directory.

use std::io::Read;

use atomix_protocol::EntryId;
use atomix_resource::Registry;
use atomix_server::Remains;
use atomix_storage::Storage;

use super::aging::failure;
use super::{BackupError, Restore};
use crate::Error;
use crate::families::families;

/// Restores a backup into an empty custom storage, creating a new cluster with a single server.
///
/// This is the equivalent of [`restore_from`](super::restore_from) for storage other than a data directory.
/// The function closes the storage, so you must open it again to start a replica with it. Start the new
/// cluster's other servers with empty storage.
///
/// If the process is killed during the restore, you must clear the storage and restore again.
///
/// ```no_run
/// # fn example(storage: Box<dyn atomix::Storage>) -> Result<(), Box<dyn std::error::Error>> {
/// let backup = std::fs::File::open("atomix.backup")?;
/// atomix::backup::restore_into(backup, storage, |registry| registry)?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// Returns [`BackupError::Directory`] if the storage isn't empty or fails. Also fails for the same reasons as
/// [`verify`](super::verify).
pub fn restore_into(
    backup: impl Read,
    storage: Box<dyn Storage>,
    register: impl FnOnce(Registry) -> Registry,
) -> Result<EntryId, BackupError> {
    Ok(Restore::new().to_storage(backup, storage, register)?.last_entry())
}

/// Creates a new single-server cluster from a stopped server's data. The data is read from `source` and
/// written to `storage`, which must be empty.
///
/// Use this function when a majority of the voters is permanently lost. Apart from its source, it behaves
/// like [`restore_into`].
///
/// The source goes through the same recovery as when its server starts, so this function may modify the
/// source in order to repair it.
///
/// # Errors
/// Returns [`BackupError::Directory`] if the source can't be read or contains no state. Also fails for the
/// same reasons as [`restore_into`].
pub fn restore_between(
    mut source: Box<dyn Storage>,
    mut storage: Box<dyn Storage>,
    register: impl FnOnce(Registry) -> Registry,
) -> Result<EntryId, BackupError> {
    let remains =
        Remains::of(&mut *source).map_err(|error| BackupError::Directory(Error::opening(None, error)))?;
    atomix_server::restore(remains, &mut *storage, &mut register(families()))
        .map_err(|error| failure(None, error))
}
