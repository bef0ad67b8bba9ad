//! Verifying backups, and creating a new cluster from a backup or a data directory.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::SystemTime;

use atomix_host::files::{self, Need};
use atomix_protocol::EntryId;
use atomix_resource::Registry;
use atomix_server::{Remains, ServerError};
use atomix_session::table::Restored;
use atomix_storage::Storage;
use atomix_storage_file::{ReadOnlyStorage, UnfinishedDirectory};

use super::{BackupError, Header, Restore, format};
use crate::families::families;
use crate::{ClusterId, Error, Index, ResourceSize};

/// A summary of the contents of a verified backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    header: Header,
    version: &'static str,
    resources: Vec<ResourceSize>,
}

impl Summary {
    /// Returns the ID of the cluster that was backed up.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.header.cluster()
    }

    /// Returns the index of the last log entry that the backup includes.
    #[must_use]
    pub fn index(&self) -> Index {
        self.header.index()
    }

    /// Returns the size of the backed-up state in bytes.
    #[must_use]
    pub fn state_bytes(&self) -> u64 {
        self.header.meta.size
    }

    /// Returns the time at which the backup started, if it was recorded. See [`Header::time`] for details.
    #[must_use]
    pub fn time(&self) -> Option<SystemTime> {
        self.header.time()
    }

    /// Returns the resources in the backup and their sizes, sorted by path.
    #[must_use]
    pub fn resources(&self) -> &[ResourceSize] {
        &self.resources
    }

    /// Returns the oldest version of Atomix that can restore the backup.
    ///
    /// This is the version whose features the cluster had enabled. For a backup taken during an
    /// [upgrade hold](crate::upgrade), it is therefore still the previous version.
    #[must_use]
    pub fn version(&self) -> &str {
        self.version
    }
}

/// Checks that this application can restore a backup, without writing anything.
///
/// This function verifies the checksums and then loads the whole state into memory, just as a restore does.
/// It blocks while it reads.
///
/// Use `register` to add your custom resource types. If you have none, pass `|registry| registry`.
///
/// # Errors
/// Fails if the backup is incomplete or corrupt, or if this application can't decode its state.
pub fn verify(
    mut backup: impl Read,
    register: impl FnOnce(Registry) -> Registry,
) -> Result<Summary, BackupError> {
    let (remains, header) = read(&mut backup)?;
    summarize(remains, header, register(families()))
}

/// The result of checking a backup with [`check`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Checked {
    /// This application can restore the backup.
    Restorable(Summary),
    /// The checksums are correct, but the backup contains the listed resource types, which this application
    /// doesn't know. None of the state was decoded.
    UnknownKinds(Vec<String>),
}

/// Checks a backup that may contain resource types that this application doesn't know.
///
/// This function behaves like [`verify`], except that it reports unknown resource types in its result instead
/// of failing.
///
/// # Errors
/// Fails if the backup is incomplete or corrupt, or if its state can't be decoded for a reason other than an
/// unknown resource type.
pub fn check(
    mut backup: impl Read,
    register: impl FnOnce(Registry) -> Registry,
) -> Result<Checked, BackupError> {
    let (remains, header) = read(&mut backup)?;
    let registry = register(families());
    let parts = remains.snapshot.as_ref().and_then(|(_, bytes)| Restored::split(bytes).ok());
    let unknown = parts.map(|(_, resources)| registry.unknown_kinds(resources)).unwrap_or_default();
    if unknown.is_empty() {
        summarize(remains, header, registry).map(Checked::Restorable)
    } else {
        Ok(Checked::UnknownKinds(unknown.into_iter().collect()))
    }
}

fn summarize(remains: Remains, header: Header, mut registry: Registry) -> Result<Summary, BackupError> {
    let version = remains.needed_version(&mut registry).map_err(|error| match error {
        ServerError::Restore(reason) => BackupError::Unreadable(reason),
        error => BackupError::Unreadable(error.to_string()),
    })?;
    Ok(Summary { header, version, resources: registry.all_sizes() })
}

