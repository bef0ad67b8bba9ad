//! Read-only inspection of a data directory.
//!
//! An [`Inspection`] reports what the directory contains, what is corrupt, and what a server would do if it
//! started there. It predicts the server's decisions by running the same code as the server, but it never
//! repairs or changes anything.
//!
//! ```
//! use atomix_protocol::{Identity, Incarnation, Index, WriteBatch};
//! use atomix_storage::Storage;
//! use atomix_storage_file::inspect::{Inspection, Verdict};
//! use atomix_storage_file::{FileOptions, FileStorage, FolderDisk};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let path = folder.path().join("data");
//! let mut storage = FileStorage::open(Box::new(FolderDisk::open(&path)?), FileOptions::default())?;
//! storage.recover(&mut |_| ())?;
//! let identity = Some(Identity { incarnation: Incarnation(7) });
//! storage.write(&WriteBatch { identity, ..WriteBatch::default() })?;
//! drop(storage);
//!
//! let mut inspection = Inspection::of_directory(&path)?;
//! let report = inspection.report()?;
//! assert_eq!((report.verdict, report.row), (Verdict::Serve, "clean"));
//! assert!(report.findings.is_empty());
//! inspection.records(Index(1), Index(u64::MAX), &mut |record| println!("{record:?}"))?;
//! # Ok(())
//! # }
//! ```

mod checks;
mod records;
mod report;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use atomix_protocol::Index;
use atomix_storage::StorageError;

use self::records::SegmentContents;
pub use self::records::{Record, RecordKind, RecordState};
pub use self::report::{ManifestCopy, Part, Place, Report, SegmentFile, SnapshotFile, SnapshotState};
pub use crate::format::Mark;
use crate::recovery::Survey;
pub use crate::recovery::{Finding, Verdict};
use crate::{Disk, FolderDisk};

/// A data directory that is open for inspection. No server can start in the directory while this value
/// exists.
pub struct Inspection {
    disk: Box<dyn Disk>,
    survey: Survey,
    /// A summary of each segment's records, by segment number.
    holds: BTreeMap<u64, SegmentContents>,
}

impl fmt::Debug for Inspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inspection").field("row", &self.survey.row).finish_non_exhaustive()
    }
}

impl Inspection {
    /// Opens and scans the data directory at `path`.
    ///
    /// This method doesn't need write permission, and doesn't create any files.
    ///
    /// # Errors
    /// - Returns [`StorageError::InUse`] if a server is using the directory.
    /// - Returns [`StorageError::Unusable`] if the directory doesn't exist or can't be read.
    /// - Returns [`StorageError::Foreign`] if the directory contains no server files, or contains a file that
    ///   looks like a server file but isn't one.
    /// - Returns [`StorageError::OtherVersion`] if the log contains a type of entry that this version doesn't
    ///   know.
    /// - Returns [`StorageError::Failed`] if a read fails.
    pub fn of_directory(path: impl AsRef<Path>) -> Result<Inspection, StorageError> {
        Inspection::of(Box::new(FolderDisk::open_used(path.as_ref())?))
    }

    /// Scans the data directory on any implementation of [`Disk`].
    ///
    /// The inspection calls only [`Disk::list`] and [`Disk::read_at`].
    ///
    /// # Errors
    /// See [`Inspection::of_directory`] for the possible errors.
    pub fn of(mut disk: Box<dyn Disk>) -> Result<Inspection, StorageError> {
        let mut survey = Survey::without_entries(&mut *disk)?;
        let (mut holds, lowest) = records::summary(&mut *disk, &survey)?;
        if lowest.is_some_and(|lowest| lowest < survey.stable_until) {
            // The log contains a truncation that the manifest doesn't record. In that case, recovery's
            // verdict depends on which entries it had already delivered when it reached the truncation.
            // Survey the directory again, this time delivering the entries as a starting server would.
            survey = Survey::of(&mut *disk, &mut |_, _| (), &mut |_| ())?;
            (holds, _) = records::summary(&mut *disk, &survey)?;
        }
        Ok(Inspection { disk, survey, holds })
    }

    /// Returns a report on the directory's contents and condition. This method reads and verifies every
    /// snapshot.
    ///
    /// # Errors
    /// Returns [`StorageError::Failed`] if a read fails.
    pub fn report(&mut self) -> Result<Report, StorageError> {
        Report::new(&mut *self.disk, &self.survey, &self.holds)
    }

    /// Calls `each` for every record whose log index is in the range `from..=through`.
    ///
    /// Records are visited one segment at a time, in the order of their offsets. They include records that
    /// are no longer part of the log, which you can recognize by [`Record::standing`]. Only one record and
    /// the bytes around it are held in memory at a time.
    ///
    /// # Errors
    /// Returns [`StorageError::Failed`] if a read fails.
    pub fn records(
        &mut self,
        from: Index,
        through: Index,
        each: &mut dyn FnMut(Record),
    ) -> Result<(), StorageError> {
        records::walk(&mut *self.disk, &self.survey, &mut |record| {
            if (from..=through).contains(&record.id.index) {
                each(record);
            }
        })
    }
}
