//! Reads a backup or a data directory: to check it, or to make a new cluster from it.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::SystemTime;

use atomix_host::files::{self, Need};
use atomix_protocol::EntryId;
use atomix_resource::Registry;
use atomix_server::{Remains, ServerError};
use atomix_session::table::Restored;
use atomix_storage_file::{ReadOnlyStorage, UnfinishedDirectory};

use super::{BackupError, Header, format};
use crate::families::families;
use crate::{ClusterId, Error, Index, ResourceSize};

/// What a verified backup contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    header: Header,
    version: &'static str,
    resources: Vec<ResourceSize>,
}

impl Summary {
    /// Returns the cluster whose state this is.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.header.cluster()
    }

    /// Returns the index of the last log entry in the state.
    #[must_use]
    pub fn index(&self) -> Index {
        self.header.index()
    }

    /// Returns the length of the state.
    #[must_use]
    pub fn state_bytes(&self) -> u64 {
        self.header.meta.size
    }

    /// Returns when the backup began: see [`Header::time`].
    #[must_use]
    pub fn time(&self) -> Option<SystemTime> {
        self.header.time()
    }

    /// Returns the resources, in the order of their paths.
    #[must_use]
    pub fn resources(&self) -> &[ResourceSize] {
        &self.resources
    }

    /// Returns the version of Atomix whose features the cluster had switched on. That version and later ones
    /// can restore the backup. During a [held upgrade](crate::upgrade), it is still the previous version.
    #[must_use]
    pub fn version(&self) -> &str {
        self.version
    }
}

/// Checks that this program can restore a backup, and writes nothing. It compares the checksums, and reads
/// the whole state into memory, as a restore does.
///
/// `register` adds the program's own kinds of resources. The call blocks while it reads.
///
/// # Errors
/// If the backup is not whole, or this program can't read its state.
pub fn verify(
    mut backup: impl Read,
    register: impl FnOnce(Registry) -> Registry,
) -> Result<Summary, BackupError> {
    let (remains, header) = read(&mut backup)?;
    summarize(remains, header, register(families()))
}

/// What [`check`] has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Checked {
    /// This program can restore the backup.
    Restorable(Summary),
    /// The checksums are right, but the backup has resources of these kinds, which this program lacks. No state
    /// was decoded.
    UnknownKinds(Vec<String>),
}

/// Does the same as [`verify`], but also accepts a backup with kinds of resources that this program lacks.
///
/// # Errors
/// If the backup is not whole, or this program can't read its state for another reason.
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

/// Makes a new cluster of one server from a backup, or from the data directory of a stopped server. Returns
/// the last entry of the old log in it. The source is only read.
///
/// The new data directory must be missing or empty, and may be a mount point. If the process is killed, no
/// server starts in that directory until another restore has succeeded.
///
/// Entries that only other servers had are missing. The new cluster refuses servers and clients of the old
/// one. Its fencing tokens are greater than all tokens of the old one.
///
/// `register` adds the program's own kinds of resources. The call blocks while it reads and writes.
///
/// # Errors
/// [`Error::DataDirectory`] if the source is corrupt, in use, or neither a backup nor a data directory, or if
/// the new directory can't be written. [`Error::Settings`] if the new directory is not empty. For a backup,
/// [`restore_from`] has more exact errors.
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
    fill(directory, remains, register(families())).map_err(|error| match error {
        ServerError::Restore(_) => Error::starting(Some(source), error),
        error => Error::starting(Some(data_dir), error),
    })
}

/// Does the same as [`restore`], with a backup from a stream.
///
/// # Errors
/// Those of [`verify`]. [`BackupError::Directory`] if the new directory is not empty, or can't be written.
pub fn restore_from(
    mut backup: impl Read,
    data_dir: impl AsRef<Path>,
    register: impl FnOnce(Registry) -> Registry,
) -> Result<EntryId, BackupError> {
    let data_dir = data_dir.as_ref();
    // The stream may be slow. Meanwhile no server must form an empty cluster in the directory.
    let directory =
        refuse_occupied(data_dir).and_then(|()| create(data_dir)).map_err(BackupError::Directory)?;
    let (remains, _) = read(&mut backup)?;
    fill(directory, remains, register(families())).map_err(|error| match error {
        ServerError::Restore(reason) => BackupError::Unreadable(reason),
        error => BackupError::Directory(Error::starting(Some(data_dir), error)),
    })
}

pub(super) fn read(backup: &mut dyn Read) -> Result<(Remains, Header), BackupError> {
    let mut state = Vec::new();
    let header = format::read(backup, &mut state)?;
    Ok((Remains { snapshot: Some((header.meta.clone(), state.into())), entries: Vec::new() }, header))
}

fn refuse_occupied(data_dir: &Path) -> Result<(), Error> {
    let problem = if data_dir.exists() && !data_dir.is_dir() {
        "is no directory".into()
    } else {
        match UnfinishedDirectory::obstacle(data_dir)
            .map_err(|error| Error::opening(Some(data_dir), error))?
        {
            Some(name) => format!("contains {name}"),
            None => return Ok(()),
        }
    };
    let remedy = "a restore replaces nothing, so name a new or an empty directory";
    Err(Error::Settings(format!("{} is there already, and {problem}: {remedy}", data_dir.display())))
}

fn create(data_dir: &Path) -> Result<UnfinishedDirectory, Error> {
    UnfinishedDirectory::create(data_dir).map_err(|error| Error::opening(Some(data_dir), error))
}

fn fill(
    directory: UnfinishedDirectory,
    remains: Remains,
    mut machine: Registry,
) -> Result<EntryId, ServerError> {
    let mut storage = directory.storage().map_err(ServerError::Storage)?;
    let last = atomix_server::restore(remains, &mut storage, &mut machine)?;
    drop(storage);
    directory.finish().map_err(ServerError::Storage)?;
    Ok(last)
}