/// Creates a new single-server cluster from a backup file or from the data directory of a stopped server.
///
/// The function returns the ID of the last log entry that the new cluster takes over from the old one. Any
/// entries that are missing from the source are lost, even if other servers had them. The source isn't
/// modified.
///
/// `data_dir` must be empty or not exist yet, and it can be a mount point. If the process is killed during
/// the restore, no server will start in that directory until you restore into it successfully.
///
/// The new cluster rejects the old cluster's servers and clients. Its fencing tokens are greater than all
/// tokens that the old cluster issued.
///
/// Entries that have expired since a backup was taken remain expired, as described for [`Restore`]. A data
/// directory doesn't record the date, so its TTLs and delays continue where they were when its server
/// stopped.
///
/// Use `register` to add your custom resource types. If you have none, pass `|registry| registry`. This
/// function blocks while it reads and writes.
///
/// # Errors
/// - Returns [`Error::DataDirectory`] if the source is corrupt, in use, or neither a backup nor a data
///   directory. The same error is returned if `data_dir` can't be written.
/// - Returns [`Error::Settings`] if `data_dir` isn't empty.
///
/// If the source is a backup, [`restore_from`] reports more specific errors.
pub fn restore(
    source: impl AsRef<Path>,
    data_dir: impl AsRef<Path>,
    register: impl FnOnce(Registry) -> Registry,
) -> Result<EntryId, Error> {
    let source = source.as_ref();
    let data_dir = data_dir.as_ref();
    refuse_occupied(data_dir)?;
    if !source.is_dir() {
        let file =
            File::open(source).map_err(|error| BackupError::Io(files::explained(&error, source, Need::Read)));
        return file
            .and_then(|file| restore_from(file, data_dir, register))
            .map_err(|error| error.at(source));
    }
    let opening = |error| Error::reading(source, error);
    let mut storage = ReadOnlyStorage::open(source).map_err(opening)?;
    let directory = create(data_dir)?;
    let remains = Remains::of(&mut storage).map_err(opening)?;
    let restore =
        |storage: &mut dyn Storage| atomix_server::restore(remains, storage, &mut register(families()));
    fill(directory, restore).map_err(|error| match error {
        ServerError::Restore(_) => Error::starting(Some(source), error),
        error => Error::starting(Some(data_dir), error),
    })
}

/// Reads a backup from a stream and restores it into `data_dir`, creating a new single-server cluster.
///
/// See [`restore`] for the requirements and guarantees.
///
/// # Errors
/// Returns [`BackupError::Directory`] if `data_dir` isn't empty or can't be written. Also fails for the same
/// reasons as [`verify`].
pub fn restore_from(
    backup: impl Read,
    data_dir: impl AsRef<Path>,
    register: impl FnOnce(Registry) -> Registry,
) -> Result<EntryId, BackupError> {
    Ok(Restore::new().to_directory(backup, data_dir, register)?.last_entry())
}

pub(super) fn read(backup: &mut dyn Read) -> Result<(Remains, Header), BackupError> {
    let mut state = Vec::new();
    let header = format::read(backup, &mut state)?;
    Ok((Remains { snapshot: Some((header.meta.clone(), state.into())), entries: Vec::new() }, header))
}

pub(super) fn refuse_occupied(data_dir: &Path) -> Result<(), Error> {
    let problem = if data_dir.exists() && !data_dir.is_dir() {
        "exists and is not a directory".into()
    } else {
        match UnfinishedDirectory::obstacle(data_dir)
            .map_err(|error| Error::opening(Some(data_dir), error))?
        {
            Some(name) if atomix_storage_file::is_reserved(&data_dir.join(&name)) => {
                "already contains a server's data".into()
            }
            Some(name) => format!("already contains {name}"),
            None => return Ok(()),
        }
    };
    let remedy = "a restore never overwrites anything, so choose a new or empty directory";
    Err(Error::Settings(format!("{} {problem}: {remedy}", data_dir.display())))
}

pub(super) fn create(data_dir: &Path) -> Result<UnfinishedDirectory, Error> {
    UnfinishedDirectory::create(data_dir).map_err(|error| Error::opening(Some(data_dir), error))
}

/// Calls `restore` with the directory's storage, and marks the directory as finished if it succeeds.
pub(super) fn fill<T>(
    directory: UnfinishedDirectory,
    restore: impl FnOnce(&mut dyn Storage) -> Result<T, ServerError>,
) -> Result<T, ServerError> {
    let mut storage = directory.storage().map_err(ServerError::Storage)?;
    let restored = restore(&mut storage)?;
    drop(storage);
    directory.finish().map_err(ServerError::Storage)?;
    Ok(restored)
}
