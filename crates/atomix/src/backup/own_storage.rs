//! New clusters in another storage than a data directory.

use std::io::Read;

use atomix_protocol::EntryId;
use atomix_resource::Registry;
use atomix_server::{Remains, ServerError};
use atomix_storage::Storage;

use super::BackupError;
use super::restoring::read;
use crate::Error;
use crate::families::families;

/// Does the same as [`restore_from`](super::restore_from), for an empty storage of any kind. The call closes the
/// storage. Open it again, and start one replica with it. The other instances start with empty storages.
///
/// If the process is killed during the call, empty the storage and restore again.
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
/// Those of [`verify`](super::verify). [`BackupError::Directory`] if the storage is not empty, or has failed.
pub fn restore_into(
    mut backup: impl Read,
    storage: Box<dyn Storage>,
    register: impl FnOnce(Registry) -> Registry,
) -> Result<EntryId, BackupError> {
    fill(storage, read(&mut backup)?.0, register(families()))
}

/// Does the same as [`restore_into`], with the storage of a stopped server as the source. Use it after a majority
/// of the voters is lost. The source recovers as at a start of its server, which may repair it.
///
/// # Errors
/// As [`restore_into`]. [`BackupError::Directory`] also if the source can't be read, or has no state.
pub fn restore_between(
    mut source: Box<dyn Storage>,
    storage: Box<dyn Storage>,
    register: impl FnOnce(Registry) -> Registry,
) -> Result<EntryId, BackupError> {
    let remains =
        Remains::of(&mut *source).map_err(|error| BackupError::Directory(Error::opening(None, error)))?;
    fill(storage, remains, register(families()))
}

fn fill(
    mut storage: Box<dyn Storage>,
    remains: Remains,
    mut machine: Registry,
) -> Result<EntryId, BackupError> {
    atomix_server::restore(remains, &mut *storage, &mut machine).map_err(|error| match error {
        ServerError::Restore(reason) => BackupError::Unreadable(reason),
        error => BackupError::Directory(Error::starting(None, error)),
    })
}
