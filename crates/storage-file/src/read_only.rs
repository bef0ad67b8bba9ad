//! Read-only access to a stopped server's data directory through the `Storage` trait.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Entry, Index, WriteBatch};
use atomix_storage::{Recovered, SnapshotWriter, Storage, StorageError, StorageReader};
use parking_lot::Mutex;

use crate::disk::failed;
use crate::manifest::Manifest;
use crate::reader::FileReader;
use crate::recovery::{Fit, Survey};
use crate::{Disk, FolderDisk};

/// A read-only [`Storage`] for the data directory of a stopped server.
///
/// Recovery returns what a starting server would find, but repairs nothing. This storage doesn't need write
/// permission, and it rejects all changes. No server can start in the directory while this value exists.
pub struct ReadOnlyStorage {
    disk: FolderDisk,
    /// `None` before recovery.
    survey: Option<Survey>,
}

impl fmt::Debug for ReadOnlyStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadOnlyStorage").field("disk", &self.disk).finish_non_exhaustive()
    }
}

impl ReadOnlyStorage {
    /// Opens a data directory for reading.
    ///
    /// # Errors
    /// - Returns [`StorageError::InUse`] if a server is using the directory.
    /// - Returns [`StorageError::Unusable`] if the directory can't be read.
    /// - Returns [`StorageError::Foreign`] if the directory contains no server files.
    pub fn open(path: impl AsRef<Path>) -> Result<ReadOnlyStorage, StorageError> {
        Ok(ReadOnlyStorage { disk: FolderDisk::open_used(path.as_ref())?, survey: None })
    }
}

fn refusal<T>() -> Result<T, StorageError> {
    Err(StorageError::Unusable("the data directory is open only for reading".into()))
}

impl Storage for ReadOnlyStorage {
    fn recover(&mut self, entry: &mut dyn FnMut(Entry)) -> Result<Recovered, StorageError> {
        let mut survey = Survey::of(&mut self.disk, &mut |_, _| (), entry)?;
        if let Some(refusal) = survey.refusal() {
            return Err(refusal);
        }
        if matches!(survey.facts.fit, Fit::Joined | Fit::Short) {
            std::mem::take(&mut survey.scanned.kept).into_iter().for_each(entry);
        }
        let Manifest { identity, hard_state, configuration, .. } = survey.manifest();
        let abstention = survey.repair_until();
        let damage = survey.corruption();
        let snapshot = survey.snapshots.newest.clone();
        self.survey = Some(survey);
        let configuration = configuration.as_deref().cloned();
        Ok(Recovered { identity, hard_state, configuration, abstention, snapshot, damage })
    }

    fn write(&mut self, _: &WriteBatch) -> Result<(), StorageError> {
        refusal()
    }

    fn publish(&mut self, _: &SnapshotMeta) -> Result<(), StorageError> {
        refusal()
    }

    fn compact(&mut self, _: Index) -> Result<(), StorageError> {
        refusal()
    }

    fn snapshot_writer(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        refusal()
    }

    fn reader(&mut self) -> Result<Box<dyn StorageReader>, StorageError> {
        let survey = self.survey.as_ref().expect("`recover` must be called before all other methods");
        let disk = self.disk.fork().map_err(failed("open", "the data directory"))?;
        let catalog = Arc::new(Mutex::new(survey.scanned.catalog.clone()));
        Ok(Box::new(FileReader { disk, catalog, list: survey.snapshots.list.clone(), scrub: None }))
    }
}
